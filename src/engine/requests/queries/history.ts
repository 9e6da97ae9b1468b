/** Queries the local run history: filtered pages, hourly counts and the runs of one task. */

import { CarillonError } from '../../../errors.ts'
import { CorruptBytes, fromBase64, tryDecode } from '../../../lib/bytes.ts'
import { originalIdOf } from '../../../model/task/failures/moved-dead-letters.ts'
import { idsOfKey } from '../../../model/task/ids/derived-ids.ts'
import { backfillSourceOf } from '../../../model/task/ids/ids.ts'
import { deadRunOf } from '../../../model/task/transitions.ts'
import type { AttemptView, RunCount, RunLine, RunView } from '../../../model/task/views.ts'
import type { MeshCalls, PeerRunNotes } from '../../../model/wire/calls/mesh-calls.ts'
import type { CallRequest, CallResponses } from '../../../model/wire/calls.ts'
import type {
  EncodedNotes,
  RunCountsResponse,
  RunFilter,
  RunNotesReport,
} from '../../../model/wire/history.ts'
import { decodeRangeSet } from '../../../model/wire/range-set.ts'
import type { LiveRecord, LiveRun } from '../../runs/live-run.ts'
import { endedRunView, historyRunView } from '../../runs/views.ts'
import {
  type AttemptNote,
  decodeNotes,
  mergeAttempts,
  type RunNotes,
} from '../../store/history/attempt-notes.ts'
import {
  decodePosition,
  encodePosition,
  type HistoryRun,
  historyPositionOf,
  hourOf,
  isNotesKey,
  isReusableId,
} from '../../store/history/history-format.ts'
import type { HistoryReader, HistoryScan } from '../../store/history/history-reader.ts'
import { decodeHistoryPage, type HistoryTransfer } from '../../store/history/history-transfer.ts'
import { COUNTED_STATES } from '../../store/history/run-counts.ts'
import type { RunHistoryStore, WrittenNotes } from '../../store/history/run-history.ts'
import { isSupersededBy } from '../../store/history/superseded-runs.ts'
import type { TaskStore } from '../../store/task-store.ts'
import { notesPeriodOf } from './notes-period.ts'

const PAGE_SIZE_MAX = 1000
const RECORDS_PER_LOAD = 100
const HOUR_MS = 3_600_000
/** The largest timestamp that a Date supports, in epoch ms. */
const TIMESTAMP_MAX = 8.64e15

/** Turns a listing into a search by contents. `fits` replaces `runPredicate`. */
interface HistorySearch extends Pick<HistoryScan, 'fits' | 'budget'> {
  /** Returns additional fields for the view of a matching run. */
  readonly fieldsOf: (run: HistoryRun) => object
}

export class HistoryQueries {
  readonly #store: TaskStore<LiveRun>

  constructor(store: TaskStore<LiveRun>) {
    this.#store = store
  }

  /** A page may end before `limit` after a long scan. Only a null `after` marks the last page. */
  page(
    filter: RunFilter,
    after: string | undefined,
    limit: number,
    ranges: ReadonlySet<number> | undefined,
    search?: HistorySearch,
  ): Promise<CallResponses['history']> {
    const place = after === undefined ? undefined : parseHistoryCursor(after)
    const max = Math.min(Math.max(1, limit), PAGE_SIZE_MAX)
    const read = async (past: HistoryReader): Promise<CallResponses['history']> => {
      const page = await past.page({
        since: filter.since ?? 0,
        until: filter.until ?? TIMESTAMP_MAX,
        state: filter.state,
        ranges,
        after: place,
        limit: max,
        fits: search?.fits ?? runPredicate(filter),
        budget: search?.budget,
      })
      const found = filter.omitsDeadLetters === true ? await this.#withoutDeadLetters(page.runs) : page.runs
      const retriedFlags = filter.retried === undefined ? [] : await wereRetried(this.#store, past, found)
      const wanted = found.filter((_, i) => retriedFlags[i] === filter.retried)
      // A restored entry can have steps, which would make a listing too large.
      for (const { ended } of wanted) ended.run.steps = undefined
      const views = await this.#views(past, wanted, search)
      const runs =
        filter.node === undefined ? views : views.filter(run => ranOnNode(run, filter.node as string))
      return { runs, after: page.after === undefined ? null : cursorText(page.after) }
    }
    return this.#store.readHistory(read, { runs: [], after: null })
  }

  async #withoutDeadLetters(runs: readonly HistoryRun[]): Promise<HistoryRun[]> {
    const deadRuns = new Set<string>()
    const ids = [...new Set(runs.map(({ ended }) => ended.taskId))]
    for (let from = 0; from < ids.length; from += RECORDS_PER_LOAD) {
      for (const record of await this.#store.loadStored(ids.slice(from, from + RECORDS_PER_LOAD))) {
        if (record === undefined) continue
        const run = deadRunOf(record)
        if (run !== undefined) deadRuns.add(`${record.id} ${record.life} ${run.instant}`)
        this.#store.release(record)
      }
    }
    return runs.filter(
      ({ ended: { taskId, life, run } }) => !deadRuns.has(`${taskId} ${life} ${run.instant}`),
    )
  }

