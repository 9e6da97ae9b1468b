/**
 * A minimal engine that drives the replication protocol. In the ranges that it owns, it starts due runs, records
 * completions and executes calls. It edits a draft of a record, and then applies the resulting change as any other
 * replica would.
 */

import { ByteReader, ByteWriter } from '../../src/lib/bytes.ts'
import { hash32 } from '../../src/lib/hash.ts'
import { type Update, writeCreated, writeUpdate } from '../../src/model/task/change.ts'
import { Definition, writeDefinition } from '../../src/model/task/definition.ts'
import { runIdOf } from '../../src/model/task/ids/ids.ts'
import { hasEnded } from '../../src/model/task/merge.ts'
import { NEVER, Run, TaskRecord } from '../../src/model/task/record.ts'
import { isRunEnd } from '../../src/model/task/states.ts'
import type { Dot } from '../../src/model/task/versions.ts'
import type { RangeReplica } from '../../src/protocols/replication/range/range-replica.ts'
import type { FollowUp } from '../../src/protocols/replication/replica-host.ts'
import type { Replication } from '../../src/protocols/replication/replication.ts'
import type { Environment } from './environment.ts'
import type { Completion, Op } from './history.ts'
import { type Records, requestKey } from './records.ts'

/** A new owner treats the previous owner's running attempts as lost after this time. */
const LOST_ATTEMPT_TIMEOUT_MS = 400

const NOT_OWNED: Ownership = { since: Number.NaN, unsure: true, lists: new Map() }

const scratchWriter = new ByteWriter(4096)

/** A task's payload: what its handler does, and the recurrence. */
interface Payload {
  readonly everyMs: number
  readonly count: number
  readonly runMs: number
  readonly followUps: number
}

export interface Request {
  readonly op: Op
  readonly caller: string
  readonly n: number
  readonly madeAt: number
  readonly definition: Uint8Array | undefined
  /** Whether this is a retry, so that the request may already have been executed. */
  readonly isRepeated: boolean
}

export type Reply = (outcome: 'done' | 'absent', life: number, list: string) => void

/** The part of its process that an engine uses. */
interface EngineHost {
  readonly world: Environment
  readonly store: string
  readonly isUp: boolean
  readonly made: Records
  readonly replication: Replication
  readonly acting: ReadonlyMap<number, Ownership>
  now(): number
  monotonic(): number
  listOf(range: number): string
  write(range: number, actor: number, n: number, bytes: Uint8Array): void
}

export interface Ownership {
  /** When the member began to take over the range. It must have every change that was acknowledged earlier. */
  readonly since: number
  readonly unsure: boolean
  /**
   * The current and former replica sets of the range that the owner knew, each with a cutoff time. The owner may lack
   * changes that a set acknowledged after its cutoff.
   */
  readonly lists: ReadonlyMap<string, number>
}

export class Engine {
  readonly #process: EngineHost
  readonly #executingRunKeys = new Set<string>()
  readonly #followUpsInDelivery = new Set<string>()
  #hlc = 0

  constructor(process: EngineHost) {
    this.#process = process
  }

  /** Whether this process is running an attempt in the range. */
  isBusy(range: number): boolean {
    for (const key of this.#executingRunKeys) if (key.startsWith(`${range} `)) return true
    return false
  }

  forget(range: number): void {
    for (const key of this.#executingRunKeys)
      if (key.startsWith(`${range} `)) this.#executingRunKeys.delete(key)
  }

  #nextHlc(): number {
    this.#hlc = Math.max(this.#hlc + 1, this.#process.now())
    return this.#hlc
  }

  // --- due runs

  tick(): void {
    const { acting, made: records } = this.#process
    const now = this.#process.now()
    for (const [range, { since }] of acting) {
      const mayAdopt = this.#process.monotonic() - since >= LOST_ATTEMPT_TIMEOUT_MS
      for (const record of [...records.of(range).values()]) {
        if (hasEnded(record) || records.isUndeliveredFollowUp(range, record.id)) continue
        if (record.nextAt === NEVER && !record.hasOpenRun && !(record.paused && record.next !== NEVER)) {
          this.#update(range, records.draft(record), { times: true, dropped: true })
        } else if (!record.paused && record.nextAt <= now) this.#fireOccurrence(range, record)
        else this.#startUnfinishedRun(range, record, mayAdopt)
      }
    }
  }

  #fireOccurrence(range: number, record: TaskRecord): void {
    const draft = this.#process.made.draft(record)
    const instant = draft.nextAt
    const known = findRun(draft, instant, false)
    draft.lastAt = instant
    draft.fired++
    const { everyMs, count } = payloadOf(draft.definition)
    draft.next = everyMs > 0 && draft.fired < count ? instant + everyMs : NEVER
    // The occurrence may already have a run from another member's version of the task. In that case, only advance the
    // schedule.
    if (known !== undefined) {
      this.#update(range, draft, { times: true })
      return
    }
    const run = new Run(instant, false)
    draft.addRun(run)
    this.#start(range, draft, run)
  }

