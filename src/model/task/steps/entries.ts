/**
 * The entries of a run's workflow history, and their binary encoding. An entry is identified by its kind and key
 * (keys.ts). It starts as open and then settles as failed or done. `order` records the sequence in which entries
 * settled.
 *
 * List layout: varuint count, then for each entry: u8 (kind, state and UNDO flag), utf8 key, varuint order, f64 at,
 * varuint ms, varuint tries, lenBytes body.
 */

import { type ByteReader, type ByteWriter, CorruptBytes, utf8Of } from '../../../lib/bytes.ts'
import type { StepView } from '../views.ts'

/**
 * The kinds of entries.
 *
 * - `begin` with an empty key marks the start of the run. `tries` is the handler version, and the body is the payload
 *   after a restart.
 * - `begin` with the key of an `all` entry identifies the child tasks of that call.
 * - `begin` with a key that starts with a slash is a note (notes.ts).
 * - `step`, `sleep`, `wait` (for a message), `all` (child tasks) and `undo` (compensation) record the handler's calls.
 * - `message` is a message that was sent to the run. The key is its name and a number.
 * - `child` is the outcome of a child task. The key is `all/n`.
 * - `failure` records that the run has failed permanently or was cancelled, and that its steps are being compensated.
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

/** Maximum number of tasks in one `run.all()` call. */
export const CHILDREN_MAX = 100_000
/** Maximum total number of steps, messages and child outcomes per run. It allows a retry of the largest `run.all()`. */
export const STEPS_MAX = 210_000
/** Maximum total size of the results of one run. */
export const STEPS_BYTES_MAX = 64 * 1024 * 1024
/** Maximum size of one step result. */
export const STEP_BYTES_MAX = 4 * 1024 * 1024
/** Maximum total length of a run's step keys. Unlike large results, keys are always stored in the record itself. */
export const TOTAL_STEP_KEY_LENGTH_MAX = 8_000_000
/** Upper bound on the encoded size of a run's entries. A run accepts no new call or outcome above three quarters of it. */
export const STEPS_RECORD_BYTES_MAX = 40 * 1024 * 1024
const STEP_KEY_LENGTH_MAX = 300

const NEEDS_COMPENSATION_FLAG = 128
export const NO_BODY: Uint8Array = new Uint8Array(0)

export interface StepEntry {
  readonly kind: StepKind
  readonly key: string
  readonly state: StepState
  /** The entry's position in the order of settlement, or 0 while it is open. */
  readonly order: number
  /** When the entry settled, in epoch ms. For an open entry, this is its deadline, or Infinity if it has none. */
  readonly at: number
  /**
   * A number whose meaning depends on the entry. For a finished step, it is the duration in ms. For an unfinished step,
   * it is the number of earlier tries that no longer count. For a wait or message, it is the hash that links the wait
   * to the message that it consumed (consumed-messages.ts). For a list of children that a run's summary has dropped, it is the
   * number of children.
   */
  readonly ms: number
  readonly tries: number
  /** True if the step must be compensated when the run fails permanently. */
  readonly undo: boolean
  /** The result, the error or the awaited condition as JSON, or a reference to chunks that hold it (chunks.ts). */
  readonly body: Uint8Array
}

/** Default values for the fields of a new entry. */
export const STEP_ENTRY_DEFAULTS = { order: 0, at: 0, ms: 0, tries: 0, undo: false, body: NO_BODY } as const

/** The kinds of entries that record a handler's call, at which the handler can be suspended. */
export const CALL_KINDS: readonly StepKind[] = ['step', 'sleep', 'wait', 'all']

/**
 * Returns true if the call was started but abandoned without a result or error. A replay that reaches the call starts
 * it again. If the entry's `order` is 0, a changed handler had not reached the call yet, so the call keeps its deadline
 * and its count of tries.
 */
export function isAbandonedEntry({ kind, state, body }: StepEntry): boolean {
  return state === 'failed' && body.length === 0 && CALL_KINDS.includes(kind)
}

/**
 * Orders two versions of an entry for merging. The more advanced state wins, then more tries, then the earlier entry.
 */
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

export function parseEntryBody(body: Uint8Array): unknown {
  return body.length === 0 ? undefined : (JSON.parse(utf8Of(body)) as unknown)
}

/** The body of an open `all` entry, which describes the child tasks that the run is waiting for. */
export interface AwaitedChildren {
  /** The wait finishes when this many children have ended. */
  readonly count: number
  /** The total number of children, if it differs from `count`. */
  readonly size?: number
  /** Each child's id is this prefix followed by the child's number, starting at 1. */
  readonly prefix: string
  /** The hash slot of the children, if the call has `concurrency`. Their ids then have a suffix (`childIdOf`). */
  readonly slot?: number | undefined
  /** With `first-failure`, the wait finishes as soon as any child fails. */
  readonly mode: 'all' | 'first-failure' | 'settled'
  /** If set, the children keep running after the parent run ends. */
  readonly detached?: true
  /** The ids of failed child tasks that are retried instead of being created again, keyed by child number. */
  readonly again?: Readonly<Record<number, string>>
}

/** Each child's outcome makes its parent read the bodies of the groups again. */
const parsedBodies = new WeakMap<Uint8Array, unknown>()

function parseOnce(body: Uint8Array): unknown {
  if (!parsedBodies.has(body)) parsedBodies.set(body, parseEntryBody(body))
  return parsedBodies.get(body)
}

