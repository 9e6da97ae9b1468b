/**
 * A task store fixture on a simulated disk. The test drives its turns, crashes and restarts. Segments are tiny, so a
 * few changes are enough to reach the index.
 */

import { SeededRandom } from '../../../sim/seeded-random.ts'
import { type CrashOptions, SimulatedDisk, SimulatedStore } from '../../../sim/simulated-store.ts'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import type { ApplyResult } from '../../../src/engine/store/change-applier.ts'
import { keysWithPrefix } from '../../../src/engine/store/keys.ts'
import type { RangeSink } from '../../../src/engine/store/local-changes.ts'
import { RangeStates } from '../../../src/engine/store/range-states.ts'
import { type Started, TaskStore } from '../../../src/engine/store/task-store.ts'
import type { TaskStoreOptions } from '../../../src/engine/store/task-store-contract.ts'
import { type CarillonError, isCarillonError } from '../../../src/errors.ts'
import { ByteReader, ByteWriter } from '../../../src/lib/bytes.ts'
import { Definition } from '../../../src/model/task/definition.ts'
import { Run, type TaskRecord } from '../../../src/model/task/record.ts'
import type { Dot } from '../../../src/model/task/versions.ts'
import type { Store, StoreOp } from '../../../src/ports/store.ts'

export const CALLER = '0102030405060708'

export const OPTIONS: TaskStoreOptions = {
  ranges: 2,
  journal: {
    durability: 'sync',
    intervalMs: 50,
    segmentBytesMax: 1 << 20,
    segmentChangesMax: 5,
    lazyMs: 3,
    fullPatienceMs: 5000,
    idleMs: 5000,
    idleChangesMin: 1,
    restMs: 0,
  },
  history: {
    completedMax: 1000,
    completedMs: 1e9,
    completedTotalMax: 1e6,
    deadResultsMax: 1000,
    deadMax: 1000,
    deadMs: 1e9,
    perTaskMax: 3,
  },
  requestWindowMs: 1e9,
  fullRetryMs: 1000,
  segmentsWaitingMax: 2,
  segmentMemoryMax: 32 * 1024 * 1024,
  replayBytesMax: 64 * 1024 * 1024,
  repair: false,
  isInDatabase: false,
  replicated: false,
  endedKeepMs: 86_400_000,
  endedBytesMax: 64 * 1024 * 1024,
}

export interface DefinitionOptions {
  readonly at?: number
  readonly n?: number
  readonly madeAt?: number
  readonly recurring?: boolean
  readonly payload?: string
  readonly name?: string
  /** Whether the ID was generated instead of chosen by the user. */
  readonly isGenerated?: boolean
}

export function definition(id: string, options: DefinitionOptions = {}): Definition {
  const { at = 2e12, n = 0, madeAt = 1000, recurring = false, payload = '{"a":1}', name = 'mail' } = options
  const { isGenerated = false } = options
  const out = new ByteWriter()
  // Encode the definition as the application thread does: format, flags, madeAt, caller, n, id, name.
  out.u8(1)
  out.u8((isGenerated ? 1 : 0) | (recurring ? 2 : 0) | 32)
  out.f64(madeAt)
  out.bytes(Buffer.from(CALLER, 'hex'))
  out.varuint(n)
  out.ascii(id)
  out.ascii(name)
  if (recurring)
    out.utf8(JSON.stringify({ kind: 'every', everyMs: 1000, from: 'phase', anchor: 0, madeFor: n }))
  else out.f64(at)
  out.rawUtf8(payload)
  const bytes = out.take()
  return new Definition(new ByteReader(bytes), bytes.length)
}

/** Thrown when the simulated process crashes during an awaited operation. */
export class Crashed extends Error {}

/** Called before every operation that modifies the disk. */
export type WriteHook = (call: 'write' | 'clear', sync: boolean, ops: readonly StoreOp[]) => void

export class StoreFixture {
  readonly clock = new VirtualClock()
  readonly disk: SimulatedDisk
  readonly options: TaskStoreOptions
  readonly random: SeededRandom
  store!: SimulatedStore
  tasks!: TaskStore<Run>
  started!: Started
  /** Failures that the store has reported since it was last opened. */
  failures: CarillonError[] = []
  fullness: boolean[] = []
  evicted: string[] = []
  /** The result of applying the latest remote change or copied record. */
  applied: ApplyResult<Run> | undefined
  /** Unreadable deferred changes, as range and sequence number. */
  readonly spoiled: string[] = []
  holds: (record: TaskRecord) => boolean = () => false
  onWrite: WriteHook = () => undefined
  /** The range states that replication would hold in a mesh. */
  states = new RangeStates()
  /** Called with each local change of a replicated store. */
  wrote: (range: number, bytes: Uint8Array, dots: readonly Dot[], dot: Dot) => void = () => undefined
  #life = 0
  #alive = false

  constructor(options: Partial<TaskStoreOptions> = {}, seed: number | string = 1) {
    this.options = { ...OPTIONS, ...options }
    this.random = new SeededRandom(seed)
    this.disk = new SimulatedDisk({ clock: this.clock, random: this.random.fork('disk') })
  }

