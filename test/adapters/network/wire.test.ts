/** The overhead of libp2p on the wire. */

import { once } from 'node:events'
import { type AddressInfo, createConnection, createServer } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, test, vi } from 'vitest'
import {
  type ByteStream,
  createLinkTransport,
  type EncryptedLink,
  type LinkTransport,
} from '../../../src/adapters/network/libp2p.ts'

import { SystemRandom } from '../../../src/adapters/system/system-random.ts'

const PROTOCOL = '/test/1'

function wireOf(seed: number): Promise<LinkTransport> {
  return createLinkTransport({
    ...{ seed: new Uint8Array(32).fill(seed), protocols: [PROTOCOL], upgradeMs: 5000, closeMs: 1000 },
    ...{
      strangersMax: 8,
      strangerBytesMax: 1e9,
      inboundMax: 8,
      windowBytesMax: 1 << 20,
      keepAliveMs: 60_000,
      hasTopics: false,
      random: new SystemRandom(),
    },
  })
}

/** A proxy between two nodes that counts the bytes to the dialler. */
async function counting(port: number): Promise<{ port: number; back: () => number; close: () => void }> {
  let back = 0
  const server = createServer(near => {
    const far = createConnection(port, '127.0.0.1')
    far.on('data', data => {
      back += data.length
    })
    near.pipe(far).pipe(near)
    for (const socket of [near, far]) socket.on('error', () => {})
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  return { port: (server.address() as AddressInfo).port, back: () => back, close: () => server.close() }
}

test('receiving small frames causes no per-frame window update or RangeError', async () => {
  const [writer, reader] = [await wireOf(1), await wireOf(2)]
  let received = 0
  const stream = new Promise<ByteStream>(resolve => {
    reader.start(link => link.listen({ stream: (_, opened) => resolve(opened), closed: () => {} }))
  })
  await writer.start(() => {})
  const proxy = await counting(await reader.listen({ host: '127.0.0.1', port: 0 }))
  try {
    const signal = AbortSignal.timeout(10_000)
    const link = (await writer.dial({ host: '127.0.0.1', port: proxy.port }, signal)) as EncryptedLink
    const out = await link.open(PROTOCOL, signal)
    out.send(new Uint8Array(10))
    const incoming = await stream
    incoming.listen({
      data: bytes => {
        received += bytes.length
      },
      drain: () => {},
      closed: () => {},
    })
    while (received < 10) await sleep(1)
    const before = proxy.back()
    const errors = vi.spyOn(globalThis, 'RangeError')
    const frames = 300
    for (let i = 1; i <= frames; i++) {
      out.send(new Uint8Array(100))
      while (received < 10 + 100 * i) await sleep(0)
    }
    expect(errors).not.toHaveBeenCalled()
    errors.mockRestore()
    // Each window update would take about 50 bytes.
    expect(proxy.back() - before).toBeLessThan(10 * frames)
    // This exceeds all flow control windows combined, so it only completes if they are replenished.
    const much = 8 * 1024 * 1024
    for (let sent = 0; sent < much; sent += 65_536) {
      while (out.isFull) await sleep(1)
      out.send(new Uint8Array(65_536))
    }
    while (received < 10 + 100 * frames + much) await sleep(1)
  } finally {
    proxy.close()
    await writer.stop()
    await reader.stop()
  }
})
