/** Replies that etcd 3.4, which the other tests run against, never sends. */

import { once } from 'node:events'
import { createServer } from 'node:http2'
import type { AddressInfo } from 'node:net'
import { buffer } from 'node:stream/consumers'
import { expect, onTestFinished, test } from 'vitest'
import { GRPC_PREFIX_BYTES } from '../../../../../src/adapters/stores/databases/etcd/connection.ts'
import { connect } from '../../../../../src/adapters/stores/databases/etcd/driver.ts'
import { encode, type Field, Message } from '../../../../../src/adapters/stores/databases/etcd/protobuf.ts'

/** Starts a member and returns its address. A string reply is sent as FAILED_PRECONDITION. */
async function member(reply: (request: Message) => Field[] | string): Promise<string> {
  const server = createServer(async (request, response) => {
    const answer = reply(new Message((await buffer(request)).subarray(GRPC_PREFIX_BYTES)))
    if (typeof answer === 'string')
      return void response.writeHead(200, { 'grpc-status': 9, 'grpc-message': answer }).end()
    const frame = encode(answer, GRPC_PREFIX_BYTES)
    frame.writeUInt32BE(frame.length - GRPC_PREFIX_BYTES, 1)
    response.writeHead(200, { 'grpc-status': 0 }).end(frame)
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  onTestFinished(() => void server.close())
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

async function connected(authority: string) {
  const driver = await connect(`etcd://${authority}/p`)
  onTestFinished(() => driver.close())
  return driver
}

test.each(['', 'ann:secret@'])('a learner is skipped for the next member (login: "%s")', async login => {
  const learner = await member(() => 'etcdserver: rpc not supported for learner')
  const driver = await connected(`${login}${learner},${await member(() => [])}`)
  expect(await driver.leases()).toEqual(new Map())
})

test('records are read from all pages at one revision', async () => {
  const keys = ['1/body', '1/version', '2/body', '2/version'].map(key => `/p/@lease/${key}`)
  const revisions: number[] = []
  const driver = await connected(
    await member(request => {
      revisions.push(request.number(4))
      const [key = '', next] = keys.filter(each => each >= Buffer.from(request.bytes(1)).toString())
      return [
        [1, [[3, 70 + revisions.length]]],
        [
          2,
          [
            [1, key],
            [5, key],
          ],
        ],
        [3, next === undefined ? 0 : 1],
      ]
    }),
  )
  revisions.length = 0
  const leases = [...(await driver.leases()).values()]
  expect(leases.flatMap(({ body, version }) => [Buffer.from(body).toString(), version])).toEqual(keys)
  expect(revisions).toEqual([0, 71, 71, 71])
})

test('a key without a reply is not reported as absent', async () => {
  const driver = await connected(await member(() => []))
  await expect(driver.get(1, 'data', [Uint8Array.of(1)])).rejects.toThrow('incomplete reply')
})