export function awaitedChildrenOf({ body }: StepEntry): AwaitedChildren {
  return parseOnce(body) as AwaitedChildren
}

/** Returns the total number of children, including any that the wait does not need to finish. */
export function totalChildCount({ count, size = count }: AwaitedChildren): number {
  return size
}

/**
 * The stored list of the child tasks that one `run.all()` call started. `of` contains a hash of each child's
 * definition.
 */
export interface GroupMembers {
  readonly of: readonly string[]
  /** Each child's 0-based position in the `run.all()` list. Omitted if the group contains the whole list. */
  readonly at?: readonly number[]
  /** The fingerprint of the handler and payload that started the group. */
  readonly by: string
  /**
   * Hashes of the function that called `run.all()`, if the registered handler only wraps that function. The `caller`
   * field of version 0.4.0 is not comparable with them.
   */
  readonly callerHashes?: readonly string[] | undefined
  /** As in `AwaitedChildren`. */
  readonly slot?: number | undefined
  /** The original key of each retried child, by child number. */
  readonly again?: Readonly<Record<number, string>>
}

/** Takes a group's `begin` entry. The summary of a finished run keeps at most the `slot` of a large group. */
export function groupMembersOf({ body }: StepEntry): GroupMembers | undefined {
  return parseOnce(body) as GroupMembers | undefined
}

/** Returns the size of a group of children, given its `begin` entry, or 0 if the group only retries earlier children. */
export function startedChildCount(entry: StepEntry): number {
  const { of = [], again = {} } = groupMembersOf(entry) ?? {}
  return entry.ms || (Object.keys(again).length === of.length ? 0 : of.length)
}

/** Shrinks a group's `begin` entry for the summary of a finished run. */
export function summarizeGroup(entry: StepEntry): StepEntry {
  const slot = groupMembersOf(entry)?.slot
  return {
    ...entry,
    ms: startedChildCount(entry),
    body: slot === undefined ? NO_BODY : jsonBody({ of: [], slot }),
  }
}

// --- Encoding.

const NO_ENTRIES: readonly StepEntry[] = []

export function writeEntries(out: ByteWriter, entries: readonly StepEntry[]): void {
  out.varuint(entries.length)
  for (let i = 0; i < entries.length; i++) {
    const { kind, state, undo, key, order, at, ms, tries, body } = entries[i] as StepEntry
    out.u8(
      STEP_KINDS.indexOf(kind) | (STEP_STATES.indexOf(state) << 4) | (undo ? NEEDS_COMPENSATION_FLAG : 0),
    )
    out.utf8(key)
    out.varuint(order)
    out.f64(at)
    out.varuint(ms)
    out.varuint(tries)
    out.lenBytes(body)
  }
}

/** Decodes a list of entries. Bodies are copied, because the entries outlive the frame that carried them. */
export function readEntries(reader: ByteReader): readonly StepEntry[] {
  const count = reader.varuint()
  if (count === 0) return NO_ENTRIES
  // The limit is generous, because each step may also have a compensation entry and a note.
  if (count > 4 * STEPS_MAX) throw new CorruptBytes(`too many steps (${count})`)
  if (count > reader.remaining)
    throw new CorruptBytes(`${count} steps do not fit in ${reader.remaining} bytes`)
  // Most lists have one entry, and push() would allocate 17 slots.
  const entries = new Array<StepEntry>(count)
  for (let i = 0; i < count; i++) {
    const bits = reader.u8()
    const kind = STEP_KINDS[bits & 15]
    const state = STEP_STATES[(bits >> 4) & 7]
    if (kind === undefined || state === undefined)
      throw new CorruptBytes(`a workflow step has an unknown kind or state (code ${bits})`)
    const key = reader.utf8(4 * STEP_KEY_LENGTH_MAX)
    const order = reader.varuint()
    const at = reader.f64()
    if (Number.isNaN(at)) throw new CorruptBytes('a step has no timestamp')
    const ms = reader.varuint()
    const tries = reader.varuint()
    const body = reader.copiedLenBytes(STEP_BYTES_MAX) ?? NO_BODY
    entries[i] = {
      kind,
      key,
      state,
      order,
      at,
      ms,
      tries,
      undo: (bits & NEEDS_COMPENSATION_FLAG) !== 0,
      body,
    }
  }
  return entries
}

// --- How steps appear to users in views and events.

const VISIBLE_KINDS: ReadonlySet<string> = new Set<StepView['kind']>(['step', 'sleep', 'wait', 'all', 'undo'])

export type VisibleStep = StepEntry & { readonly kind: StepView['kind'] }

export function durationOf({ kind, ms }: StepEntry): number {
  return kind === 'wait' ? 0 : ms
}

export function isVisibleStep(entry: StepEntry): entry is VisibleStep {
  return VISIBLE_KINDS.has(entry.kind)
}

/** Returns the user-facing state. A wait counts as cancelled if the handler abandoned it or the run ended first. */
export function visibleStateOf({ state, body, kind }: StepEntry, runHasEnded: boolean): StepView['state'] {
  if (state === 'done') return 'completed'
  if (state === 'open') return runHasEnded ? 'cancelled' : 'waiting'
  return body.length === 0 && kind !== 'undo' ? 'cancelled' : 'failed'
}
