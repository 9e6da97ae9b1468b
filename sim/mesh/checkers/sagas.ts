/**
 * Checks the guarantees about cancellation and failed child tasks in docs/guides/{sagas,dead-letters}.md.
 *
 * A cancelled `trip` never reaches its `ship` step. Its bookings are compensated in reverse order after its `finally`
 * block, and nothing is booked afterwards. A `batch` receives each child's own result and finishes. A retried child
 * does not repeat its completed step.
 *
 * Exceptions must be explained by a fault, as in steps.ts. A step is not compensated if a crash or failover happens
 * before its result is stored.
 */

import { rangeOf } from '../../../src/lib/hash.ts'
import { RANGES } from '../engine-node.ts'
import type { MeshHistory } from '../history.ts'
import { itemKey } from '../steps/sagas.ts'
import type { Batch, Entry, Note, SagaTask, Trip } from '../steps/step-history.ts'
import type { MeshChecker } from './checker.ts'
import { keptBy, ownersOf, reasonForTwo } from './repetition.ts'
import { kindOf, toldOf, UNFINISHED } from './steps.ts'
import { waitsForClock } from './task-story.ts'

export const sagas: MeshChecker = {
  name: 'sagas',
  check(history, _plan, fail) {
    const { steps: seen, pastRuns = [] } = history.tasks ?? {}
    for (const task of seen?.sagas ?? []) {
      const { story, saga } = task
      const entries = seen?.familyOf(story.id) ?? []
      if (seen === undefined || entries.length === 0) continue
      const isSetAside = pastRuns.some(
        ({ task: id, error }) => id.split('@')[0] === story.id && error?.code === 'ATTEMPT_LOST',
      )
      const told = new Told(history, entries, isSetAside)
      const why = saga.kind === 'trip' ? ofTrip(told, task, saga) : ofBatch(told, task, saga)
      if (why !== undefined)
        fail(
          `${story.id} ${why}\n      ${JSON.stringify(saga)}\n${toldOf(history, seen, story)}`,
          kindOf(why),
        )
    }
  },
}

/** The handler invocations of a saga and its child tasks. */
class Told {
  readonly history: MeshHistory
  readonly entries: readonly Entry[]
  /** Whether one of these runs failed because its attempts were lost in crashes. */
  readonly isSetAside: boolean

  constructor(history: MeshHistory, entries: readonly Entry[], isSetAside: boolean) {
    this.history = history
    this.entries = entries
    this.isSetAside = isSetAside
  }

  /** Returns the matching step events in chronological order. */
  notes(kind: Note['kind'], key: string | RegExp): Note[] {
    const fits = (each: string): boolean => (typeof key === 'string' ? each === key : key.test(each))
    return this.entries
      .flatMap(({ notes }) => notes.filter(note => note.kind === kind && fits(note.key)))
      .sort((a, b) => a.at - b.at)
  }

  /**
   * Returns the violation `what`, or undefined if the saga is at-least-once and may have had two independent owners.
   */
  unexplained(what: string, until: number): string | undefined {
    const { history, entries } = this
    const { at: since, isStrict } = entries[0] as Entry
    if (isStrict) return what
    const nodes = entries.flatMap(({ node, taskId }) => [
      node,
      ...ownersOf(history, rangeOf(taskId, RANGES), since, until),
    ])
    const reason = reasonForTwo(history, [...new Set(nodes)], since, until)
    history.count(`sagas, otherwise: ${reason ?? 'no reason'}`)
    return reason === undefined ? what : undefined
  }

  /** Whether any process or worker was lost, or the task changed its owner, in the interval. */
  wasDisturbed(from: number, to: number): boolean {
    const { history, entries } = this
    const losses = [...history.ends, ...(history.tasks?.workerLosses ?? [])]
    const owners = ownersOf(history, rangeOf((entries[0] as Entry).taskId, RANGES), from, to)
    return owners.length > 1 || losses.some(({ at }) => at >= from && at <= to)
  }
}

/** Maximum time for a step result to reach the task's owner. */
const SAID_MS = 10_000

function ofTrip(told: Told, { story }: SagaTask, { bookings }: Trip): string | undefined {
  const { history } = told
  if (told.notes('begins', 'ship').length > 0) return 'has shipped'
  const cancel = story.ops.find(({ answer }) => answer?.cancelled === true)
  const cancelledAt = cancel?.ackAt ?? Number.POSITIVE_INFINITY
  if (cancel === undefined || waitsForClock(history, cancelledAt) || told.isSetAside) return undefined
  history.count('sagas, cancelled')
  const [firstUndo] = told.notes('begins', /^undo /)
  const late = told.notes('begins', /^book /).find(({ at }) => firstUndo !== undefined && at > firstUndo.at)
  if (late !== undefined) return told.unexplained(`does ${late.key} after an undo`, late.at)
  let before = told.notes('ends', 'unlock')[0]
  for (let at = bookings.length - 1; at >= 0; at--) {
    const key = `book ${at}`
    const [done] = told.notes('ends', key).slice(-1)
    const [undone] = told.notes('ends', `undo ${key}`)
    if (done === undefined) continue
    const isGiven = told.notes('given', key).length > 0
    const since = (told.notes('begins', key).at(-1) as Note).at
    // A partition delays the commit of the step, so a later crash or failover can still lose the step.
    if (undone === undefined && !isGiven && told.wasDisturbed(since, keptBy(history, done.at))) continue
    if (undone === undefined) return told.unexplained(`has not undone ${key}`, cancelledAt + SAID_MS)
    if (before === undefined && at === bookings.length - 1)
      return told.unexplained('has not unlocked', undone.at)
    if (before !== undefined && undone.at < before.at)
      return told.unexplained(`has undone ${key} before ${before.key}`, before.at)
    history.count('sagas, undone steps')
    before = undone
  }
  return undefined
}

function ofBatch(told: Told, { story, wasStuck }: SagaTask, { items, abandonMs }: Batch): string | undefined {
  const { history, entries } = told
  const ends = entries.filter(({ taskId }) => taskId === story.id).flatMap(({ notes }) => notes)
  const returned = ends.filter(({ kind }) => kind === 'returns')
  for (const n of items.keys()) {
    const given = told.notes('given', itemKey(n))
    const values = returned.map(({ value }) => value.split(' ')[n])
    const strange = values.find(value => !given.some(note => note.value === value))
    if (strange !== undefined) return `got ${strange} for item ${n}, which none of that has done`
    // Children that were unfinished when their parent failed are cancelled, and restart from the beginning.
    const again = told.notes('begins', itemKey(n)).find(({ at }) => at > (given[0]?.at ?? at))
    const why = again && abandonMs === 0 && told.unexplained(`has done item ${n} again`, again.at)
    if (typeof why === 'string') return why
  }
  const lastAt = Math.max(...entries.map(({ at }) => at))
  if (returned.length > 0) history.count('sagas, batches')
  if (wasStuck && history.strikes.length === 0) return 'did not go on by the retries of its user'
  const isLate = waitsForClock(history, lastAt)
  return returned.length > 0 || isLate || told.isSetAside ? undefined : UNFINISHED
}
