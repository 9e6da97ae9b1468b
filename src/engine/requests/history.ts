/** Questions about past runs, as this store has them: a page of all that fit, counts by the hour, and those of one task. */

import { CarillonError } from '../../errors.ts'
import { CorruptBytes, fromBase64, readable } from '../../lib/bytes.ts'
import { idsOfKey } from '../../model/task/derived-ids.ts'
import type { AttemptView, RunCount, RunLine, RunView } from '../../model/task/views.ts'
import {
  type CallAnswers,
  type CallRequest,
  type MeshCalls,
  type NotedElsewhere,
  rangesFrom,
} from '../../model/wire/calls.ts'
import type { NotedRun, NotesText, RunFilter } from '../../model/wire/history.ts'
import type { LiveRecord, LiveRun } from '../runs/live-run.ts'
import { pastView } from '../runs/views.ts'
import {
  type AttemptNote,
  decodeNotes,
  joinedAttempts,
  type RunNotes,
} from '../store/history/attempt-notes.ts'
import { copiedFrom, type PastCopies } from '../store/history/past-copies.ts'
import type { PastReader } from '../store/history/past-reader.ts'
import {
  hourOf,
  isNotesKey,
  type PastRun,
  placeFrom,
  placeKey,
  placeOfPast,
} from '../store/history/past-run.ts'
import type { PastRuns, WrittenNotes } from '../store/history/past-runs.ts'
import { COUNTED } from '../store/history/run-counts.ts'
import type { TaskStore } from '../store/task-store.ts'

const PAGE_MAX = 1000
const HOUR_MS = 3_600_000
/** The last instant of a Date, epoch ms. */
const INSTANT_MAX = 8.64e15

export class HistoryQueries {
  readonly #store: TaskStore<LiveRun>

  constructor(store: TaskStore<LiveRun>) {
    this.#store = store
  }

  /** A page ends at `limit`, or where much was looked at: only `after` says whether it is the last. */
  page(
    filter: RunFilter,
    after: string | undefined,
    limit: number,
    ranges: ReadonlySet<number> | undefined,
  ): Promise<CallAnswers['history']> {
    const place = after === undefined ? undefined : cursorPlace(after)
    const max = Math.min(Math.max(1, limit), PAGE_MAX)
    const read = async (past: PastReader): Promise<CallAnswers['history']> => {
      const page = await past.page({
        since: filter.since ?? 0,
        until: filter.until ?? INSTANT_MAX,
        state: filter.state,
        ranges,
        after: place,
        limit: max,
        fits: fitting(filter),
      })
      const again = filter.retried === undefined ? [] : await wereRetried(this.#store, past, page.runs)
      const wanted = page.runs.filter((_, i) => again[i] === filter.retried)
      const views = await this.#views(past, wanted)
      const runs = filter.node === undefined ? views : views.filter(run => isNode(run, filter.node as string))
      return { runs, after: page.after === undefined ? null : cursorText(page.after) }
    }
    return this.#store.readPast(read, { runs: [], after: null })
  }

  async #views(past: PastReader, runs: readonly PastRun[]): Promise<RunView[]> {
    const startNodes = this.#store.history.past?.startNodes
    const notes = await past.notesOf(runs)
    return runs.map((run, i) => pastView(run, notes[i], startNodes?.nodeOf(run.start)))
  }

  /** Of whole hours: the first and the last one may begin earlier, and end later, than asked for. */
  async counts(
    { since = 0, until = INSTANT_MAX, name }: RunFilter,
    ranges: ReadonlySet<number> | undefined,
  ): Promise<readonly RunCount[]> {
    const counts = this.#store.history.past?.counts
    if (counts === undefined) return []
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
    return [...found.values()]
      .map(({ hour, name, states }) => countView(hour * HOUR_MS, name, states))
      .sort(newestFirst)
  }

