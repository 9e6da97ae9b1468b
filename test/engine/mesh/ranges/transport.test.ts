/** Replication messages cross the network channels completely or not at all. */

import { describe, expect, test } from 'vitest'
import { Transport, type TransportHost } from '../../../../src/engine/mesh/ranges/transport.ts'
import { Actors } from '../../../../src/model/task/versions.ts'
import type { Network, NetworkChannel, NetworkEvents } from '../../../../src/ports/network.ts'
import { singleChangeBatch } from '../../../../src/protocols/replication/change-batch.ts'
import type { ReplicationMessage } from '../../../../src/protocols/replication/messages.ts'
import { VersionVector } from '../../../../src/protocols/replication/version-vector.ts'

const MESH = 'ab'.repeat(16)
const STORES = { n1: '01'.repeat(16), n2: '02'.repeat(16) } as const
const ACTOR = Uint8Array.of(1, 2, 3, 4, 5, 6, 7, 8)

interface Sent {
  readonly peer: string
  readonly plane: NetworkChannel
  readonly frame: Uint8Array
}

/** A fake network that accepts only `credit` frames. */
class NarrowNetwork implements Network {
  readonly self = 'n1'
  readonly addresses = []
  readonly frameBytesMax = { liveness: 100, replication: 300, bulk: 300, calls: 300 }
  readonly sent: Sent[] = []
  readonly cut: string[] = []
  credit = Number.POSITIVE_INFINITY

  async start(_: NetworkEvents): Promise<void> {}
  connect(): void {}
  forget(): void {}
  isFirstContactPending(): boolean {
    return false
  }
  async stop(): Promise<void> {}
  disconnect(peer: string): void {
    this.cut.push(peer)
  }

  send(peer: string, plane: NetworkChannel, frame: Uint8Array): boolean {
    if (this.credit <= 0) return false
    this.credit--
    this.sent.push({ peer, plane, frame })
    return true
  }
}

function bed(network = new NarrowNetwork()) {
  const actors = new Actors([ACTOR, ...Array.from({ length: 20 }, (_, i) => new Uint8Array(8).fill(100 + i))])
  const received: ReplicationMessage[] = []
  const bulkSenders: string[] = []
  const host: TransportHost = {
    meshId: () => MESH,
    nodeOf: store => Object.entries(STORES).find(([, id]) => id === store)?.[0],
    markAlive: node => STORES[node as keyof typeof STORES],
    received: (_, message) => received.push(message),
    bulkFrameArrived: store => bulkSenders.push(store),
  }
  const transport = new Transport(network, actors, host)
  return { network, transport, received, bulkSenders }
}

const HAVE: ReplicationMessage = {
  type: 'have',
  range: 3,
  vector: VersionVector.from([{ actor: 0, n: 7 }]),
  durable: true,
}

function append(bytes: number): ReplicationMessage {
  return {
    type: 'append',
    range: 1,
    batches: [singleChangeBatch({ actor: 0, n: 1 }, [], new Uint8Array(bytes).fill(9))],
  }
}

