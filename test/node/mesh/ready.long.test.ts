/** A node that starts before its peer processes waits for them and reports the reason. */

import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { createNode } from '../../../src/index.ts'
import { freePort } from '../../support/free-port.ts'
import { eventually, LoopbackNodes, SECRET } from '../../support/loopback-nodes.ts'
import { NodeProcess } from '../../support/node-process.ts'

let all: LoopbackNodes
const processes: NodeProcess[] = []

beforeEach(async () => {
  all = await LoopbackNodes.make()
})

afterEach(async () => {
  for (const each of processes.splice(0)) each.kill()
  await all.close()
})

test('the first node accepts calls immediately and completes them once the mesh is ready', async () => {
  const addresses = await Promise.all([freePort(), freePort(), freePort(), freePort()]).then(ports =>
    ports.map(port => `127.0.0.1:${port}`),
  )
  const [own, second, third, fourth] = addresses as [string, string, string, string]
  const optionsOf = (listen: string, secret: string) => ({
    dataDir: join(all.directory, listen.slice(-5)),
    listen,
    join: addresses,
    mesh: { secret, expect: 4 },
    network: 'local' as const,
  })
  const started = (listen: string, secret = SECRET): NodeProcess => {
    const process = new NodeProcess(optionsOf(listen, secret))
    processes.push(process)
    return process
  }
  const node = all.add(
    await createNode({ ...optionsOf(own, SECRET), http: '127.0.0.1:0', handlers: { work: () => 'done' } }),
  )
  const probe = async (): Promise<number> => (await fetch(`${node.http?.url}/v1/ready`)).status
  const early = node.schedule({ name: 'work', id: 'early' })
  const missing = async (): Promise<string> => {
    const waited = node.ready({ signal: AbortSignal.timeout(300) })
    return waited.then(
      () => 'nothing',
      (error: Error) => error.message,
    )
  }
  expect(await probe()).toBe(503)
  await eventually(async () => (await missing()).includes(`${second}: connection refused`), 'who refuses')
  expect(await missing()).toContain('1 of 4 expected nodes is connected')
  const stranger = started(third, 'another secret than the others have')
  await eventually(async () => (await missing()).includes('secret'), 'whose secret is another')
  expect((await node.status()).mesh?.missing).toContain('secret')
  stranger.kill()
  started(second)
  await eventually(
    async () => (await missing()).includes('2 of 4 expected nodes are connected'),
    'who is there',
  )
  started(third)
  started(fourth)
  await node.ready()
  expect(await probe()).toBe(200)
  expect(await (await early).result()).toBe('done')
})
