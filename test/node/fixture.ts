/**
 * A complete node in virtual time. The real engine and the real API share a channel in one simulated process with a
 * simulated disk. A disk call takes 0.2 ms, and a frame takes 0.02 ms.
 */

import type { Worker as Thread } from 'node:worker_threads'
import { expect } from 'vitest'
import { channelPair } from '../../sim/channel.ts'
import { ProcessStore, SimulatedProcess } from '../../sim/process.ts'
import { SeededRandom } from '../../sim/seeded-random.ts'
import { type CrashOptions, SimulatedDisk, SimulatedStore } from '../../sim/simulated-store.ts'
import { Trace } from '../../sim/trace.ts'
import { VirtualClock } from '../../sim/virtual-clock.ts'
import type { Run } from '../../src/api/handlers/run.ts'
import { LocalNode } from '../../src/api/local-node.ts'
import type { Handler, Node } from '../../src/api/types.ts'
import { DEFAULT_OPTIONS, type EngineOptions } from '../../src/engine/config.ts'
import { Engine } from '../../src/engine/engine.ts'
import type { EngineEvent } from '../../src/model/wire/engine-event.ts'
import type { Inbox } from '../../src/ports/inbox.ts'
import { settledWithin } from '../support/settled.ts'

/** The initial time of the virtual clock, a Wednesday. */
export const BEGAN_AT = Date.UTC(2025, 0, 1)

/** Options that write each change immediately to tiny journal segments, so that tasks quickly move to the index. */
export const SHORT_SEGMENTS: Partial<EngineOptions> = {
  store: {
    ...DEFAULT_OPTIONS.store,
    ranges: 4,
    journal: { ...DEFAULT_OPTIONS.store.journal, segmentChangesMax: 2, lazyMs: 0 },
  },
}

/** One handler invocation. Times are in ms since BEGAN_AT. */
export interface HandlerInvocation {
  readonly task: string
  readonly name: string
  readonly attempt: number
  readonly at: number
  readonly scheduledAt: number
  readonly key: string
  readonly fence: string | undefined
}

const EVENTS = [
  'late-end',
  'no-worker',
  'missed',
  'clock-jump',
  'store-full',
  'started',
  'stopped',
] as const satisfies ReadonlyArray<EngineEvent['type']>

export class NodeFixture {
  readonly clock = new VirtualClock({ wallMs: BEGAN_AT })
  readonly disk: SimulatedDisk
  readonly entered: HandlerInvocation[] = []
  readonly events: EngineEvent[] = []
  readonly logged: string[] = []
  node!: Node
  engine!: Engine
  isUp = false
  /** Set this before `start()`. */
  inbox: Inbox | undefined
  readonly #random: SeededRandom
  readonly #options: Partial<EngineOptions>
  readonly #concurrency: number
  readonly #handlers = new Map<string, Handler>()
  #process!: SimulatedProcess

  /** `concurrency` applies to each handler in the process. */
  constructor(
    options: Partial<EngineOptions> = {},
    { seed = 'bed', concurrency = 100 }: { readonly seed?: string; readonly concurrency?: number } = {},
  ) {
    this.#options = options
    this.#concurrency = concurrency
    this.#random = new SeededRandom(seed)
    this.disk = new SimulatedDisk(
      { clock: this.clock, random: new SeededRandom(`${seed} disk`) },
      { latencyMs: () => 0.2 },
    )
  }

  /** Milliseconds since BEGAN_AT. */
  get now(): number {
    return this.clock.now() - BEGAN_AT
  }

  /** Registers a handler that survives restarts, and records its invocations. */
  handle(name: string, handler: Handler = () => undefined): void {
    const noting = (run: Run): unknown => {
      this.entered.push({
        task: run.taskId,
        name,
        attempt: run.attempt,
        at: this.now,
        scheduledAt: run.scheduledAt - BEGAN_AT,
        key: run.idempotencyKey,
        fence: run.fence,
      })
      return handler(run)
    }
    this.#handlers.set(name, noting)
    if (this.isUp) this.node.handle(name, noting)
  }