describe('the replication transport', () => {
  test('batches the messages of a turn into one frame per channel', () => {
    const here = bed()
    const there = bed()
    here.transport.connected('n2')
    there.transport.connected('n1')
    for (let i = 0; i < 5; i++) here.transport.send(STORES.n2, HAVE)
    here.transport.send(STORES.n2, append(10))
    expect(here.network.sent).toEqual([])
    here.transport.flush()
    expect(here.network.sent.map(({ plane }) => plane)).toEqual(['replication', 'bulk'])
    for (const { plane, frame } of here.network.sent)
      there.transport.frame('n1', plane as 'replication' | 'bulk', frame)
    expect(there.received).toHaveLength(6)
    expect(there.received[0]).toMatchObject(HAVE as unknown as Record<string, unknown>)
  })

  test('sends deltas only to a peer that has joined, and that announced them on this connection', () => {
    const [here, there] = [bed(), bed()]
    const vector = VersionVector.from(Array.from({ length: 20 }, (_, actor) => ({ actor, n: 1 })))
    const sendsDeltas = () => {
      for (let i = 0; i < 2; i++) {
        here.transport.send(STORES.n2, { ...HAVE, vector })
        here.transport.flush()
      }
      return here.network.sent.at(-1).frame.length < 100
    }
    there.transport.connected('n1')
    there.transport.send(STORES.n1, HAVE)
    there.transport.flush()
    const receiveFrame = () => here.transport.frame('n2', 'replication', there.network.sent[0].frame)
    here.transport.connected('n2')
    here.transport.versionAccepted('n2')
    expect(sendsDeltas()).toBe(false)
    receiveFrame()
    expect(sendsDeltas()).toBe(true)
    here.transport.disconnected('n2')
    here.transport.connected('n2')
    receiveFrame()
    expect(sendsDeltas()).toBe(false)
  })

  test('keeps the parts of a long message in order until there is credit', () => {
    const here = bed()
    const there = bed()
    here.transport.connected('n2')
    there.transport.connected('n1')
    here.network.credit = 2
    here.transport.send(STORES.n2, append(2000))
    here.transport.flush()
    expect(here.network.sent).toHaveLength(2)
    here.network.credit = Number.POSITIVE_INFINITY
    here.transport.drained('n2', 'bulk')
    for (const { frame } of here.network.sent) there.transport.frame('n1', 'bulk', frame)
    expect(there.received).toHaveLength(1)
    expect(there.received[0]).toMatchObject({ type: 'append', range: 1 })
    expect(there.bulkSenders).toEqual(here.network.sent.map(() => STORES.n1))
  })

  test('drops buffered frames when the connection closes', () => {
    const { network, transport } = bed()
    transport.send(STORES.n2, HAVE)
    transport.flush()
    expect(network.sent).toEqual([])
    transport.connected('n2')
    network.credit = 1
    transport.send(STORES.n2, append(2000))
    transport.flush()
    transport.disconnected('n2')
    transport.connected('n2')
    network.credit = Number.POSITIVE_INFINITY
    transport.drained('n2', 'bulk')
    expect(network.sent).toHaveLength(1)
  })

  test('bounds the buffer for a peer without credit', () => {
    const { network, transport } = bed()
    transport.connected('n2')
    network.credit = 0
    for (let i = 0; i < 40; i++) {
      transport.send(STORES.n2, append(900_000))
      transport.flush()
    }
    expect(transport.dropped).toBeGreaterThan(15)
    expect(transport.dropped).toBeLessThan(40)
  })

  test('changes the connection number whenever a message may have been lost', () => {
    const { network, transport } = bed()
    expect(transport.connectionTo(STORES.n2)).toBeUndefined()
    transport.connected('n2')
    const first = transport.connectionTo(STORES.n2)
    transport.disconnected('n2')
    transport.connected('n2')
    const second = transport.connectionTo(STORES.n2)
    expect(second).not.toBe(first)
    network.credit = 0
    while (transport.dropped === 0) {
      expect(transport.connectionTo(STORES.n2)).toBe(second)
      transport.send(STORES.n2, append(900_000))
      transport.flush()
    }
    expect([first, second, undefined]).not.toContain(transport.connectionTo(STORES.n2))
  })

  test.each([
    ['before', 'copy-offer'],
    ['after', 'urgent-copy-offer'],
  ])('sends an urgent offer %s the version check as %s', (moment, type) => {
    const [here, there] = [bed(), bed()]
    here.transport.connected('n2')
    if (moment === 'after') here.transport.versionAccepted('n2')
    there.transport.connected('n1')
    here.transport.send(STORES.n2, { type: 'urgent-copy-offer', range: 2 })
    here.transport.flush()
    there.transport.frame('n1', 'replication', here.network.sent[0].frame)
    expect(there.received).toEqual([{ type, range: 2 }])
  })

  test('disconnects a member that sends a malformed frame, and ignores unknown peers', () => {
    const { network, transport, received } = bed()
    transport.connected('n2')
    transport.frame('n2', 'replication', Uint8Array.of(1, 2, 3))
    expect(network.cut).toEqual(['n2'])
    transport.frame('n9', 'replication', Uint8Array.of(1, 2, 3))
    expect(network.cut).toEqual(['n2'])
    expect(received).toEqual([])
  })

  test('carries version vectors', () => {
    const here = bed()
    const there = bed()
    here.transport.connected('n2')
    there.transport.connected('n1')
    const vector = VersionVector.from([{ actor: 0, n: 12 }])
    here.transport.send(STORES.n2, { type: 'activate', range: 2, number: 5, vector })
    here.transport.flush()
    there.transport.frame('n1', 'replication', (here.network.sent[0] as Sent).frame)
    const [message] = there.received
    expect(message?.type === 'activate' && message.vector.equals(vector)).toBe(true)
  })
})
