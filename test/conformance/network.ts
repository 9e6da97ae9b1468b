/**
 * Conformance tests for Network. `pass(ms)` waits in real time or advances a virtual clock. Optional behaviour, such as
 * process death, is tested only if the adapter declares support. Link faults are covered by the simulated network's
 * tests. The tests share no state, so they can run concurrently.
 */

import { describe, expect, test as plainTest } from 'vitest'
import type { Network, NetworkChannel } from '../../src/ports/network.ts'
import { NetworkLog } from '../support/network-log.ts'

export interface NetworkFixture {
  /** The nodes, not yet started. Each has a unique ID. */
  readonly nodes: readonly Network[]
  /** Returns the node's listen address. It is known before startup, so tests can dial too early. */
  addressOf(node: number): string
  /** The node's process dies, as by kill -9. Only with `supports.kill`. */
  kill?(node: number): void
  pass(ms: number): Promise<void>
  dispose(): Promise<void>
}

export interface FixtureOptions {
  readonly count: number
  /** This node has another secret. Only with `supports.strangers`. */
  readonly stranger?: number
  /** Limits this node's frame size on every channel. Requires `supports.frameLimits`. */
  readonly small?: { readonly node: number; readonly frameBytesMax: number }
}

export interface NetworkSupports {
  readonly kill: boolean
  readonly strangers: boolean
  readonly frameLimits: boolean
}

interface Flow {
  readonly from: NetworkLog
  readonly to: NetworkLog
  readonly plane: NetworkChannel
  readonly frames: readonly Uint8Array[]
}

const ORDERED = ['replication', 'bulk', 'calls'] as const
const PLANES = ['liveness', ...ORDERED] as const
/** The maximum wait for an event on a fault-free network. */
const SOON_MS = 60_000
/** An upper bound on the bytes that any adapter accepts before it applies backpressure. */
const CREDIT_BYTES_MAX = 64 * 1024 * 1024