  /** Returns the start time of each attempt of a task. */
  startsOf(task: string): number[] {
    return this.entered.filter(each => each.task === task).map(each => each.at)
  }

  eventsOf<T extends EngineEvent['type']>(type: T): Array<Extract<EngineEvent, { type: T }>> {
    return this.events.filter((each): each is Extract<EngineEvent, { type: T }> => each.type === type)
  }

  /** Starts a simulated process with an engine and a node. */
  async start(limitMs?: number): Promise<void> {
    expect(this.isUp).toBe(false)
    this.#process = new SimulatedProcess(this.clock, new Trace(this.clock, {}))
    const store = new ProcessStore(new SimulatedStore(this.disk), this.#process)
    const { clock } = this.#process
    const random = new SeededRandom(this.#random.float().toString())
    const log = (line: string): void => void this.logged.push(line)
    this.engine = new Engine({ clock, random, store, log, inbox: this.inbox }, this.#options)
    await this.done(
      store.open().then(() => this.engine.start()),
      limitMs,
    )
    this.isUp = true
    this.node = this.attach(Object.fromEntries(this.#handlers)).node
    for (const type of EVENTS) this.node.on(type, (event: EngineEvent) => this.events.push(event))
    await this.clock.advanceBy(1)
  }

  /** Attaches another client to the engine. `cut` closes its channel, as a process exit would. */
  attach(
    handlers: Readonly<Record<string, Handler>> = {},
    labels?: string[],
  ): { node: Node; cut: () => void } {
    const frames = { clock: this.clock, random: { float: () => 0, bytes: (n: number) => new Uint8Array(n) } }
    const [theirs, ours] = channelPair(frames, this.#process, this.#process)
    this.engine.attach(theirs)
    const node = new LocalNode(
      {
        channel: ours,
        random: new SeededRandom(this.#random.float().toString()),
        clock: this.#process.clock,
        thread: ENDED_THREAD,
        died: new Promise<never>(() => undefined),
      },
      { worker: 'bed', profile: 'balanced', concurrency: this.#concurrency, handlers, labels },
    )
    return { node: node as unknown as Node, cut: () => ours.cut() }
  }

  /** Advances virtual time until the promise settles. */
  done<T>(promise: Promise<T>, limitMs = 1000): Promise<T> {
    return settledWithin(this.clock, promise, limitMs)
  }

  /** Advances the clock to `at`, in ms since BEGAN_AT. */
  async until(at: number): Promise<void> {
    expect(at).toBeGreaterThanOrEqual(this.now)
    await this.clock.advanceBy(at - this.now)
  }

  /** Sleeps in virtual time, for use in handlers. Never resolves if the process dies first. */
  sleep(ms: number): Promise<void> {
    return new Promise(resolve => this.#process.clock.setTimer(ms, resolve))
  }

  /** Kills the process. By default, this also simulates a power failure. */
  crash(options: CrashOptions = {}): void {
    this.#process.die()
    this.disk.crash(options)
    this.isUp = false
  }

  /** Shuts the node down gracefully. */
  async stop({ graceMs = 0 }: { readonly graceMs?: number } = {}): Promise<void> {
    if (!this.isUp) return
    await this.done(this.node.close({ graceMs }), graceMs + 1000)
    await this.done(this.engine.stopped)
    this.isUp = false
  }

  /** Stops the node and restarts it after `ms`. */
  async away(ms: number): Promise<void> {
    await this.stop()
    await this.clock.advanceBy(ms)
    await this.start()
  }
}

/** A placeholder for the engine thread, which the node sees as already exited. */
const ENDED_THREAD = { threadId: -1, once: () => undefined } as unknown as Thread

export async function listed<T>(items: AsyncIterable<T>): Promise<T[]> {
  const list: T[] = []
  for await (const item of items) list.push(item)
  return list
}
