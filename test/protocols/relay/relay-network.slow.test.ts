import fc from 'fast-check'
import { expect, test } from 'vitest'
import { LAN } from '../../../sim/network/link.ts'
import { SimulatedNetwork } from '../../../sim/network.ts'
import { SimulatedProcess } from '../../../sim/process.ts'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import { Trace } from '../../../sim/trace.ts'
import { CorruptBytes } from '../../../src/lib/bytes.ts'
import { TOPIC_BYTES_MAX } from '../../../src/ports/network.ts'
import { decodeMessage } from '../../../src/protocols/membership/messages.ts'
import { WINDOW_BYTES } from '../../../src/protocols/relay/circuit.ts'
import { decodeRelayMessage, encodeRelayMessage } from '../../../src/protocols/relay/messages.ts'
import { NetworkLog } from '../../support/network-log.ts'
import { numbered, numberOf, relayMesh } from './fixture.ts'

const CHANNELS = ['liveness', 'replication', 'bulk', 'calls']
const ID = '0123456789abcdef'
const connectionEvents = ({ log }, peer) => log.told.filter(line => line.includes(`connected ${peer}`))

async function triangle(options = {}) {
  const mesh = await relayMesh(3, options)
  await mesh.clock.advanceBy(3000)
  return mesh
}

test('two nodes without a link exchange frames of every size on every channel', async () => {
  const { clock, nodes } = await triangle()
  const [a, b] = nodes
  expect(a.network.indirectLinks).toEqual([{ node: 'n1', via: 'n2' }])
  expect(b.network.indirectLinks).toEqual([{ node: 'n0', via: 'n2' }])
  for (const channel of CHANNELS) {
    const frames = [Buffer.from([0x52]), numbered(1, a.network.frameBytesMax[channel]), numbered(2)]
    for (const frame of frames) expect(a.log.send('n1', channel, frame)).toBe(true)
    await clock.advanceBy(100)
    const received = b.log.framesFrom('n0', channel)
    expect(received.map((frame, i) => frames[i].equals(frame))).toEqual([true, true, true])
  }
  expect(nodes[2].log.frames).toEqual([])
})

test('a fully connected mesh sends nothing and has no relay timer', async () => {
  const { hosts, nodes } = await triangle({ blocked: [] })
  for (const { traffic } of hosts)
    for (const channel of CHANNELS) expect(traffic.channels[channel].sentFrames).toBe(0)
  for (const { process } of nodes) expect(process.clock.pending).toBe(0)
})

test('a receiver that does not read blocks the sender after one window', async () => {
  const { clock, nodes } = await triangle()
  const [a, b] = nodes
  b.process.stop(true)
  let count = 0
  for (let round = 0; round < 5; round++) {
    while (a.log.send('n1', 'bulk', numbered(count, 65_536))) count++
    await clock.advanceBy(100)
  }
  expect(count * 65_536).toBe(WINDOW_BYTES)
  expect(a.log.send('n1', 'calls', numbered(0))).toBe(true)
  b.process.stop(false)
  await clock.advanceBy(100)
  expect(a.log.drainedCount('n1', 'bulk')).toBe(1)
  expect(b.log.framesFrom('n0', 'bulk').map(numberOf)).toEqual([...Array(count).keys()])
})

test('a relay whose queue for a node is full closes the circuit, which then opens again', async () => {
  const { clock, nodes } = await triangle({ limits: { queueBytesMax: 300_000 } })
  const [a, b, relay] = nodes
  b.process.stop(true)
  while (relay.log.send('n1', 'calls', numbered(0, 65_536)));
  for (const number of [0, 1]) a.log.send('n1', 'bulk', numbered(number, 200_000))
  await clock.advanceBy(100)
  expect(a.log.isConnected('n1')).toBe(false)
  b.process.stop(false)
  await clock.advanceBy(1000)
  expect(b.log.framesFrom('n0', 'bulk').map(numberOf)).toEqual([0])
  for (const events of [connectionEvents(a, 'n1'), connectionEvents(b, 'n0')]) expect(events).toHaveLength(3)
})

test('a relay declines circuits beyond its limit, and the nodes report the missing link', async () => {
  const blocked = [
    [0, 1],
    [0, 2],
    [1, 2],
  ]
  const { clock, nodes } = await relayMesh(4, { blocked, limits: { circuitsMax: 2 } })
  await clock.advanceBy(15_000)
  const relays = nodes.flatMap(({ network }) => network.indirectLinks.map(({ via }) => via))
  expect(relays.sort()).toEqual(['n3', 'n3', 'n3', 'n3', undefined, undefined])
})

test('the search finds the only relay among many neighbours', async () => {
  const blocked = Array.from({ length: 10 }, (_, i) => [i < 5 ? 0 : 1, i + 2])
  const { clock, nodes } = await relayMesh(13, { blocked: [[0, 1], ...blocked] })
  await clock.advanceBy(4000)
  expect(nodes[0].network.indirectLinks).toContainEqual({ node: 'n1', via: 'n12' })
})

