/**
 * The action log of an at-least-once task lists the recent executions of the requests that changed the task. Two owners
 * can change a task concurrently, and can both execute one request. Their merged log tells which request should win
 * (corrections.ts).
 *
 * A log is an immutable set, and `joinLogs` is commutative, associative and idempotent. Each execution has its own entry.
 * One entry per request with its earliest time would be smaller, but dropping the oldest of those is not associative.
 */

import type { Definition } from '../definition.ts'
import type { Skip } from '../schedule/schedule.ts'

/** The order is part of the stored format, and breaks ties between actions with the same time. */
export const ACTION_KINDS = [
  'define',
  // Creates a task whose ID belonged to a finished task.
  'recreate',
  'cancel',
  'resume',
  'pause',
  // Replaces all skips.
  'set-skips',
  'unskip',
  'skip',
] as const

export type ActionKind = (typeof ACTION_KINDS)[number]

/** What the executing owner knew. If two entries describe one execution, the higher value wins. */
export const CERTAINTY = {
  /** The entry was derived from a record's state, for example because an older release executed the request. */
  inferred: 0,
  /** The owner may have lacked changes, so another owner may have executed the same request before. */
  uncertain: 1,
  /** The owner may have lacked changes, but the action is no retry. For example, the caller reused an expired request ID. */
  original: 2,
  /** The owner had all earlier changes. */
  certain: 3,
} as const

export interface Action {
  readonly kind: ActionKind
  /** The time of the execution, as a hybrid logical clock timestamp. The version that the execution wrote has it too. */
  readonly hlc: number
  /** The request ID, or '' if it is unknown. */
  readonly request: string
  readonly certainty: number
  /** The periods of an action on skips, without the task's jitter. */
  readonly spans: readonly Skip[]
  /** The request ID inside the definition, or ''. It differs from `request` if the call matched the existing task. */
  readonly defines: string
  /** The definition, while a correction may still need it. */
  readonly definition: Definition | undefined
  /** True if the task has run to its end under this definition. */
  readonly isFinished: boolean
  /** The lowest revision for the version that the action writes. Only the executing owner has this field. */
  readonly revisionMin?: number
}

export interface ActionLog {
  /** Actions before this timestamp are discarded. */
  readonly floor: number
  /** Oldest first. */
  readonly actions: readonly Action[]
}

export const EMPTY_LOG: ActionLog = { floor: 0, actions: [] }

/** The actions that compete with each other, and how many of them a log retains. A new task has no pause or skips. */
export const SUBJECTS: Readonly<
  Record<'definition' | 'pause' | 'skips', { readonly kinds: readonly ActionKind[]; readonly max: number }>
> = {
  definition: { kinds: ['define', 'recreate', 'cancel'], max: 16 },
  pause: { kinds: ['recreate', 'cancel', 'resume', 'pause'], max: 16 },
  skips: { kinds: ['recreate', 'cancel', 'set-skips', 'unskip', 'skip'], max: 64 },
}

/** Only this many of the latest actions on the definition retain their definitions, which include the payloads. */
export const DEFINITIONS_MAX = 4

export function newAction(kind: ActionKind, hlc: number, fields: Partial<Action> = {}): Action {
  const { request = '', certainty = CERTAINTY.inferred, spans = NO_SPANS, defines = '' } = fields
  const { definition, isFinished = false } = fields
  return { kind, hlc, request, certainty, spans, defines, definition, isFinished }
}

export function requestKeyOf({
  caller,
  requestNumber,
}: Pick<Definition, 'caller' | 'requestNumber'>): string {
  return `${caller}${requestNumber}`
}

export function joinLogs(a: ActionLog, b: ActionLog): ActionLog {
  const floor = Math.max(a.floor, b.floor)
  const actions: Action[] = []
  for (const action of [...a.actions, ...b.actions].sort(compareActions)) {
    if (action.hlc < floor) continue
    const last = actions.at(-1)
    if (last === undefined || compareActions(last, action) !== 0) actions.push(action)
    else actions[actions.length - 1] = joinActions(last, action)
  }
  return { floor, actions: withoutOldDefinitions(withinLimits(actions)) }
}

export function withActions(log: ActionLog, actions: readonly Action[]): ActionLog {
  return actions.length === 0 ? log : joinLogs(log, { floor: 0, actions })
}

/** Returns 0 only for two entries of the same execution. */
export function compareActions(a: Action, b: Action): number {
  if (a.hlc !== b.hlc) return a.hlc - b.hlc
  if (a.kind !== b.kind) return ACTION_KINDS.indexOf(a.kind) - ACTION_KINDS.indexOf(b.kind)
  const [one, other] = [contentOf(a), contentOf(b)]
  return one === other ? 0 : one < other ? -1 : 1
}

/** Returns the actions without the retries, so that each request counts at its first execution. */
export function withoutRetries({ actions }: ActionLog): Action[] {
  return actions.filter(
    ({ certainty, request, hlc }) =>
      certainty !== CERTAINTY.uncertain || !actions.some(each => each.request === request && each.hlc < hlc),
  )
}

export function mayBeConcurrent({ certainty }: Action): boolean {
  return certainty === CERTAINTY.uncertain || certainty === CERTAINTY.original
}

/** Returns the lowest revision for a new version with the timestamp `hlc`. */
export function revisionMinOf(log: ActionLog | undefined, hlc: number): number {
  const action = log?.actions.at(-1)
  return action?.hlc === hlc ? (action.revisionMin ?? 0) : 0
}

const NO_SPANS: readonly Skip[] = []

function contentOf({ request, defines, spans }: Action): string {
  return `${request} ${defines} ${spans.map(({ from, to }) => `${from} ${to}`).join()}`
}

function joinActions(a: Action, b: Action): Action {
  return {
    ...a,
    certainty: Math.max(a.certainty, b.certainty),
    definition: a.definition ?? b.definition,
    isFinished: a.isFinished || b.isFinished,
  }
}

function withinLimits(actions: readonly Action[]): readonly Action[] {
  if (actions.length <= SUBJECTS.definition.max) return actions
  const retained = new Set(
    Object.values(SUBJECTS).flatMap(({ kinds, max }) =>
      actions.filter(({ kind }) => kinds.includes(kind)).slice(-max),
    ),
  )
  return actions.filter(action => retained.has(action))
}

/** A definition can win again only if all later actions on the definition turn out to be retries. */
function withoutOldDefinitions(actions: readonly Action[]): Action[] {
  const latest = actions
    .filter(({ kind }) => SUBJECTS.definition.kinds.includes(kind))
    .slice(-DEFINITIONS_MAX)
  const lastOriginal = latest.findLastIndex(({ certainty }) => certainty > CERTAINTY.uncertain)
  const candidates = latest.slice(Math.max(0, lastOriginal))
  return actions.map(action =>
    action.definition === undefined || candidates.includes(action)
      ? action
      : { ...action, definition: undefined },
  )
}
