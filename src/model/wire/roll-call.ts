/**
 * The roll call: how an attempt that a client carries out gets to another engine, or over another gateway (docs/internals/failover.md,
 * rules C1 to C9). None of it is sent to a worker whose hello has no seat, so earlier versions never see it.
 */

import { type ByteReader, type ByteWriter, CorruptBytes } from '../../lib/bytes.ts'
import { JSON_BYTES_MAX, MESSAGE, parseJson } from './frame.ts'

/** A client that keeps its attempts when it loses their engine. It names itself in its hello, and its gateway names it to the other engines. */
export interface Seat {
  readonly worker: string
  /** How many sessions it has begun: of two gateways that name it, the one with the greater number has it. */
  readonly session: number
  /** As runs name them. */
  readonly handlers: readonly string[]
  /** Handlers of which attempts run there that no engine has. */
  readonly left?: readonly string[] | undefined
  /** Its gateway closes. */
  readonly isLeaving?: true | undefined
}

/**
 * held: it runs, and the client's gateway has it. left: it runs, and no engine has it. ended: it has an outcome, which may not have arrived.
 * returned: the same with `unstarted` or `waiting`, after which a later attempt has the same name.
 */
export const KEPT_STATES = ['held', 'left', 'ended', 'returned'] as const
export type KeptState = (typeof KEPT_STATES)[number]

/** An attempt by its name (attemptName), and the client's number of it. */
export type KeptAttempt = readonly [name: string, number: number, state: KeptState]

export interface Question {
  /** The node that asks; '': the gateway itself. */
  readonly asker: string
  readonly worker: string
  readonly number: number
}

/** The attempts that go with a run message which begins nothing. */
export interface Resume {
  readonly worker: string
  /** The client's number of the attempt. */
  readonly number: number
  /** How many of its lines this engine has heard. */
  readonly lines: number
}

const NAME_BYTES_MAX = 1024

/** `attempts`: JSON of the KeptAttempts, for the answer. */
export function writeRollCall(out: ByteWriter, { asker, worker, number }: Question, attempts?: string): void {
  out.u8(attempts === undefined ? MESSAGE.rollCall : MESSAGE.kept)
  out.utf8(asker)
  out.utf8(worker)
  out.varuint(number)
  if (attempts !== undefined) out.utf8(attempts)
}

export function readQuestion(reader: ByteReader): Question {
  return { asker: reader.utf8(NAME_BYTES_MAX), worker: reader.utf8(NAME_BYTES_MAX), number: reader.varuint() }
}

/** A gateway passes the attempts on unread. */
export function readKept(reader: ByteReader): [Question, attempts: string] {
  return [readQuestion(reader), reader.utf8(JSON_BYTES_MAX)]
}

export function parseKept(json: string): readonly KeptAttempt[] {
  const attempts = parseJson(json)
  const isAttempt = (each: unknown): boolean =>
    Array.isArray(each) && typeof each[0] === 'string' && isCount(each[1]) && KEPT_STATES.includes(each[2])
  if (!Array.isArray(attempts) || !attempts.every(isAttempt))
    throw new CorruptBytes('kept attempts without their names')
  return attempts
}

export function writeResume(out: ByteWriter, handle: number, { worker, number, lines }: Resume): void {
  out.u8(MESSAGE.resume)
  out.varuint(handle)
  out.utf8(worker)
  out.varuint(number)
  out.varuint(lines)
}

export function readResume(reader: ByteReader): [handle: number, Resume] {
  const handle = reader.varuint()
  return [handle, { worker: reader.utf8(NAME_BYTES_MAX), number: reader.varuint(), lines: reader.varuint() }]
}

export function areSeats(seats: unknown): seats is readonly Seat[] {
  const isSeat = (seat: Partial<Seat> | null): boolean => {
    const { worker, session, handlers, left = [] } = seat ?? {}
    return typeof worker === 'string' && isCount(session) && areNames(handlers) && areNames(left)
  }
  return Array.isArray(seats) && seats.every(isSeat)
}

export function areNames(names: unknown): boolean {
  return Array.isArray(names) && names.every(name => typeof name === 'string')
}

export function isCount(n: unknown): boolean {
  return Number.isSafeInteger(n) && (n as number) >= 0
}