test.each([
  ['the relay is not admitted', 2, []],
  ['the relay does not know the caller', 2, [1, 2]],
  ['the relay does not know the target', 2, [0, 2]],
  ['the target does not know the relay', 1, [0, 1]],
  ['the target does not know the caller', 1, [1, 2]],
])('no circuit opens if %s', async (_, number, members) => {
  const { clock, nodes } = await relayMesh(3)
  nodes[number].setMembers(members)
  await clock.advanceBy(3000)
  nodes[0].direct.send('n2', 'calls', encodeRelayMessage({ type: 'open', id: ID, from: 'n0', to: 'n1' }))
  await clock.advanceBy(5000)
  expect([...connectionEvents(nodes[0], 'n1'), ...connectionEvents(nodes[1], 'n0')]).toEqual([])
})

test('a relay closes the circuits of a removed member', async () => {
  const { clock, nodes } = await triangle()
  nodes[2].setMembers([1, 2])
  await clock.advanceBy(5000)
  expect([nodes[0].log.isConnected('n1'), nodes[1].log.isConnected('n0')]).toEqual([false, false])
})

test.each(['crashes', 'is declared away'])('a circuit uses another relay when its relay %s', async what => {
  const { clock, nodes } = await relayMesh(4)
  await clock.advanceBy(3000)
  const relay = Number(nodes[0].network.indirectLinks[0].via.slice(1))
  if (what === 'crashes') nodes[relay].process.die()
  else {
    nodes[relay].process.stop(true)
    for (const node of nodes.slice(0, 2)) node.setMembers([0, 1, 2, 3], [relay])
  }
  await clock.advanceBy(1000)
  expect(nodes[0].network.indirectLinks).toEqual([{ node: 'n1', via: `n${5 - relay}` }])
})

test('a returning direct link takes over without a disconnection, and keeps the order', async () => {
  const conditions = (from, to) => ({ ...LAN, latencyMs: [from.name, to.name].includes('n2') ? 60 : 1 })
  const { clock, nodes, hosts, unblock } = await triangle({ conditions })
  const [a, b] = nodes
  unblock[0]()
  const counts = [0, 0]
  for (let step = 0; step < 1200; step++) {
    if (a.log.send('n1', 'calls', numbered(counts[0]))) counts[0]++
    if (b.log.send('n0', 'calls', numbered(counts[1]))) counts[1]++
    await clock.advanceBy(10)
  }
  expect(b.log.framesFrom('n0').map(numberOf)).toEqual([...Array(counts[0]).keys()])
  expect(a.log.framesFrom('n1').map(numberOf)).toEqual([...Array(counts[1]).keys()])
  expect([connectionEvents(a, 'n1').length, connectionEvents(b, 'n0').length]).toEqual([1, 1])
  expect(a.log.drainedCount('n1', 'calls')).toBe(1)
  expect(a.network.indirectLinks).toEqual([])
  const relayedFrames = hosts[2].traffic.channels.calls.sentFrames
  a.log.send('n1', 'calls', numbered(0))
  await clock.advanceBy(1000)
  expect(hosts[2].traffic.channels.calls.sentFrames).toBe(relayedFrames)
})

test('another process with the ID of a relayed node does not displace it', async () => {
  const { clock, links, hosts, nodes } = await triangle()
  const [a, b] = nodes
  const process = new SimulatedProcess(clock, new Trace(clock, {}))
  const clone = new NetworkLog(new SimulatedNetwork(links.host('clone'), process, { self: 'n1' }))
  clone.onConnected = () => {
    for (const channel of CHANNELS) clone.send('n0', channel, numbered(7))
  }
  void clone.start().then(() => clone.connect(hosts[0].address))
  await clock.advanceBy(15_000)
  b.log.send('n0', 'calls', numbered(1))
  await clock.advanceBy(100)
  expect(clone.told.length).toBeGreaterThan(2)
  expect(a.log.framesFrom('n1').map(numberOf)).toEqual([1])
  expect(connectionEvents(a, 'n1')).toHaveLength(1)
})

test('topics reach a subscriber behind a relay that does not subscribe', async () => {
  const { clock, nodes, unblock } = await relayMesh(3)
  const [a, b] = nodes.map(({ network }) => network.topics)
  const seen = []
  a.listen({ subscribersChanged: (...change) => seen.push(change.join(' ')), message: () => {} })
  b.listen({ subscribersChanged: () => {}, message: (topic, bytes) => seen.push(`${topic} ${bytes.length}`) })
  b.subscribe('runs/größe')
  await clock.advanceBy(3000)
  a.publish('runs/größe', Buffer.alloc(TOPIC_BYTES_MAX))
  a.publish('other', Buffer.alloc(1))
  unblock[0]()
  await clock.advanceBy(12_000)
  a.publish('runs/größe', Buffer.alloc(2))
  await clock.advanceBy(100)
  b.unsubscribe('runs/größe')
  await clock.advanceBy(100)
  expect(seen).toEqual(['true', '65536', '2', 'false'].map(each => `runs/größe ${each}`))
})

