/**
 * A mesh client in virtual time, with the real API on one side and stub nodes on a simulated network on the other. Like
 * real nodes, the stubs share the executed requests, so a repeated request has no effect.
 */

import type { Worker as Thread } from 'node:worker_threads'
import { expect } from 'vitest'
import { channelPair } from '../../sim/channel.ts'
import type { SimulatedHost } from '../../sim/network/host.ts'
import { SimulatedSwitch } from '../../sim/network/switch.ts'
import { SimulatedNetwork } from '../../sim/network.ts'
import { SimulatedProcess } from '../../sim/process.ts'
import { SeededRandom } from '../../sim/seeded-random.ts'
import { Trace } from '../../sim/trace.ts'
import { VirtualClock } from '../../sim/virtual-clock.ts'
import { LocalClient } from '../../src/api/local-client.ts'
import type { Client, Handlers } from '../../src/api/types.ts'
import { type ClientOptions, ClientProxy } from '../../src/engine/client/proxy.ts'
import { DEFAULT_CLIENT_OPTIONS } from '../../src/engine/config.ts'
import { PeerChannels } from '../../src/engine/mesh/peers/channels.ts'
import { ByteReader } from '../../src/lib/bytes.ts'
import type { CallRequest } from '../../src/model/wire/calls.ts'
import { CAPABILITIES } from '../../src/model/wire/capabilities.ts'
import { JSON_BYTES_MAX, MESSAGE, readScheduled } from '../../src/model/wire/frame.ts'
import { readRun } from '../../src/model/wire/worker-protocol.ts'
import type { WorkerChannel } from '../../src/ports/worker-channel.ts'
import { FakeEngine, type ScheduleMessage } from './fake-engine.ts'
import { settledWithin } from './settled.ts'

/** One session that a client opened with a stub. */
export interface StubSession {
  readonly engine: FakeEngine
  readonly node: StubNode
}

export class StubNode {
  readonly #bed: ClientFixture
  readonly host: SimulatedHost
  /** The sessions in which the client has used this stub as its gateway. */
  readonly sessions: StubSession[] = []
  process!: SimulatedProcess
  isUp = false
  capabilities: readonly string[] = CAPABILITIES
  network!: SimulatedNetwork

  constructor(bed: ClientFixture, host: SimulatedHost) {
    this.#bed = bed
    this.host = host
  }

  get address(): string {
    return this.host.address
  }

  get session(): StubSession {
    const session = this.sessions.at(-1)
    if (session === undefined) throw new Error(`no session with ${this.address}`)
    return session
  }

  async start(): Promise<void> {
    this.process = new SimulatedProcess(this.#bed.clock, this.#bed.trace)
    this.network = new SimulatedNetwork(this.host, this.process, { self: this.host.name })
    const channels = new PeerChannels(this.network, {
      opened: (_, kind, channel) => {
        expect(kind).toBe('client')
        this.#take(channel)
      },
    })
    this.isUp = true
    await this.network.start({
      connected: peer => channels.connected(peer),
      disconnected: peer => channels.disconnected(peer),
      dialFailed: () => undefined,
      frame: (peer, plane, frame) => plane === 'calls' && channels.frame(peer, frame),
      drained: peer => channels.drained(peer),
    })
  }

  #take(channel: WorkerChannel): void {
    const engine = new FakeEngine(channel)
    const session = { engine, node: this }
    engine.onSchedule = message => this.#bed.onSchedule(session, message)
    engine.onCall = (call, request) => {
      if (request.method !== 'clock' && !this.sessions.includes(session)) this.sessions.push(session)
      if (request.method === 'forget') engine.answer(call, true, {})
      else if (request.method === 'clock') this.answerClock(engine, call)
      else if (request.method === 'peers') this.#answerPeers(engine, call)
      else if (request.method === 'ready') this.#bed.onReady(session, call)
      else this.#bed.onCall(session, call, request)
    }
  }

  answerClock(engine: FakeEngine, call: number): void {
    engine.answer(call, true, { capabilities: this.capabilities })
  }

  #answerPeers(engine: FakeEngine, call: number): void {
    const addresses = this.#bed.told
    if (addresses !== undefined) engine.answer(call, true, { addresses })
    else engine.answer(call, false, { name: 'CarillonError', code: 'INVALID', message: 'unknown method' })
  }

  /** Kills the process. Its host still rejects connections, unless `powerCut` is set. */
  die(powerCut = false): void {
    this.isUp = false
    this.process.die(powerCut)
  }

  /** Suspends or resumes the process. Its connections stay open. */
  stall(stalled: boolean): void {
    this.process.stop(stalled)
  }
}

/** Returns a schedule callback that executes each request once and reports all tasks as created. */
export function takeAll(bed: ClientFixture): (session: StubSession, message: ScheduleMessage) => void {
  return ({ engine }, message) => {
    bed.carryOut(message)
    engine.scheduled(message.call, message.definitions.length)
  }
}

export interface ClientFixtureOptions {
  readonly handlers?: Handlers
  readonly waitMs?: number
  /** Addresses to join; default: all stubs. */
  readonly join?: readonly string[]
  /** A secret that differs from the secret of the stubs. */
  readonly secret?: string
  readonly options?: Partial<ClientOptions>
}

