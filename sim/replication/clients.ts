/** The explorer's clients. They resend each request unchanged to random members until they get a response. */

import { ByteWriter } from '../../src/lib/bytes.ts'
import { writeDefinition } from '../../src/model/task/definition.ts'
import type { Cluster } from './cluster.ts'
import type { Reply, Request } from './engine.ts'
import type { Op, OpKind } from './history.ts'

const FORWARDING_HOPS_MAX = 2
const scratchWriter = new ByteWriter(1024)

/** The task that a caller creates. */
interface Task {
  readonly isGenerated: boolean
  readonly madeAt?: number
  readonly at: number
  readonly everyMs: number
  readonly count: number
  readonly followUps: number
  readonly runMs: number
}

const TASK_DEFAULTS = { isGenerated: false, everyMs: 0, count: 1, followUps: 0, runMs: 5 }

export class Clients {
  responseLossRate = 0.15
  retryMs = 500
  readonly #world: Cluster
  readonly #namedTaskIds: string[] = []
  #nextRequestNumber = 0
  #nextTaskNumber = 0

  constructor(world: Cluster) {
    this.#world = world
  }

  begin(stormMs: number): void {
    const { agenda, random } = this.#world
    const count = 15 + this.#world.int(30)
    for (let i = 0; i < count; i++)
      agenda.after(100 + random.float() * (stormMs - 100), () => this.#makeRandomCall())
  }

  /** Makes a call. The first attempt goes to the member `store`, if given, and retries go to random members. */
  call(kind: OpKind, id: string, store?: string, task: Partial<Task> = {}): Op {
    if (kind === 'create')
      return this.#schedule(id, { ...TASK_DEFAULTS, at: this.#world.wall, ...task }, store)
    const op = this.#recordNewCall(kind, id, [], 0, false)
    this.#send(op, undefined, store)
    return op
  }

  #makeRandomCall(): void {
    const { random } = this.#world
    const known = this.#world.pick(this.#namedTaskIds)
    const roll = random.float()
    if (known === undefined || roll < 0.45)
      return this.#createRandomTask(`t${this.#nextTaskNumber++}`, random.float() < 0.2)
    if (roll < 0.6) return this.#createRandomTask(known, false)
    if (roll < 0.65) {
      // Recreate the same ID several times, around the time when the task finishes.
      const id = `c${this.#nextTaskNumber++}`
      this.#createRandomTask(id, false, true)
      for (let i = 1; i < 4; i++)
        this.#world.agenda.after(i * (30 + 700 * random.float()), () =>
          this.#createRandomTask(id, false, true),
        )
      return
    }
    const kind: OpKind = roll < 0.82 ? 'cancel' : roll < 0.88 ? 'pause' : roll < 0.94 ? 'resume' : 'trigger'
    this.#send(this.#recordNewCall(kind, known, [], 0, false), undefined)
  }

  #recordNewCall(
    kind: OpKind,
    id: string,
    instants: readonly number[],
    followUps: number,
    isGenerated: boolean,
  ): Op {
    const op: Op = {
      kind,
      id,
      instants,
      followUps,
      isGenerated,
      request: `${this.#nextRequestNumber}`,
      invokedAt: this.#world.agenda.now,
      answeredAt: Number.NaN,
      outcome: undefined,
      list: '',
      life: Number.NaN,
      fullyReplicatedAt: Number.NaN,
    }
    this.#world.history.ops.push(op)
    return op
  }

  #createRandomTask(id: string, isGenerated: boolean, isShort = false): void {
    const { random, wall } = this.#world
    if (!this.#namedTaskIds.includes(id) && !isGenerated) this.#namedTaskIds.push(id)
    // Simulate clock skew between callers.
    const skewMs = isShort ? 4000 : 400
    const madeAt = Math.floor(wall + (random.float() - 0.5) * skewMs)
    const isRecurring = !isShort && random.float() < 0.3
    const at = Math.floor(wall + (isShort ? 0 : random.float() * 3000))
    const count = isRecurring ? 2 + this.#world.int(3) : 1
    const everyMs = isRecurring ? 200 + this.#world.int(400) : 0
    const followUps = !isShort && random.float() < 0.25 ? 1 + this.#world.int(2) : 0
    const runMs = isShort ? 2 : 5 + this.#world.int(150)
    this.#schedule(id, { isGenerated, madeAt, at, everyMs, count, followUps, runMs })
  }

  #schedule(id: string, task: Task, store?: string): Op {
    const { isGenerated, at, everyMs, count, followUps, runMs } = task
    const madeAt = task.madeAt ?? Math.floor(this.#world.wall)
    const payload = JSON.stringify({ everyMs, count, runMs, followUps })
    const instants = Array.from({ length: count }, (_, i) => at + i * everyMs)
    const op = this.#recordNewCall('create', id, instants, followUps, isGenerated)
    scratchWriter.reset()
    writeDefinition(
      scratchWriter,
      {
        id,
        isGenerated: isGenerated,
        ifAbsent: false,
        keyTtlMs: 0,
        name: 'x',
        madeAt,
        policyText: '',
        payload,
        schedule:
          everyMs > 0
            ? { kind: 'every', everyMs, from: 'phase', anchor: at, max: count }
            : { kind: 'at', at },
      },
      CALLER_ID_BYTES,
      this.#nextRequestNumber,
    )
    this.#send(op, scratchWriter.take(), store)
    return op
  }

  #send(op: Op, definition: Uint8Array | undefined, store?: string): void {
    const n = this.#nextRequestNumber++
    const madeAt = Math.floor(this.#world.wall)
    this.#sendUntilAnswered({ op, caller: CALLER_ID_HEX, n, madeAt, definition, isRepeated: false }, store)
  }

  #sendUntilAnswered(request: Request, at?: string): void {
    const { agenda } = this.#world
    const store = at ?? this.#world.pick(this.#world.runningMembers())?.disk.store
    if (store !== undefined) this.#deliver(request, store, FORWARDING_HOPS_MAX)
    agenda.after(this.retryMs, () => {
      if (Number.isNaN(request.op.answeredAt)) this.#sendUntilAnswered({ ...request, isRepeated: true })
    })
  }

  #deliver(request: Request, store: string, hops: number): void {
    const { agenda, random } = this.#world
    agenda.after(0.2 + random.float(), () => {
      const process = this.#world.process(store)
      if (process === undefined || !process.isUp) return
      const taken = process.engine.call(request, (...answer) => this.#onResponse(request.op, ...answer))
      if (taken || hops === 0) return
      const owner = process.replication.owner(this.#world.rangeOf(request.op.id))
      if (owner === undefined || owner === store || this.#world.network.isCut(store, owner)) return
      this.#deliver(request, owner, hops - 1)
    })
  }

  #onResponse(op: Op, ...[outcome, life, list]: Parameters<Reply>): void {
    const { agenda, random } = this.#world
    // Some answers are lost, and the request is repeated.
    if (random.float() < this.responseLossRate) return
    if (!Number.isNaN(op.answeredAt)) return
    op.answeredAt = agenda.now
    op.outcome = outcome
    op.life = life
    op.list = list
  }
}

const CALLER_ID_BYTES = Uint8Array.of(1, 2, 3, 4, 5, 6, 7, 8)
const CALLER_ID_HEX = '0102030405060708'