// Each frame holds the number of the sender's connection and its position in that connection.
test.each(Array.from({ length: 10 }, (_, i) => i + 1))(
  'under random faults, each connection delivers a prefix of one connection of the sender (seed %d)',
  async seed => {
    const random = new SeededRandom(`relay faults ${seed}`)
    const below = count => Math.floor(random.float() * count)
    const latencies = Array.from({ length: 16 }, () => [1, 20, 150][below(3)])
    const conditions = (from, to) => ({ ...LAN, latencyMs: latencies[4 * from.name[1] + +to.name[1]] })
    const { clock, nodes, block, unblock, startNode } = await relayMesh(4, { seed, conditions })
    let connectionCount = 0
    const ends = [0, 1].map(number => ({
      number,
      peer: `n${1 - number}`,
      connection: 0,
      sent: {},
      expected: {},
    }))
    const receivedConnections = new Set()
    const watch = end => {
      const { log } = nodes[end.number]
      log.onConnected = peer => {
        if (peer === end.peer)
          Object.assign(end, { connection: ++connectionCount, from: 0, sent: {}, expected: {} })
      }
      log.onFrame = ({ plane, frame }) => {
        const [connection, position] = [numberOf(frame) >> 16, numberOf(frame) & 0xffff]
        if (end.from === 0) expect(receivedConnections.has(connection)).toBe(false)
        end.from ||= connection
        receivedConnections.add(connection)
        if (connection !== end.from || position !== (end.expected[plane] ?? 0))
          expect.fail(`frame ${position} of connection ${connection} is out of order`)
        end.expected[plane] = position + 1
      }
    }
    const send = end => {
      const channel = CHANNELS[1 + below(3)]
      const position = end.sent[channel] ?? 0
      const frame = numbered((end.connection << 16) + position, below(20) === 0 ? 65_536 : 5)
      if (nodes[end.number].log.send(end.peer, channel, frame)) end.sent[channel] = position + 1
    }
    ends.forEach(watch)
    let wasRelayed = []
    let [endBlock] = unblock
    const faults = [
      () => {
        // The relay takes over sooner than after a timeout.
        endBlock?.()
        endBlock = block(0, 1)
        for (const { number, peer } of ends) nodes[number].direct.disconnect(peer)
      },
      () => endBlock?.(),
      () => endBlock?.(),
      number => nodes[number].direct.disconnect(`n${below(4)}`),
      number => nodes[number % 2].log.disconnect(`n${1 - (number % 2)}`),
      number => {
        nodes[number].process.die()
        nodes[number] = startNode(number)
        if (number < 2) watch(ends[number])
      },
    ]
    for (let step = 0; step < 1500; step++) {
      // A move takes only a few steps, so faults would rarely hit one by chance.
      const isMoving = ends.some(
        ({ number, peer }) => nodes[number].direct.socketTo(peer) && wasRelayed[number],
      )
      wasRelayed = ends.map(({ number, peer }) => nodes[number].network.isRelayed(peer))
      if (below(isMoving ? 2 : 40) === 0) faults[below(faults.length)](below(4))
      ends.forEach(send)
      await clock.advanceBy(50)
    }
    await clock.advanceBy(40_000)
    for (let i = 0; i < 20; i++) ends.forEach(send)
    await clock.advanceBy(2000)
    for (const { number, peer, sent } of ends) {
      expect(nodes[number].log.isConnected(peer)).toBe(true)
      expect(ends[1 - number].expected).toEqual(sent)
    }
  },
)

test('membership rejects a probe as corrupt, so earlier versions ignore it', () => {
  const probe = encodeRelayMessage({ type: 'probe', from: 'n0', to: 'n1' })
  expect(() => decodeMessage(probe)).toThrow(CorruptBytes)
})

test('the decoder accepts damaged bytes or throws CorruptBytes', () => {
  const valid = [
    { type: 'probe', from: 'n0', to: 'n1' },
    { type: 'open', id: ID, from: 'n0', to: 'n1' },
    { type: 'data', id: ID, lane: 'topics', isLast: true, bytes: new Uint8Array(3) },
    { type: 'credit', id: ID, lane: 'bulk', byteCount: 300_000 },
    ...['accept', 'close', 'move', 'resume'].map(type => ({ type, id: ID })),
  ]
  for (const message of valid) expect(decodeRelayMessage(encodeRelayMessage(message))).toEqual(message)
  fc.assert(
    fc.property(
      fc.constantFrom(...valid),
      fc.nat(30),
      fc.uint8Array({ maxLength: 12 }),
      (message, at, tail) => {
        try {
          decodeRelayMessage(Buffer.concat([encodeRelayMessage(message).subarray(0, at), tail]))
        } catch (error) {
          expect(error).toBeInstanceOf(CorruptBytes)
        }
      },
    ),
    { numRuns: 2000 },
  )
})