export function networkConformance(
  name: string,
  make: (options: FixtureOptions) => Promise<NetworkFixture>,
  supports: NetworkSupports,
): void {
  const test = plainTest.extend<{ scene: ReturnType<typeof sceneOf> }>({
    scene: async ({ task: _ }, use) => {
      const scene = sceneOf(make)
      await use(scene)
      await scene.dispose()
    },
  })

  describe(`${name} conforms to Network`, () => {
    test('a started node has a unique ID and reports its addresses', async ({ scene }) => {
      const { nodes, bed } = scene
      const [a, b] = await nodes(2)
      expect(a.self).not.toBe(b.self)
      expect(a.network.addresses).toContain(bed.addressOf(0))
    })

    test('notifies both nodes of a connection once, and gives the dialler the address', async ({ scene }) => {
      const { pair, bed } = scene
      const [a, b] = await pair()
      await bed.pass(500)
      expect(a.told).toEqual([`connected ${b.self} at ${bed.addressOf(1)}`])
      expect(b.told).toEqual([`connected ${a.self} at undefined`])
    })

    test('opens one connection when an address is added twice', async ({ scene }) => {
      const { pair, bed } = scene
      const [a, b] = await pair()
      a.connect(bed.addressOf(1))
      await bed.pass(500)
      expect([a.told.length, b.told.length]).toEqual([1, 1])
    })

    test('keeps one connection when both sides dial, concurrently or sequentially', async ({ scene }) => {
      const { nodes, until, bothConnected, pump, bed } = scene
      const [a, b, c] = await nodes(3)
      a.connect(bed.addressOf(1))
      b.connect(bed.addressOf(0))
      c.connect(bed.addressOf(0))
      await bothConnected(a, b)
      await bothConnected(a, c)
      a.connect(bed.addressOf(2))
      await bed.pass(2000)
      const ways = [
        [a, b],
        [b, a],
        [a, c],
        [c, a],
      ] as const
      for (const [one, other] of ways) expect(connections(one, other)).toBe(1)
      await pump(ways.map(([from, to]) => ({ from, to, plane: 'bulk', frames: [numbered(1, 9)] })))
      await until('each has heard each', () => ways.every(([a, b]) => b.framesFrom(a.self).length === 1))
    })

    test('delivers frames of every size on the ordered channels', async ({ scene }) => {
      const { pair, until, pump } = scene
      const [a, b] = await pair()
      for (const plane of ORDERED) {
        const frames = [1, 2, 1000, a.network.frameBytesMax[plane]].map(length => numbered(length, length))
        await pump([{ from: a, to: b, plane, frames }])
        await until('all have arrived', () => b.framesFrom(a.self, plane).length === frames.length)
        expect(differences(b.framesFrom(a.self, plane), frames)).toEqual([])
      }
      expect(b.frames.every(({ frame }) => frame.constructor === Uint8Array)).toBe(true)
    })

    test('delivers frames of every size on the liveness channel, given enough retries', async ({ scene }) => {
      const { pair, bed } = scene
      const [a, b] = await pair()
      for (const length of [1, 2, 1000, a.network.frameBytesMax.liveness]) {
        const frame = numbered(length, length)
        const arrived = (): boolean => b.framesFrom(a.self, 'liveness').some(each => same(each, frame))
        for (let tries = 0; tries < SOON_MS / 50 && !arrived(); tries++) {
          a.send(b.self, 'liveness', frame)
          await bed.pass(50)
        }
        expect(arrived()).toBe(true)
      }
      // Nothing arrives that was not sent.
      expect(new Set(b.frames.map(({ frame }) => frame.length)).size).toBe(4)
    })

    test('each ordered channel delivers frames in order and exactly once, in both directions', async ({
      scene,
    }) => {
      const { pair, until, pump } = scene
      const [a, b] = await pair()
      const frames = Array.from({ length: 3000 }, (_, at) => numbered(at, 4 + ((at * 131) % 3000)))
      const flows = ORDERED.flatMap(plane => [
        { from: a, to: b, plane, frames },
        { from: b, to: a, plane, frames },
      ])
      await pump(flows)
      await until('all have arrived', () =>
        flows.every(({ from, to, plane }) => to.framesFrom(from.self, plane).length >= frames.length),
      )
      for (const { from, to, plane } of flows) {
        expect(differences(to.framesFrom(from.self, plane), frames)).toEqual([])
      }
    })

    test('applies backpressure when credit runs out, and signals when it has drained', async ({ scene }) => {
      const { pair, until } = scene
      const [a, b] = await pair()
      for (const plane of ORDERED) {
        const frame = numbered(3, a.network.frameBytesMax[plane])
        let taken = 0
        while (a.send(b.self, plane, frame)) {
          taken += frame.length
          expect(taken).toBeLessThan(CREDIT_BYTES_MAX)
        }
        expect(taken).toBeGreaterThanOrEqual(frame.length)
        expect(a.drainedCount(b.self, plane)).toBe(0)
        await until('there is room', () => a.drainedCount(b.self, plane) > 0)
        expect(a.send(b.self, plane, frame)).toBe(true)
        await until('what was taken has arrived, and nothing else', () => {
          const bytes = b.framesFrom(a.self, plane).reduce((sum, each) => sum + each.length, 0)
          return bytes === taken + frame.length
        })
      }
    })

    test('delivers a frame that is sent from the connection callback', async ({ scene }) => {
      const { nodes, until, bed } = scene
      const [a, b] = await nodes(2)
      for (const log of [a, b]) log.onConnected = peer => void log.send(peer, 'replication', numbered(1, 4))
      a.connect(bed.addressOf(1))
      await until('both have heard the other', () => a.frames.length === 1 && b.frames.length === 1)
    })

    test('mutating a received frame does not affect the sender or other receivers', async ({ scene }) => {
      const { nodes, until, bothConnected, bed } = scene
      const [a, b, c] = await nodes(3)
      for (const log of [b, c]) log.onFrame = ({ frame }) => expect(same(frame, numbered(5, 500))).toBe(true)
      a.connect(bed.addressOf(1))
      a.connect(bed.addressOf(2))
      await bothConnected(a, b)
      await bothConnected(a, c)
      const frame = numbered(5, 500)
      for (const to of [b, c]) a.send(to.self, 'replication', frame)
      await until('both have it', () => b.frames.length === 1 && c.frames.length === 1)
      for (const log of [b, c]) {
        log.frames[0]?.frame.fill(0)
        a.send(log.self, 'replication', frame)
      }
      await until('both have it again', () => b.frames.length === 2 && c.frames.length === 2)
    })

    test('rejects an empty or oversized frame without closing the connection', async ({ scene }) => {
      const { pair, bed } = scene
      const [a, b] = await pair()
      for (const plane of PLANES) {
        expect(() => a.send(b.self, plane, new Uint8Array(0))).toThrow('invariant')
        const tooLong = new Uint8Array(a.network.frameBytesMax[plane] + 1)
        expect(() => a.send(b.self, plane, tooLong)).toThrow('invariant')
      }
      await bed.pass(500)
      expect([a.isConnected(b.self), b.frames.length]).toEqual([true, 0])
    })

    test('send() returns false for a node that is not connected', async ({ scene }) => {
      const { pair, until, bed } = scene
      const [a, b] = await pair()
      expect(a.send('nobody', 'replication', numbered(1, 4))).toBe(false)
      a.forget(bed.addressOf(1))
      a.disconnect(b.self)
      expect(a.send(b.self, 'replication', numbered(1, 4))).toBe(false)
      await until('the peer knows', () => !b.isConnected(a.self))
      expect(b.send(a.self, 'replication', numbered(1, 4))).toBe(false)
      await bed.pass(500)
      expect([a.frames.length, b.frames.length]).toEqual([0, 0])
    })

    test('disconnect() notifies both sides once with the reason, and the dialler reconnects', async ({
      scene,
    }) => {
      const { pair, until, bothConnected } = scene
      const [a, b] = await pair()
      a.disconnect(b.self)
      a.disconnect(b.self)
      await until('both know', () => a.told.length > 1 && b.told.length > 1)
      expect(a.told[1]).toBe(`disconnected ${b.self}: closed`)
      expect(b.told[1]).toMatch(new RegExp(`^disconnected ${a.self}: (?:closed|reset)$`))
      await bothConnected(a, b)
      expect([connections(a, b), connections(b, a)]).toEqual([2, 2])
      b.disconnect(a.self)
      await until('it is back', () => connections(a, b) === 3 && connections(b, a) === 3)
    })

    test('forget() stops redialling but keeps the existing connection', async ({ scene }) => {
      const { pair, until, bed } = scene
      const [a, b] = await pair()
      a.forget(bed.addressOf(1))
      await bed.pass(500)
      expect(a.isConnected(b.self)).toBe(true)
      b.disconnect(a.self)
      await until('both know', () => !a.isConnected(b.self) && !b.isConnected(a.self))
      await bed.pass(3000)
      expect(connections(a, b)).toBe(1)
      a.forget('never dialled')
    })

    test('reports each dial that fails, waits longer after each, and connects once a node listens', async ({
      scene,
    }) => {
      const { nodes, until, start, bothConnected, bed } = scene
      const [a, b] = await nodes(2, { started: 1 })
      const failed = `dial of ${bed.addressOf(1)} failed: refused`
      a.connect(bed.addressOf(1))
      expect(a.isSought(bed.addressOf(1))).toBe(true)
      await until('it was refused', () => a.count(failed) >= 3)
      const before = a.count(failed)
      await bed.pass(3000)
      expect(a.told.every(line => line === failed)).toBe(true)
      expect(a.count(failed) - before).toBeLessThan(12)
      await start(b)
      await bothConnected(a, b)
      expect(connections(a, b)).toBe(1)
    })

    test('forget() stops dialling an address that was never reached', async ({ scene }) => {
      const { nodes, until, bed } = scene
      const [a] = await nodes(2, { started: 1 })
      a.connect(bed.addressOf(1))
      await until('it was refused', () => a.told.length >= 1)
      a.forget(bed.addressOf(1))
      await bed.pass(100)
      const before = a.told.length
      await bed.pass(3000)
      expect(a.told.length).toBe(before)
    })

    test('an address is pending only until its first dial completes, whichever side dials', async ({
      scene,
    }) => {
      const { nodes, until, start, bothConnected, bed } = scene
      const [a, b, c] = await nodes(3, { started: 2 })
      const addresses = [0, 1, 2].map(node => bed.addressOf(node)) as [string, string, string]
      expect(addresses.map(address => a.isSought(address))).toEqual([false, false, false])
      for (const address of addresses) a.connect(address)
      b.connect(addresses[0])
      expect(addresses.map(address => a.isSought(address))).toEqual([true, true, true])
      await bothConnected(a, b)
      await until('all have shown who is there', () => addresses.every(address => !a.isSought(address)))
      await start(c)
      await bothConnected(a, c)
      a.disconnect(c.self)
      await bed.pass(500)
      expect(a.isSought(addresses[2])).toBe(false)
      a.forget(addresses[2])
      expect(a.isSought(addresses[2])).toBe(false)
    })

    test('does not connect to itself', async ({ scene }) => {
      const { nodes, until, bed } = scene
      const [a] = await nodes(1)
      a.connect(bed.addressOf(0))
      await until('it was rejected', () => a.told.length >= 1)
      expect(new Set(a.told)).toEqual(new Set([`dial of ${bed.addressOf(0)} failed: rejected`]))
    })

    test('stop() ends events, disconnects peers and rejects new connections', async ({ scene }) => {
      const { pair, until, settled, bed } = scene
      const [a, b] = await pair()
      a.connect(bed.addressOf(1))
      const [stopped, again] = [b.stop(), b.stop()]
      await settled(stopped)
      await settled(again)
      await until('the peer knows', () => !a.isConnected(b.self))
      expect(a.told[1]).toMatch(new RegExp(`^disconnected ${b.self}: (?:closed|reset)$`))
      const failed = `dial of ${bed.addressOf(1)} failed: refused`
      await until('dials are refused', () => a.count(failed) >= 1)
      b.connect(bed.addressOf(0))
      expect(b.send(a.self, 'bulk', numbered(1, 4))).toBe(false)
      await bed.pass(1000)
      expect(connections(a, b)).toBe(1)
    })

    if (supports.kill) {
      test('peers of a killed process see a reset and then refused connections', async ({ scene }) => {
        const { nodes, until, bothConnected, bed, kill } = scene
        const [a, b, c] = await nodes(3)
        for (const log of [a, c]) {
          log.connect(bed.addressOf(1))
          await bothConnected(log, b)
        }
        kill(1, b)
        for (const log of [a, c]) {
          await until('it knows', () => log.told.length >= 3)
          expect(log.told[1]).toBe(`disconnected ${b.self}: reset`)
          expect(log.told[2]).toBe(`dial of ${bed.addressOf(1)} failed: refused`)
        }
      })
    }

    if (supports.strangers) {
      test('nodes with different secrets reject each other', async ({ scene }) => {
        const { nodes, until, bed } = scene
        const [a, b] = await nodes(2, { stranger: 1 })
        a.connect(bed.addressOf(1))
        b.connect(bed.addressOf(0))
        await until('both were rejected', () => a.told.length >= 1 && b.told.length >= 1)
        expect(a.told[0]).toBe(`dial of ${bed.addressOf(1)} failed: rejected`)
        expect(b.told[0]).toBe(`dial of ${bed.addressOf(0)} failed: rejected`)
        await bed.pass(2000)
        expect([connections(a, b), connections(b, a)]).toEqual([0, 0])
      })
    }

    if (supports.frameLimits) {
      test.for(PLANES)('closes the connection on an oversized %s frame', async (plane, { scene }) => {
        const { pair, until, pump, bed } = scene
        const [a, b] = await pair({ small: { node: 1, frameBytesMax: 100 } })
        a.forget(bed.addressOf(1))
        await pump([{ from: a, to: b, plane, frames: [numbered(1, 100)] }])
        await until('it takes what it can', () => b.frames.length === 1)
        await pump([{ from: a, to: b, plane, frames: [numbered(1, 101)] }])
        await until('both know', () => !a.isConnected(b.self) && !b.isConnected(a.self))
        expect(b.frames).toHaveLength(1)
      })
    }
  })
}