  async #views(past: HistoryReader, runs: readonly HistoryRun[], search?: HistorySearch): Promise<RunView[]> {
    const startNodes = this.#store.history.runHistory?.nodesByStartId
    const notes = await past.notesOf(runs)
    return runs.map((run, i) => ({
      ...historyRunView(run, notes[i], startNodes?.nodeOf(run.start)),
      ...search?.fieldsOf(run),
    }))
  }

  /** Counts runs by whole hours, so the first and last hour may extend beyond the requested period. */
  async counts(
    { since = 0, until = TIMESTAMP_MAX, name, countsMinutes }: RunFilter,
    ranges: ReadonlySet<number> | undefined,
  ): Promise<RunCountsResponse> {
    const counts = this.#store.history.runHistory?.counts
    if (counts === undefined) return { counts: [] }
    const found = new Map<string, { hour: number; name: string; states: number[] }>()
    for await (const { hour, range, counts: all } of counts.between(hourOf(since), hourOf(until - 1) + 1)) {
      if (ranges?.has(range) === false) continue
      for (const [handler, states] of all) {
        if (name !== undefined && handler !== name) continue
        const key = `${hour} ${handler}`
        const known = found.get(key)
        if (known === undefined) found.set(key, { hour, name: handler, states: [...states] })
        else for (const [i, count] of states.entries()) known.states[i] = (known.states[i] ?? 0) + count
      }
    }
    const hours = [...found.values()].map(({ hour, name, states }) => countView(hour * HOUR_MS, name, states))
    return {
      counts: hours.sort(newestFirst),
      ...(countsMinutes === true && { minutes: counts.minutes.since(since, ranges) }),
    }
  }

  /** Whether a later task with the run's task ID has finished. The history may lack that task's runs. */
  async isSuperseded({ task, endedAt }: RunView): Promise<boolean> {
    const pendingLife = this.#store.history.runHistory?.superseded.pendingLifeOf(task)
    if (pendingLife === undefined || endedAt === null || !isReusableId(task)) return false
    const [last] = await this.entriesOf(task, 1)
    return (
      last !== undefined && endedAt <= Math.ceil(last.ended.run.endedAt) && isSupersededBy(last, pendingLife)
    )
  }

  /**
   * Returns the runs of one generation of a task, newest first. Defaults to the latest generation. A restored task also
   * has the runs of its latest generation in the backup.
   */
  ofTask(id: string, life: number | undefined, limit: number): Promise<readonly RunView[]> {
    const range = this.#store.rangeOf(id)
    const read = async (past: HistoryReader): Promise<readonly RunView[]> => {
      let all = await past.runsOfTask(range, id, limit)
      const latest = life ?? Math.max(...all.map(({ ended }) => ended.life))
      // An earlier generation may have continued after the backup. Its runs then precede the restored runs.
      const mayHideRestored = all.some(
        ({ ended }) => ended.life !== latest && ended.task?.definition.recurring === true,
      )
      if (mayHideRestored && all.length === limit && limit < PAGE_SIZE_MAX)
        all = await past.runsOfTask(range, id, PAGE_SIZE_MAX)
      const original = Math.max(
        ...all.filter(run => run.restoredInto === latest).map(({ ended }) => ended.life),
      )
      const own = all.filter(
        ({ ended, restoredInto }) =>
          ended.life === latest || (restoredInto === latest && ended.life === original),
      )
      return this.#views(past, own.slice(0, limit))
    }
    return this.#store.readHistory(read, [])
  }

  /**
   * Returns a task's raw history entries from all generations, newest first. `instant` selects the entries of one run.
   */
  entriesOf(id: string, limit: number, instant?: number): Promise<readonly HistoryRun[]> {
    return this.#store.readHistory<readonly HistoryRun[]>(
      past => past.runsOfTask(this.#store.rangeOf(id), id, limit, instant),
      [],
    )
  }

  /** Adds the large result that a view from the history omits. Returns undefined if the result has expired. */
  withLargeResult({ resultError: _, ...view }: RunView): Promise<RunView | undefined> {
    const { task: id, scheduledAt: instant } = view
    const position = { endedAt: view.endedAt ?? 0, range: this.#store.rangeOf(id), instant, id }
    return this.#store.readHistory<RunView | undefined>(async past => {
      const whole = await past.withLargeResult(position)
      return whole && { ...view, result: endedRunView(whole.ended).result }
    }, undefined)
  }

  viewsOf(runs: readonly HistoryRun[]): Promise<readonly RunView[]> {
    return this.#store.readHistory(past => this.#views(past, runs), [])
  }

  /** Returns the attempts and log lines that any node recorded for a run. */
  notesOf(place: Parameters<HistoryReader['allNotesOf']>[0]): Promise<RunNotes | undefined> {
    return this.#store.readHistory<RunNotes | undefined>(past => past.allNotesOf(place), undefined)
  }

  /** Returns the log lines of a task's finished runs, or of one run, oldest first. */
  linesOf(
    id: string,
    instant: number | undefined,
    runs: number,
  ): Promise<ReadonlyArray<RunLine & { readonly run: string }>> {
    const range = this.#store.rangeOf(id)
    const read = async (past: HistoryReader): Promise<Array<RunLine & { readonly run: string }>> => {
      const all = await past.runsOfTask(range, id, instant === undefined ? runs : PAGE_SIZE_MAX)
      const lines: Array<RunLine & { readonly run: string }> = []
      const seen = new Set<string>()
      for (const run of all) {
        const { id: name } = historyRunView(run, undefined, undefined)
        if (seen.has(name) || (instant !== undefined && run.ended.run.instant !== instant)) continue
        seen.add(name)
        const notes = await past.allNotesOf(historyPositionOf(run.ended))
        const isOwn = notesPeriodOf(run.ended, run.ended.run.instant, all, this.#store.inMemory(id)?.life)
        for (const { at, line } of notes?.lines ?? []) if (isOwn(at)) lines.push({ run: name, at, line })
      }
      return lines.sort((a, b) => a.at - b.at)
    }
    return this.#store.readHistory(read, [])
  }
}

