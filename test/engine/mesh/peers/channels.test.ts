import { beforeEach, describe, expect, test } from 'vitest'
import { PeerChannels, type SessionKind } from '../../../../src/engine/mesh/peers/channels.ts'
import type { NetworkChannel } from '../../../../src/ports/network.ts'
import type { WorkerChannel } from '../../../../src/ports/worker-channel.ts'

const FRAME_MAX = 100
const WAITING_MAX = 2000

/** One end of a connection. Sent frames are buffered until the test delivers them. */
class Side {
  readonly frameBytesMax = { liveness: 1, replication: 1, bulk: 1, calls: FRAME_MAX }
  readonly sent: Uint8Array[] = []
  readonly opened: Array<{ node: string; kind: SessionKind; log: ChannelLog }> = []
  readonly disconnects: string[] = []
  /** The number of frames that can still be sent. */
  credit = Number.POSITIVE_INFINITY
  readonly channels: PeerChannels

  constructor() {
    const opened = (node: string, kind: SessionKind, channel: WorkerChannel): void => {
      this.opened.push({ node, kind, log: new ChannelLog(channel) })
    }
    this.channels = new PeerChannels(this, { opened }, WAITING_MAX)
  }

  send(_: string, plane: NetworkChannel, frame: Uint8Array): boolean {
    expect(plane).toBe('calls')
    expect(frame.length).toBeLessThanOrEqual(FRAME_MAX)
    if (this.credit <= 0) return false
    this.credit--
    this.sent.push(frame)
    return true
  }

  disconnect(node: string): void {
    this.disconnects.push(node)
  }
}

class ChannelLog {
  readonly channel: WorkerChannel
  readonly frames: number[][] = []
  closedCount = 0

  constructor(channel: WorkerChannel) {
    this.channel = channel
    channel.start({
      frame: bytes => this.frames.push([...bytes]),
      closed: () => this.closedCount++,
    })
  }
}

let a: Side
let b: Side

function pass(): void {
  while (a.sent.length > 0 || b.sent.length > 0) {
    for (const frame of a.sent.splice(0)) b.channels.frame('a', frame)
    for (const frame of b.sent.splice(0)) a.channels.frame('b', frame)
  }
}

function opened(side: Side, at = 0): ChannelLog {
  const session = side.opened[at]
  if (session === undefined) throw new Error('no session was opened')
  return session.log
}

function open(side: Side, node: string, kind: SessionKind = 'node'): ChannelLog {
  const channel = side.channels.open(node, kind)
  if (channel === undefined) throw new Error('no connection')
  return new ChannelLog(channel)
}

beforeEach(() => {
  a = new Side()
  b = new Side()
  a.channels.connected('b')
  b.channels.connected('a')
})

describe('a session between peers', () => {
  test('carries frames both ways in order and identifies its initiator', () => {
    const here = open(a, 'b', 'client')
    pass()
    expect(b.opened.map(({ node, kind }) => [node, kind])).toEqual([['a', 'client']])
    here.channel.send(new Uint8Array([1]))
    here.channel.send(new Uint8Array([2, 3]))
    opened(b).channel.send(new Uint8Array([4]))
    pass()
    expect(opened(b).frames).toEqual([[1], [2, 3]])
    expect(here.frames).toEqual([[4]])
  })

  test('splits and reassembles a frame that exceeds the network limit', () => {
    const here = open(a, 'b')
    const long = Uint8Array.from({ length: 1000 }, (_, i) => i % 251)
    here.channel.send(long)
    here.channel.send(new Uint8Array([9]))
    pass()
    expect(opened(b).frames).toEqual([[...long], [9]])
  })

  test('stays separate from a session that the peer opens concurrently', () => {
    const here = open(a, 'b')
    const there = open(b, 'a')
    here.channel.send(new Uint8Array([1]))
    there.channel.send(new Uint8Array([2]))
    pass()
    opened(b).channel.send(new Uint8Array([3]))
    opened(a).channel.send(new Uint8Array([4]))
    pass()
    expect([opened(b).frames, opened(a).frames, here.frames, there.frames]).toEqual([
      [[1]],
      [[2]],
      [[3]],
      [[4]],
    ])
  })

  test('waits for credit and resumes in order', () => {
    const here = open(a, 'b')
    a.credit = 1
    for (let i = 0; i < 5; i++) here.channel.send(new Uint8Array([i]))
    pass()
    expect(opened(b).frames).toEqual([[0]])
    a.credit = Number.POSITIVE_INFINITY
    a.channels.drained('b')
    pass()
    expect(opened(b).frames).toEqual([[0], [1], [2], [3], [4]])
  })

  test('closes when its send buffer overflows', () => {
    const here = open(a, 'b')
    const other = open(a, 'b')
    pass()
    a.credit = 0
    here.channel.send(new Uint8Array(800))
    here.channel.send(new Uint8Array(1000))
    here.channel.send(new Uint8Array(800))
    expect([here.closedCount, other.closedCount]).toEqual([1, 0])
    a.credit = Number.POSITIVE_INFINITY
    a.channels.drained('b')
    expect(a.sent.reduce((sum, { length }) => sum + length, 0)).toBeLessThanOrEqual(WAITING_MAX)
    pass()
    expect(opened(b).frames.map(({ length }) => length)).toEqual([800, 1000])
    expect([opened(b).closedCount, opened(b, 1).closedCount]).toEqual([1, 0])
    other.channel.send(new Uint8Array([1]))
    pass()
    expect(opened(b, 1).frames).toEqual([[1]])
  })

  test('closes once on both ends when one end closes it', () => {
    const here = open(a, 'b')
    pass()
    here.channel.close()
    here.channel.close()
    pass()
    expect([here.closedCount, opened(b).closedCount]).toEqual([1, 1])
    here.channel.send(new Uint8Array([1]))
    expect(a.sent).toEqual([])
  })

  test('closes with its connection, and a new connection gets a new session', () => {
    const here = open(a, 'b')
    pass()
    a.channels.disconnected('b')
    b.channels.disconnected('a')
    expect([here.closedCount, opened(b).closedCount]).toEqual([1, 1])
    expect(a.channels.open('b', 'node')).toBeUndefined()
    a.channels.connected('b')
    b.channels.connected('a')
    open(a, 'b').channel.send(new Uint8Array([7]))
    pass()
    expect(opened(b, 1).frames).toEqual([[7]])
  })

  test.each([
    ['an unknown kind', [9, 0, 0, 0, 0, 0]],
    ['an unknown session kind', [1, 0, 5, 0, 0, 0, 7]],
    ['a session opened in our name', [1, 1, 5, 0, 0, 0, 0]],
    ['a truncated frame', [1, 0]],
    ['a duplicate open request', [1, 0, 0, 0, 0, 0, 0]],
  ])('disconnects a peer that sends %s', (_, bytes) => {
    open(a, 'b')
    pass()
    b.channels.frame('a', new Uint8Array(bytes))
    expect(b.disconnects).toEqual(['a'])
  })

  test('disconnects a peer that opens too many sessions', () => {
    for (let i = 0; i < 17; i++) open(a, 'b')
    pass()
    expect(b.opened).toHaveLength(16)
    expect(b.disconnects).toEqual(['a'])
  })
})
