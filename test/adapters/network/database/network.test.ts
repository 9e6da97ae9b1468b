/** Covers cases that the conformance suite does not reach with real databases. */

import { setTimeout as sleep } from 'node:timers/promises'
import { expect, test } from 'vitest'
import {
  CHANNELS,
  encodeMessage,
  type Message,
  type MessageTable,
} from '../../../../src/adapters/network/database/messages.ts'
import { DatabaseNetwork } from '../../../../src/adapters/network/database/network.ts'
import { SystemRandom } from '../../../../src/adapters/system/system-random.ts'
import type { NetworkEvents } from '../../../../src/ports/network.ts'

/** In-memory mailboxes that deliver messages after a delay. */
class Tables {
  readonly #boxes = new Map<string, { address: string; messages: Message[]; wake: () => void }>()

  table(name: string): MessageTable {
    const box = { address: '', messages: [] as Message[], wake: (): void => undefined }
    return {
      box: name,
      open: async address => {
        box.address = address
        this.#boxes.set(name, box)
      },
      boxes: async () =>
        new Map([...this.#boxes].map(([each, { address }]) => [address, { name: each, isSilent: false }])),
      watch: () => () => undefined,
      send: async messages => {
        await sleep(20)
        for (const { to, bytes } of messages) {
          const there = this.#boxes.get(to)
          there?.messages.push({ from: name, bytes })
          there?.wake()
        }
      },
      receive: async () => {
        if (box.messages.length === 0)
          await Promise.race([sleep(50), new Promise<void>(resolve => (box.wake = resolve))])
        return box.messages.splice(0)
      },
      clear: async () => undefined,
      close: async () => void this.#boxes.delete(name),
    }
  }
}

test('stop() flushes the last message even while an earlier send is in flight', async () => {
  const tables = new Tables()
  const heard: string[] = []
  const events = (frame: NetworkEvents['frame'], connected = (): void => undefined): NetworkEvents => ({
    ...{ connected, disconnected: () => undefined, dialFailed: () => undefined, drained: () => undefined },
    frame,
  })
  const [here, there] = ['a', 'b'].map(
    name =>
      new DatabaseNetwork(
        { table: tables.table(name), random: new SystemRandom() },
        { self: name, address: `database:${name}` },
      ),
  ) as [DatabaseNetwork, DatabaseNetwork]
  const { promise, resolve } = Promise.withResolvers<void>()
  await there.start(events((_, __, frame) => heard.push(Buffer.from(frame).toString())))
  await here.start(events(() => undefined, resolve))
  here.connect('database:b')
  await promise
  here.send('b', 'liveness', Buffer.from('I am here'))
  await sleep(5)
  here.send('b', 'liveness', Buffer.from('and I stop'))
  await here.stop()
  await sleep(50)
  expect(heard).toEqual(['I am here', 'and I stop'])
  await there.stop()
})

test('a frame handler that throws resets its connection, and other peers lose no frames', async () => {
  const frames = [{ channel: CHANNELS.indexOf('liveness'), frame: Uint8Array.of(1) }]
  const batch = ['b', 'c'].flatMap(from =>
    [
      encodeMessage({ kind: 'hello', connection: 1, node: from, address: `database:${from}` }),
      encodeMessage({ kind: 'data', connection: 1, number: 1, taken: CHANNELS.map(() => 0), frames }),
    ].map(bytes => ({ from, bytes })),
  )
  const table = new Tables().table('a')
  const handled = Promise.withResolvers<void>()
  const receive = async (): Promise<readonly Message[]> => {
    if (batch.length > 0) return batch.splice(0)
    handled.resolve()
    return table.receive()
  }
  const network = new DatabaseNetwork(
    { table: { ...table, receive }, random: new SystemRandom() },
    { self: 'a', address: 'database:a' },
  )
  const events: string[] = []
  await network.start({
    ...{ connected: () => undefined, dialFailed: () => undefined, drained: () => undefined },
    disconnected: (peer, why) => events.push(`${peer} ${why}`),
    frame: peer => {
      events.push(`${peer} frame`)
      if (peer === 'b') throw new Error('The handler failed.')
    },
  })
  await handled.promise
  await network.stop()
  expect(events).toEqual(['b frame', 'b reset', 'c frame'])
})

test("closes a connection when the peer's lease expires", async () => {
  const hello = encodeMessage({ kind: 'hello', connection: 1, node: 'b', address: 'database:b' })
  const batch = [{ from: 'b', bytes: hello }]
  const base = new Tables().table('a')
  let reportLease = (_isSilent: boolean): void => undefined
  const table: MessageTable = {
    ...base,
    receive: async () => (batch.length > 0 ? batch.splice(0) : base.receive()),
    watch: watcher => {
      reportLease = isSilent => watcher(new Map([['database:b', { name: 'b', isSilent }]]), performance.now())
      return () => undefined
    },
  }
  const network = new DatabaseNetwork(
    { table, random: new SystemRandom() },
    { self: 'a', address: 'database:a' },
  )
  const connected = Promise.withResolvers<string>()
  const disconnects: string[] = []
  await network.start({
    ...{ frame: () => undefined, dialFailed: () => undefined, drained: () => undefined },
    connected: connected.resolve,
    disconnected: (peer, why) => disconnects.push(`${peer} ${why}`),
  })
  await connected.promise
  reportLease(false)
  expect(disconnects).toEqual([])
  reportLease(true)
  await network.stop()
  expect(disconnects).toEqual(['b timeout'])
})

test('a hello is repeated until it is answered', async () => {
  const tables = new Tables()
  const [a, b] = [tables.table('a'), tables.table('b')]
  let sendCount = 0
  const send: MessageTable['send'] = async messages => (sendCount++ === 0 ? undefined : a.send(messages))
  const networks = [{ ...a, send }, b].map(
    table =>
      new DatabaseNetwork(
        { table, random: new SystemRandom() },
        { self: table.box, address: `database:${table.box}` },
      ),
  )
  const outcome = Promise.withResolvers<string>()
  const ignore = () => undefined
  const events = { disconnected: ignore, drained: ignore, frame: ignore }
  for (const network of networks)
    await network.start({
      ...events,
      connected: () => outcome.resolve('connected'),
      dialFailed: (_, why) => outcome.resolve(why),
    })
  networks[0].connect('database:b')
  expect(await outcome.promise).toBe('connected')
  await Promise.all(networks.map(network => network.stop()))
})