/** Builds a predicate for the filter. The time, state and node are checked elsewhere. */
export function runPredicate({ name, tag, task, key }: RunFilter): (run: HistoryRun) => boolean {
  if ([name, tag, task, key].every(wanted => wanted === undefined)) return () => true
  // Users often know a task by its key, so the `task` filter also matches keys.
  const isNamed = task === undefined ? undefined : keyPredicate(task)
  const isKeyed = key === undefined ? undefined : keyPredicate(key)
  return ({ ended }) =>
    (name === undefined || ended.name === name) &&
    (task === undefined ||
      ended.taskId === task ||
      backfillSourceOf(ended.taskId) === task ||
      isNamed?.(toKeyedTask(ended)) === true) &&
    (tag === undefined || ended.task?.definition.policy.tags.includes(tag) === true) &&
    isKeyed?.(toKeyedTask(ended)) !== false
}

export function toKeyedTask({ name, taskId: id, task }: HistoryRun['ended']): KeyedTask {
  return { name, id, tenant: task?.definition.tenant }
}

interface KeyedTask {
  readonly name: string
  readonly id: string
  readonly tenant?: string | undefined
}

/** Builds a predicate that tests whether a task's ID was derived from this key. */
export function keyPredicate(key: string): (task: KeyedTask) => boolean {
  const ids = new Map<string, readonly string[]>()
  return ({ name, id, tenant }) => {
    if (!id.startsWith('key-')) return false
    const of = `${name}\0${tenant}`
    let known = ids.get(of)
    if (known === undefined) {
      known = idsOfKey(name, key, tenant)
      if (ids.size < KEY_ID_CACHE_SIZE_MAX) ids.set(of, known)
    }
    return known.includes(originalIdOf(id))
  }
}

