/** Applies simplified run lifecycle steps and API calls to a task store, for tests without an engine. */

import { NEVER, Run, TaskRecord } from '../../../src/model/task/record.ts'
import { isRunEnd, type RunEnd } from '../../../src/model/task/states.ts'
import {
  addManualRun,
  advanceAfterRun,
  advanceSchedule,
  cancelTask,
  endRun,
  isTaskFinished,
  openRun,
  replaceDefinition,
  requeue,
  retryLater,
  retryManually,
  returnUnstarted,
  setPaused,
  startAttempt,
} from '../../../src/model/task/transitions.ts'
import { CALLER, definition, type StoreFixture } from './fixture.ts'

const DEAD_MS = 1_000_000

export const VERBS = [
  ...['create', 'create', 'reach', 'reach', 'start', 'start', 'complete', 'complete', 'fail', 'retry'],
  ...[
    'requeue',
    'pause',
    'trigger',
    'cancel',
    'cancel run',
    'redrive',
    'drop',
    'write started',
    'finish',
    'miss',
  ],
] as const
export type Verb = (typeof VERBS)[number]

export class TaskDriver {
  readonly #bed: StoreFixture
  #instant: number
  #hlc = 0
  /** The next request number. */
  requests: number
  /** The handler name of the next definitions. */
  handler = 'mail'
  /** Runs that were started and not written yet. */
  readonly #started = new Set<Run>()

  /** `seat` offsets timestamps and request numbers, so that several writers do not collide. */
  constructor(bed: StoreFixture, seat = 0) {
    this.#bed = bed
    this.#instant = 1_000_000 + seat
    this.requests = seat * 1_000_000
  }

  record(id: string): TaskRecord | undefined {
    const record = this.#bed.tasks.peek(id)
    return record instanceof TaskRecord ? record : undefined
  }

