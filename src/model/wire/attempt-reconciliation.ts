/**
 * The messages for attempt reconciliation, which reattaches a client's running attempts to another engine or gateway
 * (docs/internals/failover.md, rules C1 to C9). They are sent only to workers whose hello has `seats`, so older
 * versions never receive them.
 */

import { type ByteReader, type ByteWriter, CorruptBytes } from '../../lib/bytes.ts'
import { isStringArray } from '../../lib/json.ts'
import { isCount, JSON_BYTES_MAX, MESSAGE, parseJson } from './frame.ts'

/**
 * Registers a client whose attempts keep running if their engine is lost. The client sends this in its hello, and its
 * gateway node forwards it to the other engines.
 */
export interface ClientRegistration {
  /** The process's worker name. A handler's own thread or process appends `#` and a number. */
  readonly worker: string
  /** Set if the client shares a process with its gateway. A crash ends both, so a starting engine waits for such a client only if the slot was released. */
  readonly isHosted?: true | undefined
  /** Set if a node registers itself, for the forwarded runs on its own workers. The value is the node's ID. */
  readonly node?: string | undefined
  /** Describes an instance's process, so that a scheduler can find out whether the process has ended. */
  readonly processIdentity?: string | undefined
  /** The limits of which the client may hold concurrency slots for single calls. */
  readonly limits?: readonly string[] | undefined
  /** The client's session counter. If two gateways register the client, the higher number is current. */
  readonly session: number
  /** The client's handler names, in the order by which run messages refer to them. */
  readonly handlers: readonly string[]
  /** The handlers with running attempts that no engine is tracking. */
  readonly left?: readonly string[] | undefined
  /** Set if the client's gateway is shutting down. */
  readonly isLeaving?: true | undefined
}

/**
 * The states of an attempt at a client.
 *
 * - `held`: running, and tracked by the client's gateway.
 * - `left`: running, but not tracked by any engine.
 * - `ended`: finished, although the outcome may not have been delivered.
 * - `returned`: finished as `unstarted` or `waiting`, so a later attempt has the same name.
 */
export const CLIENT_ATTEMPT_STATES = ['held', 'left', 'ended', 'returned'] as const
export type ClientAttemptState = (typeof CLIENT_ATTEMPT_STATES)[number]

/** An attempt as a client reports it, with its `attemptName` and the client's own number for it. */
export type AttemptReportEntry = readonly [name: string, number: number, state: ClientAttemptState]

export interface AttemptQuery {
  /** The node that sent the query, or '' for the gateway itself. */
  readonly asker: string
  readonly worker: string
  readonly number: number
}

/** Marks a run message as reattaching to an existing attempt instead of starting a new one. */
export interface AttemptReattachment {
  readonly worker: string
  /** The client's own number for the attempt. */
  readonly number: number
  /** The number of the attempt's log lines that this engine has received. */
  readonly lines: number
}

const NAME_BYTES_MAX = 1024

/** Writes a query, or a response if `attempts` (a JSON array of AttemptReportEntry) is given. */
export function writeReconciliation(
  out: ByteWriter,
  { asker, worker, number }: AttemptQuery,
  attempts?: string,
): void {
  out.u8(attempts === undefined ? MESSAGE.rollCall : MESSAGE.kept)
  out.utf8(asker)
  out.utf8(worker)
  out.varuint(number)
  if (attempts !== undefined) out.utf8(attempts)
}

export function readAttemptQuery(reader: ByteReader): AttemptQuery {
  return { asker: reader.utf8(NAME_BYTES_MAX), worker: reader.utf8(NAME_BYTES_MAX), number: reader.varuint() }
}

/** Reads a response. The attempts stay as JSON, because a gateway forwards them without parsing. */
export function readAttemptReport(reader: ByteReader): [AttemptQuery, attempts: string] {
  return [readAttemptQuery(reader), reader.utf8(JSON_BYTES_MAX)]
}

export function parseReportedAttempts(json: string): readonly AttemptReportEntry[] {
  const attempts = parseJson(json)
  const isAttempt = (each: unknown): boolean =>
    Array.isArray(each) &&
    typeof each[0] === 'string' &&
    isCount(each[1]) &&
    CLIENT_ATTEMPT_STATES.includes(each[2])
  if (!Array.isArray(attempts) || !attempts.every(isAttempt))
    throw new CorruptBytes("a client's list of attempts is malformed")
  return attempts
}

export function writeResume(
  out: ByteWriter,
  handle: number,
  { worker, number, lines }: AttemptReattachment,
): void {
  out.u8(MESSAGE.resume)
  out.varuint(handle)
  out.utf8(worker)
  out.varuint(number)
  out.varuint(lines)
}

export function readResume(reader: ByteReader): [handle: number, AttemptReattachment] {
  const handle = reader.varuint()
  return [handle, { worker: reader.utf8(NAME_BYTES_MAX), number: reader.varuint(), lines: reader.varuint() }]
}

export function areRegistrations(registrations: unknown): registrations is readonly ClientRegistration[] {
  const isRegistration = (registration: Partial<ClientRegistration> | null): boolean => {
    const {
      worker,
      session,
      handlers,
      left = [],
      limits = [],
      processIdentity = '',
      node = '',
    } = registration ?? {}
    return isCount(session) && [[worker, processIdentity, node], handlers, left, limits].every(isStringArray)
  }
  return Array.isArray(registrations) && registrations.every(isRegistration)
}