/** The maximum number of handler and tenant pairs whose derived IDs are cached during a scan. */
const KEY_ID_CACHE_SIZE_MAX = 10_000

/** Matches a suffix of a node ID, a prefix of a store ID, or a node name. Worker names start with the node name. */
function ranOnNode({ node, worker }: RunView, wanted: string): boolean {
  if (worker?.startsWith(`${wanted}/`) === true) return true
  return node !== undefined && (node.endsWith(wanted) || node.startsWith(wanted))
}

function countView(hour: number, name: string, states: readonly number[]): RunCount {
  const counts = Object.fromEntries(COUNTED_STATES.map((state, i) => [state, states[i] ?? 0]))
  return { hour, name, ...counts } as unknown as RunCount
}

export function newestFirst(a: RunCount, b: RunCount): number {
  return b.hour - a.hour || (a.name < b.name ? -1 : a.name > b.name ? 1 : 0)
}

/** Returns a run's sort key for pagination, which is the same on every node. */
export function sortKeyOfRun(run: RunView, rangeOf: (id: string) => number): Uint8Array {
  const { endedAt, scheduledAt, task } = run
  return encodePosition({ endedAt: endedAt ?? 0, range: rangeOf(task), instant: scheduledAt, id: task })
}

export function cursorText(place: Uint8Array): string {
  return Buffer.from(place).toString('base64url')
}

/** Parses a history cursor. Throws INVALID. */
export function parseHistoryCursor(after: string): Uint8Array {
  const place = /^[\w-]{24,400}$/.test(after)
    ? Uint8Array.from(Buffer.from(after, 'base64url'))
    : EMPTY_POSITION
  try {
    decodePosition(place)
    return place
  } catch (cause) {
    if (!(cause instanceof CorruptBytes)) throw cause
    throw new CarillonError(
      'INVALID',
      `after is "${after}". Expected the cursor returned with the previous page.`,
      { field: 'after', cause },
    )
  }
}

const EMPTY_POSITION = new Uint8Array(0)

/** Handles another node's history sync request. Rejects with INVALID if the request is malformed. */
export async function handleHistorySync(
  copies: HistoryTransfer,
  past: RunHistoryStore,
  request: CallRequest<'past-runs' | 'run-notes'>,
): Promise<CallResponses['past-runs' | 'run-notes']> {
  if (request.method === 'run-notes') {
    const notes = tryDecode(() => request.notes.map(notesFrom))
    const runs = tryDecode(
      () => decodeHistoryPage({ runs: request.runs, starts: {}, counts: [], after: null }).runs,
    )
    if (notes === undefined || runs === undefined)
      throw new CarillonError('INVALID', 'The attempt logs in the request are malformed.', { field: 'notes' })
    await past.adoptNotes(notes)
    if (runs.length > 0) await past.adopt(runs, [])
    return {}
  }
  const { since, after, task: id } = request
  const ranges = decodeRangeSet(request.ranges)
  const [range = 0] = ranges
  const place = after === undefined ? undefined : parseHistoryCursor(after)
  const page = await (id === undefined
    ? copies.servePage(ranges, since, place)
    : copies.pageOfTask({ range, id }, PAGE_SIZE_MAX, place))
  return { ...page, after: page.after === undefined ? null : cursorText(page.after) }
}

function notesFrom(notes: EncodedNotes): WrittenNotes {
  const { range, key, value } = notes ?? {}
  if (typeof range !== 'number' || typeof key !== 'string' || typeof value !== 'string')
    throw new CorruptBytes('a copied attempt log has an invalid range, key or value')
  const read = { range, key: fromBase64(key), value: fromBase64(value) }
  if (!isNotesKey(read.key))
    throw new CorruptBytes(`a copied attempt log of range ${range} has the key of another kind of record`)
  decodeNotes(read.value)
  return read
}

// --- Detecting manual retries
//
// A retry does not change the history entry of the failure. It shows only in the task's record or in newer history
// entries.

/** The number of a task's most recent history entries that are searched for a retry. */
const RETRY_SEARCH_MAX = 1000