  /** Past runs of a task, newest first: those of its latest life only. */
  ofTask(id: string, life: number | undefined, limit: number): Promise<readonly RunView[]> {
    const range = this.#store.rangeOf(id)
    const read = async (past: PastReader): Promise<readonly RunView[]> => {
      const all = await past.ofTask(range, id, limit)
      const latest = life ?? Math.max(...all.map(({ ended }) => ended.life))
      return this.#views(
        past,
        all.filter(({ ended }) => ended.life === latest),
      )
    }
    return this.#store.readPast(read, [])
  }

  /** Past runs of a task as they are kept, newest first: of all its lives; or the ends of one run. */
  pastOf(id: string, limit: number, instant?: number): Promise<readonly PastRun[]> {
    return this.#store.readPast<readonly PastRun[]>(
      past => past.ofTask(this.#store.rangeOf(id), id, limit, instant),
      [],
    )
  }

  viewsOf(runs: readonly PastRun[]): Promise<readonly RunView[]> {
    return this.#store.readPast(past => this.#views(past, runs), [])
  }

  /** What all nodes noted of a run. */
  notesOf(place: Parameters<PastReader['allNotesOf']>[0]): Promise<RunNotes | undefined> {
    return this.#store.readPast<RunNotes | undefined>(past => past.allNotesOf(place), undefined)
  }

  /** The lines that past runs of a task wrote, or one run of it: oldest first. */
  linesOf(
    id: string,
    instant: number | undefined,
    runs: number,
  ): Promise<ReadonlyArray<RunLine & { readonly run: string }>> {
    const range = this.#store.rangeOf(id)
    const read = async (past: PastReader): Promise<Array<RunLine & { readonly run: string }>> => {
      const all = await past.ofTask(range, id, instant === undefined ? runs : PAGE_MAX)
      const lines: Array<RunLine & { readonly run: string }> = []
      const seen = new Set<string>()
      for (const run of all) {
        const { id: name } = pastView(run, undefined, undefined)
        if (seen.has(name) || (instant !== undefined && run.ended.run.instant !== instant)) continue
        seen.add(name)
        const notes = await past.allNotesOf(placeOfPast(run.ended))
        for (const { at, line } of notes?.lines ?? []) lines.push({ run: name, at, line })
      }
      return lines.sort((a, b) => a.at - b.at)
    }
    return this.#store.readPast(read, [])
  }
}

/** A function that tells whether a run fits, but for its time, state and node. */
function fitting({ name, tag, task, key }: RunFilter): (run: PastRun) => boolean {
  if ([name, tag, task, key].every(wanted => wanted === undefined)) return () => true
  const part = task?.toLowerCase()
  // People know a task by the key that they gave it.
  const isNamed = task === undefined ? undefined : ofKey(task)
  const isKeyed = key === undefined ? undefined : ofKey(key)
  return ({ ended }) =>
    (name === undefined || ended.name === name) &&
    (part === undefined || ended.taskId.toLowerCase().includes(part) || isNamed?.(keyedOf(ended)) === true) &&
    (tag === undefined || ended.task?.definition.policy.tags.includes(tag) === true) &&
    isKeyed?.(keyedOf(ended)) !== false
}

function keyedOf({ name, taskId: id, task }: PastRun['ended']): KeyedTask {
  return { name, id, tenant: task?.definition.tenant }
}

interface KeyedTask {
  readonly name: string
  readonly id: string
  readonly tenant?: string | undefined
}

/** Whether a task has the key: its id is made of that, and of its handler. */
export function ofKey(key: string): (task: KeyedTask) => boolean {
  const ids = new Map<string, readonly string[]>()
  return ({ name, id, tenant }) => {
    if (!id.startsWith('key-')) return false
    const of = `${name}\0${tenant}`
    let known = ids.get(of)
    if (known === undefined) {
      known = idsOfKey(name, key, tenant)
      if (ids.size < IDS_MAX) ids.set(of, known)
    }
    return known.includes(id)
  }
}

/** Of so many handlers and tenants the ids are kept while tasks are looked through. */
const IDS_MAX = 10_000