  #startUnfinishedRun(range: number, record: TaskRecord, mayAdopt: boolean): void {
    for (const { instant, manual, state } of record.runs) {
      if (this.#executingRunKeys.has(runKey(range, record, instant, manual))) continue
      const run = findRun(record, instant, manual)
      if (run === undefined || !record.isOpen(run) || (state === 'running' && !mayAdopt)) continue
      const draft = this.#process.made.draft(record)
      return this.#start(range, draft, findRun(draft, instant, manual) as Run)
    }
  }

  #start(range: number, draft: TaskRecord, run: Run): void {
    const { world, store } = this.#process
    run.state = 'running'
    run.attempt++
    run.startedAt = this.#process.now()
    this.#update(range, draft, { times: true, runs: [run] })
    const { id, life } = draft
    const { instant, manual } = run
    const acting = this.#process.acting.get(range)
    const { since: actingSince, unsure, lists } = acting ?? NOT_OWNED
    const at = this.#process.monotonic()
    world.history.starts.push({
      id,
      life,
      instant,
      manual,
      store,
      at,
      actingSince,
      unsure,
      lists,
      fenced: acting !== undefined,
    })
    const key = runKey(range, draft, instant, manual)
    this.#executingRunKeys.add(key)
    const process = this.#process
    world.agenda.after(payloadOf(draft.definition).runMs, () => {
      if (!process.isUp || !this.#executingRunKeys.delete(key)) return
      this.#onCompleted(range, { id, life, instant, manual })
    })
  }