  /** Opens the disk as a new process. */
  async open(options: Partial<TaskStoreOptions> = {}): Promise<Started> {
    const life = ++this.#life
    this.#alive = true
    const { clock, disk } = this
    this.failures = []
    this.fullness = []
    this.evicted = []
    this.store = new SimulatedStore(disk)
    const store = watched(this.store, (...call) => {
      if (life === this.#life) this.onWrite(...call)
    })
    const random = this.random.fork(`life ${life}`)
    const tasks = new TaskStore<Run>(
      { store, clock, random },
      { ...this.options, ...options },
      {
        makeRun: (_, instant, manual) => new Run(instant, manual),
        holds: record => this.holds(record),
        evicted: record => void this.evicted.push(record.id),
        full: why => void (life === this.#life && this.fullness.push(why !== undefined)),
        failed: error => void (life === this.#life && this.failures.push(error)),
        requestTurnEnd: () =>
          queueMicrotask(() => {
            if (life === this.#life && this.failures.length === 0) tasks.flush()
          }),
        applied: applied => {
          this.applied = applied
        },
        rangeStates: () => this.states.all,
        dropped: (range, life) => this.states.dropped(range, life),
        unreadable: (range, _, n) => void this.spoiled.push(`${range} ${n}`),
      },
    )
    this.tasks = tasks
    await this.run(this.store.open())
    this.started = await this.run(tasks.start())
    if ((options.replicated ?? this.options.replicated) === true) this.#attach(tasks)
    return this.started
  }

  /** Attaches a replication stub that numbers the local changes of each range. */
  #attach(tasks: TaskStore<Run>): void {
    this.states = new RangeStates(this.started.states)
    const actors = new Map<number, number>()
    const next = (range: number): { actor: number; n: number } => {
      let actor = actors.get(range)
      if (actor === undefined) {
        actor = tasks.mesh.mintActor(range)
        actors.set(range, actor)
      }
      return { actor, n: (this.states.all.get(range)?.vector.of(actor) ?? 0) + 1 }
    }
    this.freshActor = range => void actors.delete(range)
    tasks.sink = {
      writerOf: range => {
        const { actor, n } = next(range)
        const wrote: RangeSink['wrote'] = (source, start, end, dots) => {
          this.states.change(range, actor, n)
          this.wrote(range, new Uint8Array(source.subarray(start, end)), dots, { actor, n })
        }
        return { actor, nextN: n, isUnshared: this.isUnshared, wrote }
      },
    }
  }

  /** Whether this store is the only replica of its ranges. */
  isUnshared = false

  /** Makes later changes of the range use a new actor. */
  freshActor: (range: number) => void = () => undefined

  /** Whether the store is open and has not crashed. */
  get isAlive(): boolean {
    return this.#alive
  }

  /** Crashes the process and ignores its later callbacks. */
  crash(options: CrashOptions = {}): void {
    this.#life++
    this.#alive = false
    this.disk.crash(options)
  }

  async close(): Promise<void> {
    await this.run(this.tasks.stop())
    this.#life++
    this.#alive = false
  }

  /** Advances the clock until the promise settles. Throws after one virtual minute. */
  async run<T>(promise: Promise<T>): Promise<T> {
    let settled = false
    const settle = (): void => {
      settled = true
    }
    promise.then(settle, settle)
    if (!this.#alive) throw new Crashed()
    const life = this.#life
    const over = (): boolean => settled || life !== this.#life
    if (!(await this.clock.runUntil(over, 60_000))) throw new Error('it hangs: nothing settled in a minute')
    if (life !== this.#life) throw new Crashed()
    return promise
  }

  /** Ends the turn and waits for the journal sync and any index flush. */
  async settle(): Promise<void> {
    const life = this.#life
    this.tasks.flush()
    await this.drain()
    await this.clock.advanceBy(200)
    if (life !== this.#life) throw new Crashed()
  }

  /** Waits until the journal is synced, even if the disk is temporarily full. */
  async drain(): Promise<void> {
    for (;;) {
      try {
        return await this.run(this.tasks.journal.drain())
      } catch (error) {
        if (!isCarillonError(error, 'STORE_FULL')) throw error
      }
    }
  }

  /** Returns the disk entries with this key prefix, in key order. */
  async dump(letter: Parameters<typeof keysWithPrefix>[0]): Promise<Array<[Uint8Array, Uint8Array]>> {
    const snapshot = this.disk.snapshot()
    const { gte, lt } = keysWithPrefix(letter)
    const text = (key: Uint8Array): string => Buffer.from(key).toString('latin1')
    const entries = snapshot.ascending(text(gte), text(lt), Number.POSITIVE_INFINITY)
    snapshot.close()
    return entries.map(([key, value]) => [Buffer.from(key, 'latin1'), value])
  }

  /** Overwrites or deletes a value on disk while the store is closed. */
  async overwrite(key: Uint8Array, value: Uint8Array | undefined): Promise<void> {
    this.#alive = true
    const store = new SimulatedStore(this.disk)
    await this.run(store.open())
    const op: StoreOp = value === undefined ? { type: 'del', key } : { type: 'put', key, value }
    await this.run(store.write([op], { sync: true }))
    await this.run(store.close())
    this.#alive = false
  }
}

function watched(store: Store, hook: WriteHook): Store {
  return {
    durable: store.durable,
    open: () => store.open(),
    write: (ops, options) => {
      hook('write', options.sync, ops)
      return store.write(ops, options)
    },
    get: key => store.get(key),
    getMany: keys => store.getMany(keys),
    cursor: options => store.cursor(options),
    clear: range => {
      hook('clear', false, [])
      return store.clear(range)
    },
    reopen: () => store.reopen(),
    space: () => store.space(),
    close: () => store.close(),
  }
}
