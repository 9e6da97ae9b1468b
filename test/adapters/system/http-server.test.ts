/** Real servers and connections, on the loopback. */

import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer, type Server } from 'node:http'
import { createServer as createTlsServer } from 'node:https'
import { type AddressInfo, connect, type Socket } from 'node:net'
import { connect as connectTls } from 'node:tls'
import { expect, onTestFinished, test } from 'vitest'
import { CONNECTION_TIMEOUTS, limitConnections } from '../../../src/adapters/system/http-server.ts'

const file = (name: string): Buffer =>
  readFileSync(new URL(`../../http/certificates/${name}`, import.meta.url))
const REQUEST = 'GET / HTTP/1.1\r\nhost: a\r\n\r\n'

async function serve(
  server: Server,
  max = 10,
): Promise<{ endIdle: () => void; open: () => Promise<Socket> }> {
  const endIdle = limitConnections(server, max)
  server.on('request', (_, response) => void response.end('ok'))
  await new Promise<void>(resolve => server.listen(0, '127.0.0.1', resolve))
  onTestFinished(() => {
    server.closeAllConnections()
    server.close()
  })
  const { port } = server.address() as AddressInfo
  const isTls = 'setSecureContext' in server
  const open = async (): Promise<Socket> => {
    const socket = isTls ? connectTls({ port, rejectUnauthorized: false }) : connect(port, '127.0.0.1')
    await once(socket, isTls ? 'secureConnect' : 'connect')
    return socket.on('error', () => undefined)
  }
  return { endIdle, open }
}

async function ask(socket: Socket): Promise<string> {
  socket.write(REQUEST)
  return String((await once(socket, 'data'))[0])
}

test("the keep-alive timeout exceeds a typical load balancer's idle timeout", async () => {
  const server = createServer(CONNECTION_TIMEOUTS)
  const { open } = await serve(server)
  const [, seconds] = /keep-alive: timeout=(\d+)/i.exec(await ask(await open())) ?? []
  expect(Number(seconds)).toBeGreaterThan(65)
  expect(server.headersTimeout).toBeGreaterThan(server.keepAliveTimeout)
})

test.each([
  ['plain', () => createServer(CONNECTION_TIMEOUTS)],
  [
    'over TLS',
    () =>
      createTlsServer({ ...CONNECTION_TIMEOUTS, cert: file('first.cert.pem'), key: file('first.key.pem') }),
  ],
] as const)('a server that closes ends idle connections at once, %s', async (_, make): Promise<void> => {
  const server = make()
  const { endIdle, open } = await serve(server)
  const [used, unused] = [await open(), await open()]
  await ask(used)
  const closed = new Promise(resolve => server.close(resolve))
  endIdle()
  await Promise.all([closed, once(used, 'close'), once(unused, 'close')])
})

test('idle connections are evicted at the connection limit', async () => {
  const { open } = await serve(createServer(CONNECTION_TIMEOUTS), 4)
  for (let i = 0; i < 12; i++) expect(await ask(await open())).toContain('200 OK')
})
