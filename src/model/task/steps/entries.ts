/**
 * An entry of a run's steps, and its bytes. It is named by its kind and key (keys.ts). It goes from open to settled (failed or done), and
 * `order` says which was settled first.
 *
 * Layout of a list: varuint count, count times: u8 kind, state and UNDO, utf8 key, varuint order, f64 at, varuint ms, varuint tries, lenBytes
 * body.
 */

import { type ByteReader, type ByteWriter, CorruptBytes, utf8Of } from '../../../lib/bytes.ts'
import type { StepView } from '../views.ts'

/**
 * begin: how the run began; `tries` is the version of its handler, the body its payload after a restart. With the key of an `all`: which
 * child tasks that has. With a key that begins with a slash: a note (notes.ts). step, sleep, wait (for a message), all (child tasks), undo: what
 * the handler asked for. message: sent to the run; the key is `name` and its number. child: the end of a child task; the key is `all/n`.
 * failure: the run has failed for good, or was cancelled, and its steps are being undone.
 */
export const STEP_KINDS = [
  'begin',
  'step',
  'sleep',
  'wait',
  'all',
  'undo',
  'message',
  'child',
  'failure',
] as const
export type StepKind = (typeof STEP_KINDS)[number]

export const STEP_STATES = ['open', 'failed', 'done'] as const
type StepState = (typeof STEP_STATES)[number]

/** Steps, messages and ended children of one run. */
export const STEPS_MAX = 100_000
/** Bytes of the results of one run. */
export const STEPS_BYTES_MAX = 64 * 1024 * 1024
/** Bytes of one result. */
export const STEP_BYTES_MAX = 4 * 1024 * 1024
/** Characters of all keys of one run: they stay in its record, whatever lies in pieces. */
export const STEP_NAMES_MAX = 8_000_000
/** Bytes of the entries of one run as they are stored and sent, by the limits above. */
export const STEPS_RECORD_BYTES_MAX = 40 * 1024 * 1024
const STEP_KEY_MAX = 300

const UNDO = 128
export const NO_BODY: Uint8Array = new Uint8Array(0)

export interface StepEntry {
  readonly kind: StepKind
  readonly key: string
  readonly state: StepState
  /** Its place among the settled ones; 0: it is open. */
  readonly order: number
  /** When it was settled; of an open one, when it ends by itself, or never. Epoch ms. */
  readonly at: number
  /** How long it took; of an open step how many of its tries do not count any more. Of a wait or a message: its receipt (receipts.ts). */
  readonly ms: number
  readonly tries: number
  /** It has to be undone if the run fails for good. */
  readonly undo: boolean
  /** JSON: the result, the error, or what an open one waits for. Or where that lies (pieces.ts). */
  readonly body: Uint8Array
}

/** The fields that most entries have in common. */
export const STEP_ENTRY = { order: 0, at: 0, ms: 0, tries: 0, undo: false, body: NO_BODY } as const

/** What a handler asks for, and may be left at. */
export const ASKED: readonly StepKind[] = ['step', 'sleep', 'wait', 'all']

/**
 * It was begun, and neither its result nor its error is part of the run's story: who comes to it begins it again. One without a place among the
 * settled goes on with its instant and its tries: a handler that has changed had not come to it yet.
 */
export function isSetAside({ kind, state, body }: StepEntry): boolean {
  return state === 'failed' && body.length === 0 && ASKED.includes(kind)
}

/** Of two entries with one name the greater counts: the more settled, else the one with more tries, else the earlier. */
export function compareEntries(a: StepEntry, b: StepEntry): number {
  if (a.state !== b.state) return STEP_STATES.indexOf(a.state) - STEP_STATES.indexOf(b.state)
  if (a.tries !== b.tries) return a.tries - b.tries
  if (a.order !== b.order) return b.order - a.order
  if (a.at !== b.at) return b.at - a.at
  if (a.body.length !== b.body.length) return a.body.length - b.body.length
  return Buffer.compare(a.body, b.body) || a.ms - b.ms
}

