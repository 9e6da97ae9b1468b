import { afterEach, expect, test, vi } from 'vitest'
import { planMesh } from '../../../sim/mesh/planner.ts'
import { runPlan } from '../../../sim/mesh/run.ts'
import { LAN } from '../../../sim/network/link.ts'
import { SimulatedSwitch } from '../../../sim/network/switch.ts'
import { SimulatedNetwork } from '../../../sim/network.ts'
import { SimulatedProcess } from '../../../sim/process.ts'
import { RandomStreams } from '../../../sim/random-streams.ts'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import { SimulatedStore } from '../../../sim/simulated-store.ts'
import { Trace } from '../../../sim/trace.ts'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import type { Random } from '../../../src/ports/random.ts'

afterEach(() => vi.restoreAllMocks())

/** Every trace note, with its exact time, of a mesh that loses packets and a node. */
async function timeline(): Promise<{ notes: unknown[]; hash: string }> {
  const options = { seed: 1, minutes: 0.1 }
  const strikes = [
    { fault: 'loss', atMs: 500, lastsMs: 4000, nodes: [0, 1, 2], amount: 0.1 },
    { fault: 'crash', atMs: 3000, lastsMs: 1000, nodes: [1] },
  ]
  const plan = { ...planMesh({ ...options, mix: 'strict-calm', nodes: 3 }), conditions: LAN, strikes }
  const note = vi.spyOn(Trace.prototype, 'note')
  const { hash } = await runPlan(plan, { ...options, recorded: true })
  return { notes: (note.mock.contexts.at(-1) as Trace).notes, hash }
}

test('larger messages and larger disk writes leave the timeline of a mesh unchanged', async () => {
  const before = await timeline()
  // The padding is large enough to cause additional flow-control packets.
  const padding = new Uint8Array(8000)
  const { send, received } = SimulatedNetwork.prototype
  const { write } = SimulatedStore.prototype
  vi.spyOn(SimulatedNetwork.prototype, 'send').mockImplementation(function (
    this: SimulatedNetwork,
    peer,
    plane,
    frame,
  ) {
    return send.call(this, peer, plane, plane === 'replication' ? Buffer.concat([padding, frame]) : frame)
  })
  vi.spyOn(SimulatedNetwork.prototype, 'received').mockImplementation(function (
    this: SimulatedNetwork,
    end,
    plane,
    frame,
  ) {
    received.call(this, end, plane, plane === 'replication' ? frame.slice(padding.length) : frame)
  })
  vi.spyOn(SimulatedStore.prototype, 'write').mockImplementation(function (
    this: SimulatedStore,
    ops,
    options,
  ) {
    return write.call(this, [...ops, { type: 'del', key: new Uint8Array(100) }], options)
  })
  const packet = vi.spyOn(SimulatedSwitch.prototype, 'packet')
  const after = await timeline()
  expect(packet.mock.calls.map(([kind]) => kind)).toContain('credit')
  expect(before.notes.length).toBeGreaterThan(50)
  expect(after).toEqual(before)
})

/** The arrival times of periodic probes over a lossy link. */
async function probeArrivals(random: Random, extra?: (sender: SimulatedNetwork) => void): Promise<number[]> {
  const clock = new VirtualClock()
  const links = new SimulatedSwitch({ clock, random })
  const arrivals: number[] = []
  const ignore = (): void => {}
  const [sender] = ['a', 'b', 'c'].map(self => {
    const process = new SimulatedProcess(clock, new Trace(clock, {}), random)
    const network = new SimulatedNetwork(links.host(self), process, { self })
    void network.start({
      ...{ connected: ignore, disconnected: ignore, drained: ignore, dialFailed: ignore },
      frame: (_peer, plane) => {
        if (self === 'b' && plane === 'liveness') arrivals.push(clock.monotonic())
      },
    })
    return network
  }) as [SimulatedNetwork]
  await clock.advanceBy(1)
  for (const { address } of links.hosts.slice(1)) sender.connect(address)
  await clock.advanceBy(100)
  extra?.(sender)
  links.disturb(links.hosts, links.hosts, { loss: 0.3 })
  const probe = (): void => {
    sender.send('b', 'liveness', Uint8Array.of(1))
    sender.process.clock.setTimer(100, probe)
  }
  sender.process.clock.setTimer(100, probe)
  await clock.advanceBy(3000)
  return arrivals
}

test.each<[string, (sender: SimulatedNetwork) => void]>([
  ['message on another channel', sender => sender.send('b', 'calls', Uint8Array.of(1))],
  ['message to another node', sender => sender.send('c', 'liveness', Uint8Array.of(1))],
  ['timeout', sender => sender.process.clock.setTimer(5000, () => {})],
])('an extra %s changes neither the loss nor the latency of probes', async (_, extra) => {
  expect(await probeArrivals(new RandomStreams(1), extra)).toEqual(await probeArrivals(new RandomStreams(1)))
  expect(await probeArrivals(new SeededRandom(1), extra)).not.toEqual(
    await probeArrivals(new SeededRandom(1)),
  )
})