/** Ids may be cut: nodes are told apart by their ends, stores by their beginnings. The name of a node is the beginning of its worker's. */
function isNode({ node, worker }: RunView, wanted: string): boolean {
  if (worker?.startsWith(`${wanted}/`) === true) return true
  return node !== undefined && (node.endsWith(wanted) || node.startsWith(wanted))
}

function countView(hour: number, name: string, states: readonly number[]): RunCount {
  const counts = Object.fromEntries(COUNTED.map((state, i) => [state, states[i] ?? 0]))
  return { hour, name, ...counts } as unknown as RunCount
}

export function newestFirst(a: RunCount, b: RunCount): number {
  return b.hour - a.hour || (a.name < b.name ? -1 : a.name > b.name ? 1 : 0)
}

/** The place of a run in the order of pages, which is the same at every node. */
export function placeOfView(run: RunView, rangeOf: (id: string) => number): Uint8Array {
  const { endedAt, scheduledAt, task } = run
  return placeKey({ endedAt: endedAt ?? 0, range: rangeOf(task), instant: scheduledAt, id: task })
}

export function cursorText(place: Uint8Array): string {
  return Buffer.from(place).toString('base64url')
}

/** Throws INVALID. */
export function cursorPlace(after: string): Uint8Array {
  const place = /^[\w-]{24,400}$/.test(after) ? Uint8Array.from(Buffer.from(after, 'base64url')) : NO_PLACE
  try {
    placeFrom(place)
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

const NO_PLACE = new Uint8Array(0)

/** The answers to what other nodes send. Rejects with INVALID for what can't be read. */
export async function answerExchange(
  copies: PastCopies,
  past: PastRuns,
  request: CallRequest<'past-runs' | 'run-notes'>,
): Promise<CallAnswers['past-runs' | 'run-notes']> {
  if (request.method === 'run-notes') {
    const notes = readable(() => request.notes.map(notesFrom))
    const runs = readable(() => copiedFrom({ runs: request.runs, starts: {}, counts: [], after: null }).runs)
    if (notes === undefined || runs === undefined)
      throw new CarillonError('INVALID', 'The attempt logs in the request are malformed.', { field: 'notes' })
    await past.adoptNotes(notes)
    if (runs.length > 0) await past.adopt(runs, [])
    return {}
  }
  const { ranges, since, after } = request
  const place = after === undefined ? undefined : cursorPlace(after)
  const page = await copies.give(rangesFrom(ranges), since, place)
  return { ...page, after: page.after === undefined ? null : cursorText(page.after) }
}

function notesFrom(notes: NotesText): WrittenNotes {
  const { range, key, value } = notes ?? {}
  if (typeof range !== 'number' || typeof key !== 'string' || typeof value !== 'string')
    throw new CorruptBytes('notes that can not be read')
  const read = { range, key: fromBase64(key), value: fromBase64(value) }
  if (!isNotesKey(read.key)) throw new CorruptBytes('notes in the place of something else')
  decodeNotes(read.value)
  return read
}

// --- Whether a past run that failed was retried by hand since. The history has each end of a run by itself, the failed one as well as what came
// of it later, so that is asked of the task: of its record, or else of its latest past runs.

/** Past runs of a task that are looked at: the end of a run that was retried by hand is among the newest. */
const LATEST = 1000

/** For each of the runs: true if it is running again, has ended again, or its task's id has a new life. */
async function wereRetried(
  store: TaskStore<LiveRun>,
  past: PastReader,
  runs: readonly PastRun[],
): Promise<readonly boolean[]> {
  const ids = [...new Set(runs.map(({ ended }) => ended.taskId))]
  const records = new Map<string, LiveRecord>()
  for (const record of await store.loadStored(ids)) if (record !== undefined) records.set(record.id, record)
  const latest = new Map<string, readonly PastRun[]>()
  const answers: boolean[] = []
  for (const { ended } of runs) {
    const { taskId, range, life, run } = ended
    const record = records.get(taskId)
    const now = record?.life === life ? record.findRun(run.instant) : undefined
    if (record !== undefined && record.life > life) answers.push(true)
    else if (now !== undefined) answers.push(now.retryRound > run.retryRound || now.endedAt !== run.endedAt)
    else {
      const others = latest.get(taskId) ?? (await past.ofTask(range, taskId, LATEST))
      latest.set(taskId, others)
      answers.push(others.some(other => isLater(other, ended)))
    }
  }
  for (const record of records.values()) store.release(record)
  return answers
}

function isLater({ ended }: PastRun, { life, run }: PastRun['ended']): boolean {
  if (ended.life !== life) return ended.life > life
  return ended.run.instant === run.instant && ended.run.endedAt > run.endedAt
}

// --- Notes of one run: its attempts, and the node that owned its task at its instant. A store that was away has seen neither. The notes come to
// it some time after it is back (engine/mesh/peers/history-sync.ts), the owners never do: so the other nodes are asked for what is missing here.

interface NotedRunsParts {
  readonly store: TaskStore<LiveRun>
  readonly history: HistoryQueries
  readonly now: () => number
  /** Undefined: the node is alone. */
  readonly mesh: () => Pick<MeshCalls, 'others'> | undefined
}

/** `isWhole`: no node that may know more is silent. */
type Noted = NotedRun & Pick<NotedElsewhere, 'isWhole'>

export class NotedRuns {
  readonly #parts: NotedRunsParts

  constructor(parts: NotedRunsParts) {
    this.#parts = parts
  }

  /** As far as this node knows. */
  async here(id: string, at: number): Promise<NotedRun> {
    const { store, history } = this.#parts
    const notes = await history.notesOf({ range: store.rangeOf(id), instant: at, id })
    const attempts = (notes?.attempts ?? []).map(note => attemptView(note, at))
    return { attempts, ownerThen: (await this.#ownerThen(id, at)) ?? null }
  }

  /** As far as any node knows. `count`: attempts that must have been noted. */
  async anywhere(id: string, at: number, count: number): Promise<Noted> {
    const here = await this.here(id, at)
    const mesh = this.#parts.mesh()
    const isAll = here.attempts.filter(isCounted).length >= count && here.ownerThen !== null
    if (mesh === undefined || isAll || at > this.#parts.now()) return { ...here, isWhole: true }
    const { answers, isWhole } = await mesh.others.noted(id, at)
    const all = [here, ...answers]
    return {
      attempts: joinedAttempts(all.flatMap(({ attempts }) => attempts)),
      ownerThen: all.find(({ ownerThen }) => ownerThen !== null)?.ownerThen ?? null,
      isWhole,
    }
  }

  async #ownerThen(id: string, at: number): Promise<string | undefined> {
    const { store, mesh, now } = this.#parts
    const { past } = store.history
    if (past === undefined || at > now()) return undefined
    return mesh() === undefined ? past.startNodes.node : past.owners.ownerAt(store.rangeOf(id), at)
  }
}

/** A close that cuts an attempt short uses up none: the next one has the same number. */
export function isCounted({ end }: AttemptView): boolean {
  return end !== 'returned'
}

/** Answers of other nodes, as far as they are any. */
export function isNotedRun(value: unknown): value is NotedRun {
  const { attempts, ownerThen } = (value ?? {}) as Partial<NotedRun>
  const isOwner = ownerThen === null || typeof ownerThen === 'string'
  return isOwner && Array.isArray(attempts) && attempts.every(isAttemptView)
}

function isAttemptView(value: Partial<AttemptView> | null): boolean {
  const { attempt, node, worker, startedAt, endedAt, end, latenessMs } = value ?? {}
  const areTexts = [node, worker, end].every(text => typeof text === 'string')
  const areInstants = [startedAt, endedAt, latenessMs].every(at => at === null || typeof at === 'number')
  return areTexts && areInstants && typeof attempt === 'number'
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