  /** Whether the record has state that is not journaled yet. */
  isAhead(id: string): boolean {
    const runs = this.record(id)?.runs ?? []
    return runs.some(run => run.n === 0 || (this.#started.has(run) && run.state === 'running'))
  }

  /** Journals the record's pending state. */
  writeAll(id: string): void {
    const record = this.record(id)
    if (record === undefined || !this.isAhead(id)) return
    const runs = record.runs.filter(run => run.n === 0 || this.#started.has(run))
    this.#started.clear()
    this.#bed.tasks.updated(record, { times: true, runs })
  }

  /** Clears the active attempts after a crash. */
  restarted(): void {
    this.#started.clear()
  }

  /** Applies one operation. `pick` selects among several open runs. */
  carryOut(verb: Verb, id: string, recurring: boolean, pick: number): void {
    const { tasks } = this.#bed
    const record = this.record(id)
    this.#instant += 10
    const now = this.#instant
    if (verb === 'create') return this.#create(id, record, recurring, now)
    if (verb === 'finish') {
      for (const each of ['reach', 'start', 'complete'] as const) this.carryOut(each, id, recurring, 0)
      return
    }
    if (record === undefined) return
    const open = record.runs.filter(run => record.isOpen(run))
    const run = open[pick % Math.max(1, open.length)]
    const request = { caller: CALLER, n: this.requests, answer: '{}' }
    if (verb === 'reach' && !record.paused && record.nextAt !== NEVER) {
      const next = record.definition.recurring ? record.next + 1000 : NEVER
      openRun(record, new Run(record.nextAt, false), next)
    } else if (verb === 'miss' && record.definition.recurring && !record.paused && record.nextAt !== NEVER) {
      advanceSchedule(record, record.nextAt, record.next + 1000)
      tasks.closed(record)
      tasks.updated(record, { times: true })
    } else if (verb === 'start' && run?.state === 'queued') {
      startAttempt(run, now)
      this.#started.add(run)
    } else if (verb === 'write started') this.#writeStarted(record)
    else if ((verb === 'complete' || verb === 'fail') && run?.state === 'running')
      this.#end(record, run, verb === 'fail' ? 'failed' : 'completed', now)
    else if (verb === 'cancel run' && run !== undefined) this.#end(record, run, 'cancelled', now)
    else if (verb === 'retry' && run?.state === 'running') {
      tasks.updated(record, retryLater(run, now + 50, Buffer.from('"no"')))
    } else if (verb === 'requeue' && (run?.state === 'retrying' || run?.state === 'running')) {
      if (run.state === 'running') returnUnstarted(run, true)
      else requeue(run)
      tasks.updated(record, { times: true, runs: [run] })
    } else if (verb === 'pause') {
      this.requests++
      const actor = tasks.actorOf(record)
      const update = setPaused(record, !record.paused, record.next, ++this.#hlc, actor)
      tasks.updated(record, { ...update, request })
    } else if (verb === 'trigger' && open.length < 4) {
      this.requests++
      tasks.updated(record, { ...addManualRun(record, new Run(now, true)), request })
    } else if (verb === 'cancel') this.#cancel(record, now)
    else if (verb === 'redrive') this.#redrive(record)
    else if (verb === 'drop' && isTaskFinished(record)) tasks.updated(record, { dropped: true })
  }

  /** Adds a follow-up to the outbox of `range`. If it is already there, removes it as delivered. */
  followUp(range: number, id: string): void {
    const { tasks } = this.#bed
    const waiting = [...tasks.outboxOf(range)].find(each => each.id === id)
    if (waiting !== undefined) return tasks.updated(waiting, { dropped: true })
    this.#instant += 10
    const made = definition(id, { n: this.requests++, madeAt: this.#instant, at: this.#instant })
    const record = new TaskRecord<Run>(id, range, this.#instant, true, made)
    record.hlc = ++this.#hlc
    record.actor = tasks.actorOf(tasks.changeTargetIn(range, false))
    tasks.created(record)
  }

  #create(id: string, record: TaskRecord | undefined, recurring: boolean, now: number): void {
    const { tasks } = this.#bed
    const range = tasks.rangeOf(id)
    const isGenerated = id.startsWith('0made')
    const made = definition(id, {
      name: this.handler,
      recurring,
      isGenerated,
      n: this.requests++,
      madeAt: now,
      at: now + 500,
    })
    if (record !== undefined && !isTaskFinished(record)) {
      let next = recurring ? Math.max(now, record.lastAt) + 1000 : made.at
      while (record.findRun(next) !== undefined || next === record.lastAt) next++
      replaceDefinition(record, made, next, 0, ++this.#hlc, tasks.actorOf(tasks.changeTargetIn(range, false)))
      tasks.created(record)
      for (const run of [...record.runs]) {
        if (!isRunEnd(run.state) && run.state !== 'running') this.#end(record, run, 'cancelled', now)
      }
      return
    }
    const before = tasks.lastGenerationOf(id)
    const dropped = this.#bed.states.all.get(range)?.vector.life ?? 0
    const life = Math.max(now, (before ?? 0) + 1, dropped + 1)
    const fresh = new TaskRecord<Run>(id, range, life, before === undefined, made)
    fresh.hlc = ++this.#hlc
    fresh.actor = tasks.actorOf(tasks.changeTargetIn(range, false))
    fresh.next = recurring ? now + 1000 : made.at
    tasks.created(fresh)
  }

  #writeStarted(record: TaskRecord): void {
    for (const run of record.runs) {
      if (run.state === 'running' && this.#started.delete(run))
        this.#bed.tasks.updated(record, { times: true, runs: [run] })
    }
  }

  #redrive(record: TaskRecord): void {
    const failed = record.runs.findLast(each => each.state === 'failed')
    if (failed === undefined) return
    const request = { caller: CALLER, n: this.requests++, answer: '{}' }
    this.#bed.tasks.updated(record, { ...retryManually(record, failed, failed.endedAt), request })
  }

  #end(record: TaskRecord, run: Run, state: RunEnd, now: number): void {
    const { tasks } = this.#bed
    endRun(run, state, now, Buffer.from(`"${state}"`))
    const update = advanceAfterRun(record, run, record.next, DEAD_MS)
    const isLast = isTaskFinished(record)
    tasks.updated(record, update)
    tasks.history.add(record, run, isLast)
    if (!record.gone) tasks.closed(record)
  }

  #cancel(record: TaskRecord, now: number): void {
    const { tasks } = this.#bed
    if (isTaskFinished(record) && !record.runs.some(run => run.state === 'failed')) return
    const makeRun = (instant: number, manual: boolean): Run => new Run(instant, manual)
    const update = cancelTask(record, now, ++this.#hlc, tasks.actorOf(record), makeRun)
    const request = { caller: CALLER, n: this.requests++, answer: '{}' }
    tasks.updated(record, { ...update, request })
  }
}
