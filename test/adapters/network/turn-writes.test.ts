import { once } from 'node:events'
import { createServer, type Socket, connect as socketTo } from 'node:net'
import { expect, test } from 'vitest'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import { coalesceWrites } from '../../../src/adapters/network/libp2p-tuning.ts'

interface Sender {
  readonly socket: Socket
  sendData(pieces: unknown): { readonly sentBytes: number; readonly canSendMore: boolean }
}

/** Like libp2p's: a list of byte arrays with its total length. */
function listOf(...pieces: readonly Uint8Array[]): unknown {
  return Object.assign([...pieces], { byteLength: pieces.reduce((sum, each) => sum + each.length, 0) })
}

async function pair(): Promise<{ sender: Sender; receiver: Socket; end(): void }> {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address() as { port: number }
  const socket = socketTo(port, '127.0.0.1')
  const [[receiver]] = (await Promise.all([once(server, 'connection'), once(socket, 'connect')])) as [
    [Socket],
    unknown,
  ]
  const sender: Sender = { socket, sendData: () => expect.fail('it was not replaced') }
  coalesceWrites(sender)
  const end = (): void => {
    socket.destroy()
    receiver.destroy()
    server.close()
  }
  return { sender, receiver, end }
}

test('frames sent in the same tick are written together', async () => {
  const { sender, receiver, end } = await pair()
  sender.sendData(listOf(new Uint8Array([0, 1]), new Uint8Array([7])))
  sender.sendData(listOf(new Uint8Array([0, 2]), new Uint8Array([8, 9])))
  expect(sender.socket.writableLength).toBe(7)
  await new Promise(resolve => process.nextTick(resolve))
  expect(sender.socket.writableLength).toBe(0)
  const [bytes] = (await once(receiver, 'data')) as [Buffer]
  expect([...bytes]).toEqual([0, 1, 7, 0, 2, 8, 9])
  end()
})

test('under backpressure all data arrives in order', async () => {
  const { sender, receiver, end } = await pair()
  const random = new SeededRandom('writes')
  const sent: Uint8Array[] = []
  const got: Buffer[] = []
  let waits = 0
  receiver.pause()
  receiver.on('data', (bytes: Buffer) => got.push(bytes))
  for (let left = 400; left > 0; left--) {
    const pieces = [random.bytes(2), random.bytes(1 + Math.floor(random.float() * 100_000))]
    sent.push(...pieces)
    const { sentBytes, canSendMore } = sender.sendData(listOf(...pieces))
    expect(sentBytes).toBe(2 + (pieces[1] as Uint8Array).length)
    if (canSendMore) continue
    waits++
    const drained = once(sender.socket, 'drain')
    receiver.resume()
    await drained
    receiver.pause()
  }
  receiver.resume()
  sender.socket.end()
  await once(receiver, 'end')
  expect(waits).toBeGreaterThan(0)
  expect(Buffer.concat(got).equals(Buffer.concat(sent))).toBe(true)
  end()
})