/** Creates the nodes and wait helpers for one test. */
function sceneOf(make: (options: FixtureOptions) => Promise<NetworkFixture>) {
  let bed: NetworkFixture
  let running: NetworkLog[] = []

  async function until(what: string, predicate: () => boolean): Promise<void> {
    for (let ms = 0; ms < SOON_MS && !predicate(); ms += 5) await bed.pass(5)
    expect(predicate(), what).toBe(true)
  }

  /** Lets time pass until the promise has settled. */
  async function settled(promise: Promise<void>): Promise<void> {
    let isDone = false
    const done = (): void => {
      isDone = true
    }
    promise.then(done, done)
    await until('a promise settles', () => isDone)
    await promise
  }

  async function start(log: NetworkLog): Promise<void> {
    await settled(log.start())
    running.push(log)
  }

  /** Makes nodes, and starts the first `started` of them. */
  async function nodes<N extends number>(
    count: N,
    options: Omit<FixtureOptions, 'count'> & { readonly started?: number } = {},
  ): Promise<Tuple<N>> {
    bed = await make({ count, ...options })
    const logs = bed.nodes.map(network => new NetworkLog(network))
    for (const log of logs.slice(0, options.started ?? count)) await start(log)
    return logs as Tuple<N>
  }

  async function bothConnected(a: NetworkLog, b: NetworkLog): Promise<void> {
    await until('both are connected', () => a.isConnected(b.self) && b.isConnected(a.self))
  }

  /** Two nodes; the first has dialled the second. */
  async function pair(options: Omit<FixtureOptions, 'count'> = {}): Promise<[NetworkLog, NetworkLog]> {
    const [a, b] = await nodes(2, options)
    a.connect(bed.addressOf(1))
    await bothConnected(a, b)
    return [a, b]
  }

  /** Sends every frame of every flow, respecting backpressure. */
  async function pump(flows: readonly Flow[]): Promise<void> {
    const rest = flows.map(flow => ({ flow, at: 0, refusedAt: -1 }))
    const goOn = (each: (typeof rest)[number]): boolean => {
      const { from, to, plane, frames } = each.flow
      // A closed connection never drains, so report the cause instead of a timeout.
      if (each.at < frames.length && !from.isConnected(to.self))
        expect.fail(
          `The connection closed while frames were being sent: ${[...from.told, ...to.told].join(', ')}`,
        )
      if (each.refusedAt === from.drainedCount(to.self, plane)) return false
      while (each.at < frames.length && from.send(to.self, plane, frames[each.at] as Uint8Array)) each.at++
      each.refusedAt = each.at < frames.length ? from.drainedCount(to.self, plane) : -1
      return each.at === frames.length
    }
    await until('all is sent', () => rest.map(goOn).every(done => done))
  }

  function kill(node: number, log: NetworkLog): void {
    bed.kill?.(node)
    running = running.filter(each => each !== log)
  }

  async function dispose(): Promise<void> {
    for (const log of running.splice(0)) await settled(log.stop())
    await bed.dispose()
  }

  const later = { pass: (ms: number) => bed.pass(ms), addressOf: (node: number) => bed.addressOf(node) }
  return { bed: later, until, settled, start, nodes, bothConnected, pair, pump, kill, dispose }
}

type Tuple<N extends number> = N extends 1
  ? [NetworkLog]
  : N extends 2
    ? [NetworkLog, NetworkLog]
    : [NetworkLog, NetworkLog, NetworkLog]

function connections(one: NetworkLog, other: NetworkLog): number {
  return one.told.filter(line => line.startsWith(`connected ${other.self} `)).length
}

function numbered(number: number, length: number): Uint8Array {
  const frame = new Uint8Array(length)
  for (let at = 0; at < length; at++) frame[at] = (at * 7 + number) & 255
  if (length >= 4) new DataView(frame.buffer).setUint32(0, number)
  return frame
}

function same(a: Uint8Array | undefined, b: Uint8Array): boolean {
  return a !== undefined && Buffer.compare(a, b) === 0
}

/** Returns the first five indexes at which the received frames differ from the sent frames. */
function differences(arrived: readonly Uint8Array[], sent: readonly Uint8Array[]): number[] {
  const length = Math.max(arrived.length, sent.length)
  const at = Array.from({ length }, (_, at) => at)
  return at.filter(at => !same(arrived[at], sent[at] ?? new Uint8Array(0))).slice(0, 5)
}