/** Returns for each run whether it is running again, has finished again, or belongs to a task that was recreated. */
async function wereRetried(
  store: TaskStore<LiveRun>,
  past: HistoryReader,
  runs: readonly HistoryRun[],
): Promise<readonly boolean[]> {
  const ids = [...new Set(runs.map(({ ended }) => ended.taskId))]
  const records = new Map<string, LiveRecord>()
  for (const record of await store.loadStored(ids)) if (record !== undefined) records.set(record.id, record)
  const latest = new Map<string, readonly HistoryRun[]>()
  const answers: boolean[] = []
  for (const { ended } of runs) {
    const { taskId, range, life, run } = ended
    const record = records.get(taskId)
    const now = record?.life === life ? record.findRun(run.instant) : undefined
    if (record !== undefined && record.life > life) answers.push(true)
    else if (now !== undefined) answers.push(now.retryRound > run.retryRound || now.endedAt !== run.endedAt)
    else {
      const others = latest.get(taskId) ?? (await past.runsOfTask(range, taskId, RETRY_SEARCH_MAX))
      latest.set(taskId, others)
      answers.push(others.some(other => isLater(other, ended)))
    }
  }
  for (const record of records.values()) store.release(record)
  return answers
}

function isLater({ ended }: HistoryRun, { life, run }: HistoryRun['ended']): boolean {
  if (ended.life !== life) return ended.life > life
  return ended.run.instant === run.instant && ended.run.endedAt > run.endedAt
}

// --- The attempts of a run, and its owner at the scheduled time
//
// A member that was unreachable recorded neither. Attempts are synced later (engine/mesh/peers/history-sync.ts), but
// past owners never are. Missing data is therefore requested from the other replicas.

interface AttemptHistoryParts {
  readonly store: TaskStore<LiveRun>
  readonly history: HistoryQueries
  readonly now: () => number
  /** Returns undefined on a standalone node. */
  readonly mesh: () => Pick<MeshCalls, 'others'> | undefined
}

/** `isWhole` is true if every node that may know more has responded. */
type MergedAttempts = RunNotesReport & Pick<PeerRunNotes, 'isWhole'>

export class AttemptHistory {
  readonly #parts: AttemptHistoryParts

  constructor(parts: AttemptHistoryParts) {
    this.#parts = parts
  }

  /** Returns the locally recorded attempts and owner. */
  async here(id: string, at: number): Promise<RunNotesReport> {
    const { store, history } = this.#parts
    const notes = await history.notesOf({ range: store.rangeOf(id), instant: at, id })
    const attempts = (notes?.attempts ?? []).map(note => attemptView(note, at))
    return { attempts, ownerThen: (await this.#ownerAtTime(id, at)) ?? null }
  }

  /** Also queries the other replicas if the owner is unknown or fewer than `count` attempts are recorded locally. */
  async fromAllReplicas(id: string, at: number, count: number): Promise<MergedAttempts> {
    const here = await this.here(id, at)
    const mesh = this.#parts.mesh()
    const isAll = here.attempts.filter(isCounted).length >= count && here.ownerThen !== null
    if (mesh === undefined || isAll || at > this.#parts.now()) return { ...here, isWhole: true }
    const { answers, isWhole } = await mesh.others.noted(id, at)
    const all = [here, ...answers]
    return {
      attempts: mergeAttempts(all.flatMap(({ attempts }) => attempts)),
      ownerThen: all.find(({ ownerThen }) => ownerThen !== null)?.ownerThen ?? null,
      isWhole,
    }
  }

  async #ownerAtTime(id: string, at: number): Promise<string | undefined> {
    const { store, mesh, now } = this.#parts
    const { runHistory } = store.history
    if (runHistory === undefined || at > now()) return undefined
    return mesh() === undefined
      ? runHistory.nodesByStartId.node
      : runHistory.owners.ownerAt(store.rangeOf(id), at)
  }
}

/** Whether an attempt has its own attempt number. An attempt that a shutdown interrupted does not. */
export function isCounted({ end }: AttemptView): boolean {
  return end !== 'returned'
}

function attemptView({ startedAt, endedAt, error, ...note }: AttemptNote, instant: number): AttemptView {
  return {
    ...note,
    startedAt: startedAt === 0 ? null : startedAt,
    endedAt: endedAt === 0 ? null : endedAt,
    latenessMs: startedAt === 0 ? null : Math.max(0, startedAt - instant),
    ...(error === undefined ? {} : { error }),
  }
}