export function jsonBody(value: unknown): Uint8Array {
  return Buffer.from(JSON.stringify(value))
}

export function valueIn(body: Uint8Array): unknown {
  return body.length === 0 ? undefined : (JSON.parse(utf8Of(body)) as unknown)
}

/** What an open `all` waits for. */
export interface ChildrenWanted {
  /** The wait is over when so many have ended. */
  readonly count: number
  /** How many there are, if that is another number. Earlier versions go by `count` alone. */
  readonly size?: number
  /** The ids of the children are this and their number from 1 on. */
  readonly prefix: string
  /** `first-failure`: the wait is over as soon as one has failed. */
  readonly mode: 'all' | 'first-failure' | 'settled'
  /** They go on if the run ends before them. */
  readonly detached?: true
  /** By their numbers: the ids of tasks that had failed, and are started again in place of new ones. */
  readonly again?: Readonly<Record<number, string>>
}

export function wantedOf({ body }: StepEntry): ChildrenWanted {
  return valueIn(body) as ChildrenWanted
}

/** All children of the wait, also if it is over before they have ended. */
export function sizeOfGroup({ count, size = count }: ChildrenWanted): number {
  return size
}

// --- bytes

export function writeEntries(out: ByteWriter, entries: Iterable<StepEntry>, count: number): void {
  out.varuint(count)
  for (const { kind, state, undo, key, order, at, ms, tries, body } of entries) {
    out.u8(STEP_KINDS.indexOf(kind) | (STEP_STATES.indexOf(state) << 4) | (undo ? UNDO : 0))
    out.utf8(key)
    out.varuint(order)
    out.f64(at)
    out.varuint(ms)
    out.varuint(tries)
    out.lenBytes(body)
  }
}

/** Copies the bodies: the entries outlive the frame that they came in. */
export function readEntries(reader: ByteReader): StepEntry[] {
  const count = reader.varuint()
  // Each step may have an undo and a note.
  if (count > 4 * STEPS_MAX) throw new CorruptBytes(`too many steps (${count})`)
  const entries: StepEntry[] = []
  for (let i = 0; i < count; i++) {
    const bits = reader.u8()
    const kind = STEP_KINDS[bits & 15]
    const state = STEP_STATES[(bits >> 4) & 7]
    if (kind === undefined || state === undefined) throw new CorruptBytes(`unknown step ${bits}`)
    const key = reader.utf8(4 * STEP_KEY_MAX)
    const order = reader.varuint()
    const at = reader.f64()
    if (Number.isNaN(at)) throw new CorruptBytes('a step has no timestamp')
    const ms = reader.varuint()
    const tries = reader.varuint()
    const view = reader.lenBytes(STEP_BYTES_MAX)
    const body = view.length === 0 ? NO_BODY : new Uint8Array(view)
    entries.push({ kind, key, state, order, at, ms, tries, undo: (bits & UNDO) !== 0, body })
  }
  return entries
}

// --- Steps as users see them, in views and events: which, and in what state.

const SHOWN: ReadonlySet<string> = new Set<StepView['kind']>(['step', 'sleep', 'wait', 'all', 'undo'])

export type ShownStep = StepEntry & { readonly kind: StepView['kind'] }

export function durationOf({ kind, ms }: StepEntry): number {
  return kind === 'wait' ? 0 : ms
}

export function isShown(entry: StepEntry): entry is ShownStep {
  return SHOWN.has(entry.kind)
}

/** A wait that its handler gave up has neither a result nor an error; one that a run has at its end was given up, too. */
export function shownState({ state, body, kind }: StepEntry, runHasEnded: boolean): StepView['state'] {
  if (state === 'done') return 'completed'
  if (state === 'open') return runHasEnded ? 'cancelled' : 'waiting'
  return body.length === 0 && kind !== 'undo' ? 'cancelled' : 'failed'
}