export class ClientFixture {
  readonly clock = new VirtualClock()
  readonly trace = new Trace(this.clock, {})
  readonly random: SeededRandom
  readonly switch: SimulatedSwitch
  readonly nodes: StubNode[] = []
  readonly process = new SimulatedProcess(this.clock, this.trace)
  readonly host: SimulatedHost
  /** The response of the stubs to `peers`. If undefined, the stubs do not support that query. */
  told: string[] | undefined = []
  onSchedule: (session: StubSession, message: ScheduleMessage) => void = takeAll(this)
  onCall: (session: StubSession, call: number, request: CallRequest) => void = () => undefined
  /** Responds to readiness queries. */
  onReady: (session: StubSession, call: number) => void = ({ engine }, call) =>
    engine.answer(call, true, { ready: true, missing: null, isShutOut: false })
  /** The originally requested task for each request ID. */
  readonly carriedOut = new Map<string, string>()
  /** The number of responses that the application thread received for each call number. */
  readonly answers = new Map<number, number>()
  proxy!: ClientProxy
  client!: Client
  network!: SimulatedNetwork

  constructor(seed = 1) {
    this.random = new SeededRandom(`client ${seed}`)
    this.switch = new SimulatedSwitch({ clock: this.clock, random: this.random })
    this.host = this.switch.host('client')
  }

  async add(count = 1): Promise<void> {
    for (let i = 0; i < count; i++) {
      const node = new StubNode(this, this.switch.host(`n${this.nodes.length}`))
      this.nodes.push(node)
      await this.done(node.start())
    }
  }

  node(i: number): StubNode {
    const node = this.nodes[i]
    if (node === undefined) throw new Error(`no node ${i}`)
    return node
  }

  /** The stub that the client is connected to. */
  get gateway(): StubNode {
    const node = this.nodes.find(({ host }) => host.name === this.proxy.gateway)
    if (node === undefined) throw new Error('there is no gateway')
    return node
  }

  async open({
    join,
    waitMs = 10_000,
    handlers = {},
    secret,
    options = {},
  }: ClientFixtureOptions = {}): Promise<void> {
    this.network = new SimulatedNetwork(this.host, this.process, {
      self: 'client',
      listens: false,
      ...(secret === undefined ? {} : { secret }),
    })
    this.proxy = new ClientProxy(
      { clock: this.process.clock, random: this.random, network: this.network },
      { ...DEFAULT_CLIENT_OPTIONS, ...options },
      join ?? this.nodes.map(({ address }) => address),
    )
    // A real network reports the rejection before the failed dial.
    if (secret !== undefined) this.proxy.refused('SECRET_DIFFERS', 'the secrets differ')
    await this.done(this.proxy.start(waitMs), waitMs + 1000)
    const frames = { clock: this.clock, random: { float: () => 0, bytes: (n: number) => new Uint8Array(n) } }
    const [theirs, ours] = channelPair(frames, this.process, this.process)
    this.proxy.attach(this.#counted(theirs))
    this.client = new LocalClient(
      {
        channel: ours,
        random: this.random,
        clock: this.process.clock,
        thread: { threadId: -1, once: () => undefined } as unknown as Thread,
        died: new Promise<never>(() => undefined),
      },
      { worker: 'client', profile: 'balanced', concurrency: 10, handlers },
    ) as unknown as Client
    await this.advance(20)
    // Ignore the client's own startup calls.
    this.answers.clear()
  }

  carryOut({ definitions }: ScheduleMessage): void {
    for (const definition of definitions) {
      const { caller, requestNumber, id, name, madeAt } = definition
      const key = `${caller}/${requestNumber}`
      const text = JSON.stringify({ id, name, madeAt })
      const known = this.carriedOut.get(key)
      if (known === undefined) this.carriedOut.set(key, text)
      else expect(text, `request ${key} is repeated unchanged`).toBe(known)
    }
  }

  #counted(channel: WorkerChannel): WorkerChannel {
    return {
      start: events => channel.start(events),
      close: () => channel.close(),
      send: bytes => {
        this.#count(bytes)
        channel.send(bytes)
      },
    }
  }

  #count(bytes: Uint8Array): void {
    for (const call of answeredCalls(bytes)) this.answers.set(call, (this.answers.get(call) ?? 0) + 1)
  }

  advance(ms: number): Promise<void> {
    return this.clock.advanceBy(ms)
  }

  done<T>(promise: Promise<T>, limitMs = 5000): Promise<T> {
    return settledWithin(this.clock, promise, limitMs)
  }
}

/** Returns the numbers of the calls that a frame responds to. */
function answeredCalls(bytes: Uint8Array): number[] {
  const calls: number[] = []
  const reader = new ByteReader(bytes)
  while (reader.remaining > 0) {
    const type = reader.u8()
    if (type === MESSAGE.scheduled) {
      calls.push(reader.varuint())
      readScheduled(reader)
    } else if (type === MESSAGE.answer) {
      calls.push(reader.varuint())
      reader.u8()
      reader.utf8(JSON_BYTES_MAX)
    } else if (type === MESSAGE.runs) {
      for (let count = reader.varuint(); count > 0; count--) readRun(reader)
    } else if (type === MESSAGE.abort) {
      reader.varuint()
      reader.u8()
    } else if (type === MESSAGE.left) reader.varuint()
    else reader.utf8(JSON_BYTES_MAX)
  }
  return calls
}