  #onCompleted(
    range: number,
    { id, life, instant, manual }: { id: string; life: number; instant: number; manual: boolean },
  ): void {
    const { made: records, replication, world, store } = this.#process
    const record = records.get(range, id)
    const run = record?.life === life ? findRun(record, instant, manual) : undefined
    if (record === undefined || run === undefined || !record.isOpen(run) || hasEnded(record)) return
    if (replication.replica(range)?.acceptsOutcomes !== true) return
    const draft = records.draft(record)
    const done = findRun(draft, instant, manual) as Run
    const followUps: string[] = []
    const runId = runIdOf(id, life, record.firstLife, instant)
    for (let k = 0; k < payloadOf(record.definition).followUps; k++)
      followUps.push(this.#writeFollowUp(range, runId, instant, k))
    const completion: Completion = {
      id,
      life,
      instant,
      manual,
      store,
      followUps,
      at: this.#process.monotonic(),
      ackedAt: Number.NaN,
      list: '',
    }
    world.history.completions.push(completion)
    done.state = 'completed'
    done.endedAt = this.#process.now()
    const isOver = draft.nextAt === NEVER && !draft.hasOpenRun && !(draft.paused && draft.next !== NEVER)
    const dot = this.#update(range, draft, { times: true, runs: [done], dropped: isOver })
    replication.acknowledge(range, dot, 'majority', () => {
      completion.ackedAt = this.#process.monotonic()
      completion.list = this.#process.listOf(range)
    })
    replication.flush()
  }

  // --- follow-ups

  /**
   * Writes a follow-up before its parent's completion, so that every replica with the completion also has the
   * follow-up.
   */
  #writeFollowUp(source: number, runId: string, instant: number, k: number): string {
    const id = `${runId}/${k}`
    const { made: records } = this.#process
    const caller = callerOf(runId)
    const input = {
      id,
      isGenerated: false,
      ifAbsent: true,
      keyTtlMs: 0,
      name: 'x',
      madeAt: instant,
      policyText: '',
      schedule: { kind: 'at' as const, at: instant + 50 },
      payload: JSON.stringify({ everyMs: 0, count: 1, runMs: 10, followUps: 0 }),
    }
    scratchWriter.reset()
    writeDefinition(scratchWriter, input, caller, k + 1)
    const bytes = scratchWriter.take()
    const definition = definitionFrom(bytes)
    const known = records.requests.has(requestKey(source, definition.caller, k + 1))
    if (!known && records.get(source, id) === undefined) this.#create(source, definition, undefined)
    return id
  }

  deliverFollowUp({ range, id, definition: bytes }: FollowUp, done: () => void): void {
    const { made: records, replication, world } = this.#process
    const replica = replication.replica(range)
    if (replica?.isOpen !== true || this.#followUpsInDelivery.has(id)) return
    const definition = definitionFrom(bytes)
    const known = records.requests.get(requestKey(range, definition.caller, definition.requestNumber))
    const there = records.get(range, id)
    const isNew = known === undefined && there === undefined
    if (isNew && this.#process.acting.get(range)?.unsure === true)
      world.history.followUpsCreatedWithoutQuorum.add(id)
    const dot =
      known ??
      (there === undefined
        ? this.#create(range, definition, undefined)
        : { actor: there.dotActor, n: there.dotN })
    this.#followUpsInDelivery.add(id)
    replication.acknowledge(range, dot, 'majority', () => {
      this.#followUpsInDelivery.delete(id)
      done()
    })
    replication.flush()
  }

  followUpDelivered(source: number, id: string): void {
    const { made: records, replication } = this.#process
    const record = records.get(source, id)
    if (record === undefined || hasEnded(record) || replication.replica(source)?.isOpen !== true) return
    const draft = records.draft(record)
    draft.next = NEVER
    this.#update(source, draft, { times: true, dropped: true })
    replication.flush()
  }

  // --- calls

  /** Executes a call. Returns false if this member cannot accept it. */
  call(request: Request, reply: Reply): boolean {
    const { op } = request
    const { world, made: records, replication } = this.#process
    const range = world.rangeOf(op.id)
    const replica = replication.replica(range)
    if (replica === undefined) return false
    const takes =
      op.kind === 'create' && op.isGenerated && !request.isRepeated
        ? replica.acceptsGeneratedIds
        : replica.isOpen
    if (!takes) return false
    const isKnown = world.flaws.forgetsRequests !== true
    const known = isKnown ? records.requests.get(requestKey(range, request.caller, request.n)) : undefined
    if (known !== undefined) {
      const life = records.get(range, op.id)?.life ?? Number.NaN
      if (world.flaws.trustsKnown === true) reply('done', life, this.#process.listOf(range))
      else this.#acknowledge(range, known, op, () => reply('done', life, this.#process.listOf(range)))
      return true
    }
    const record = records.get(range, op.id)
    const exists = record !== undefined && !hasEnded(record)
    if (op.kind !== 'create' && !exists) {
      reply('absent', Number.NaN, '')
      return true
    }
    const dot = this.#execute(range, replica, request, record)
    const life = records.get(range, op.id)?.life ?? Number.NaN
    this.#acknowledge(range, dot, op, () => reply('done', life, this.#process.listOf(range)))
    replication.flush()
    return true
  }

  #acknowledge(range: number, dot: Dot, op: Op, done: () => void): void {
    const { replication } = this.#process
    replication.acknowledge(range, dot, 'majority', done)
    if (op.kind === 'cancel' && Number.isNaN(op.fullyReplicatedAt)) {
      replication.acknowledge(range, dot, 'all', () => {
        if (Number.isNaN(op.fullyReplicatedAt)) op.fullyReplicatedAt = this.#process.monotonic()
      })
    }
  }

  #execute(range: number, replica: RangeReplica, request: Request, record: TaskRecord | undefined): Dot {
    const { op, caller, n } = request
    if (op.kind === 'create')
      return this.#create(range, definitionFrom(request.definition as Uint8Array), record)
    const mark = { caller, n, answer: 'done' }
    const draft = this.#process.made.draft(record as TaskRecord)
    const dot = { actor: replica.actor, n: replica.nextN }
    const hlc = this.#nextHlc()
    if (op.kind === 'cancel') {
      draft.cancel(hlc, dot.actor)
      draft.next = NEVER
      const open = draft.runs.filter(run => draft.isOpen(run))
      for (const run of open) Object.assign(run, { state: 'cancelled', endedAt: this.#process.now() })
      return this.#update(range, draft, { register: 'cancelled', runs: open, request: mark, dropped: true })
    }
    if (op.kind === 'trigger') {
      const run = new Run(request.madeAt, true)
      draft.addRun(run)
      return this.#update(range, draft, { times: true, runs: [run], request: mark })
    }
    draft.setPaused(op.kind === 'pause', hlc, dot.actor)
    return this.#update(range, draft, { register: 'paused', request: mark })
  }

  /** Creates a task or a new generation of it, or replaces its definition. */
  #create(range: number, definition: Definition, before: TaskRecord | undefined): Dot {
    const { made: records, replication, world } = this.#process
    const replica = replication.replica(range) as RangeReplica
    const { actor } = replica
    const { everyMs } = payloadOf(definition)
    const first = definition.recurring
      ? Number(definition.schedule.kind === 'every' ? definition.schedule.anchor : 0)
      : definition.at
    if (before !== undefined && !hasEnded(before)) {
      const draft = records.draft(before)
      draft.replace(definition, first, this.#nextHlc(), actor)
      while (draft.findRun(draft.next) !== undefined || draft.next === draft.lastAt) draft.next++
      draft.lastAt = Math.min(draft.lastAt, draft.next - 1)
      return this.#write(range, bytes => writeCreated(bytes, draft))
    }
    const floor = world.flaws.forgetsLives === true ? 0 : replica.taskGenerationMin
    const life = Math.max(definition.madeAt, floor, (before?.life ?? 0) + 1)
    const record = new TaskRecord(definition.id, range, life, before === undefined, definition)
    record.actor = actor
    record.hlc = this.#nextHlc()
    record.next = first
    if (everyMs > 0 && Number.isNaN(record.next)) record.next = definition.madeAt
    return this.#write(range, bytes => writeCreated(bytes, record))
  }

  #update(range: number, draft: TaskRecord, update: Update): Dot {
    const { world, replication } = this.#process
    const writer = { actor: replication.writerOf(range).actor, actors: world.actors }
    let { runs } = update
    if (update.times === true) {
      draft.advanceClosedWatermark()
      const named = runs ?? []
      const unnamed = draft.runs.filter(run => run.n === 0 && !isRunEnd(run.state) && !named.includes(run))
      if (unnamed.length > 0) runs = [...unnamed, ...named].sort((a, b) => a.instant - b.instant)
    }
    const whole = runs === undefined ? update : { ...update, runs }
    return this.#write(range, bytes => writeUpdate(bytes, draft, whole, writer))
  }

  #write(range: number, write: (bytes: ByteWriter) => void): Dot {
    const { actor, nextN: n } = this.#process.replication.writerOf(range)
    scratchWriter.reset()
    write(scratchWriter)
    this.#process.write(range, actor, n, scratchWriter.take())
    return { actor, n }
  }
}

function runKey(range: number, { id, life }: TaskRecord, instant: number, manual: boolean): string {
  return `${range} ${id} ${life} ${instant} ${manual}`
}

function findRun(record: TaskRecord, instant: number, manual: boolean): Run | undefined {
  return record.runs.find(run => run.instant === instant && run.manual === manual)
}

function payloadOf(definition: Definition): Payload {
  return JSON.parse(Buffer.from(definition.payload).toString()) as Payload
}

function definitionFrom(bytes: Uint8Array): Definition {
  return new Definition(new ByteReader(bytes), bytes.length)
}

/** Derives a follow-up's caller ID from its parent run, so that repeated attempts produce the same request ID. */
function callerOf(runId: string): Uint8Array {
  const bytes = new Uint8Array(8)
  const view = new DataView(bytes.buffer)
  view.setUint32(0, hash32(runId, 5))
  view.setUint32(4, hash32(runId, 6))
  return bytes
}
