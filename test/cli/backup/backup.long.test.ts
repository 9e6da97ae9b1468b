/** Tests backups of real meshes, and interrupted backups. */

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync, readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { dirname, join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import type { MeshOptions } from '../../../src/api/options/options.ts'
import type { Handlers, Node } from '../../../src/api/types.ts'
import { SYSTEM_NODES } from '../../../src/cli/machine.ts'
import { createNode } from '../../../src/index.ts'
import { fileOf, realNode } from '../commands/real-node.ts'
import { carillon } from '../fake-node.ts'

vi.setConfig({ testTimeout: 180_000 })
const PATIENT = { timeout: 60_000, interval: 200 }
const SECRET = 'the secret of these meshes'
const MAIN = join(import.meta.dirname, '../../../src/cli/main.ts')
const handlers: Handlers = { echo: run => run.log(`echo of ${run.taskId}`) }

async function meshOf(size: number, mesh: MeshOptions = {}): Promise<[Node<Handlers>, ...Node<Handlers>[]]> {
  const nodes: Node<Handlers>[] = []
  while (nodes.length < size) {
    const node = await createNode<Handlers>({
      ...{ handlers, log: false, http: '127.0.0.1:0', listen: '127.0.0.1:0', keep: { runs: 10_000 } },
      ...{
        store: 'memory',
        mesh: { secret: SECRET, ...mesh },
        join: nodes.slice(0, 1).map(({ address }) => address as string),
      },
    })
    onTestFinished(() => node.close({ graceMs: 0 }))
    await node.ready()
    nodes.push(node)
  }
  return nodes as [Node<Handlers>]
}

const envOf = ({ http }: Node<Handlers>) => ({
  CARILLON_URL: http?.url ?? '',
  CARILLON_TOKEN: http?.token ?? '',
})

async function cli(env: Record<string, string>, ...argv: string[]): Promise<string> {
  const { code, err, out } = await carillon(argv, { env, nodes: SYSTEM_NODES, now: Date.now })
  expect([code, err]).toEqual([0, ''])
  return out
}

async function contentOf(node: Node<Handlers>) {
  return {
    tasks: (await Array.fromAsync(node.tasks())).map(({ id, nextAt }) => `${id} ${nextAt}`).sort(),
    runs: (await Array.fromAsync(node.runs({}))).map(({ id, endedAt }) => `${id} ${endedAt}`).sort(),
    counts: await node.runs({}).counts(),
    lines: await Promise.all(['ran-1', 'ran-2', 'ran-3', 'ran-4'].map(id => node.logs(id))),
  }
}

test('tasks and run history migrate from two nodes to a single-range mesh and then to three nodes', async () => {
  const file = fileOf('')
  const [first] = await meshOf(2)
  await first.schedule(
    Array.from({ length: 600 }, (_, i) => ({ id: `later-${i}`, name: 'echo', after: '1h' })),
  )
  // More than a page from each node.
  await first.schedule(Array.from({ length: 1300 }, (_, i) => ({ id: `ran-${i}`, name: 'echo' })))
  await expect.poll(async () => (await contentOf(first)).runs.length, PATIENT).toBe(1300)
  await expect.poll(async () => (await contentOf(first)).lines.flat().length, PATIENT).toBe(4)
  const content = await contentOf(first)
  expect(await cli(envOf(first), 'backup', file)).toContain('600 tasks, 0 calendars and 1300 past runs')

  const [single] = await meshOf(1, { ownership: 'single' })
  await cli({ CARILLON_SECRET: SECRET }, 'restore', file, '--join', single.address as string)
  expect(await contentOf(single)).toEqual(content)
  await cli({ CARILLON_SECRET: SECRET }, 'backup', file, '--join', single.address as string)

  const [door, other] = await meshOf(3)
  // Without a grace period, a node cannot hand over the ranges that the new nodes have yet to copy.
  await expect.poll(async () => (await door.status()).mesh?.ranges.belowReplicas, PATIENT).toBe(0)
  await cli(envOf(door), 'restore', file)
  // The data must have reached all replicas, not only the node that received the restore.
  await door.close({ graceMs: 0 })
  await expect.poll(() => contentOf(other as Node<Handlers>), PATIENT).toEqual(content)
})

test('a backup from the last of three nodes warns that tasks may be missing', async () => {
  const [last, ...others] = await meshOf(3)
  const file = fileOf('')
  await last.schedule({ id: 'later', name: 'echo', after: '1h' })
  await expect.poll(async () => (await last.status()).mesh?.ranges.belowReplicas, PATIENT).toBe(0)
  for (const node of others) await node.close({ graceMs: 0 })
  const backup = () => carillon(['backup', file], { env: envOf(last), nodes: SYSTEM_NODES, now: Date.now })
  const told = {
    code: 0,
    out: expect.stringContaining('1 task,'),
    err: expect.stringContaining('may be missing tasks'),
  }
  await expect.poll(backup, PATIENT).toMatchObject(told)
  expect(await (await realNode(handlers)).cli('restore', file)).toMatchObject(told)
})

test.skipIf(process.platform === 'win32')(
  'a backup that is killed or runs out of space keeps the previous file, and its partial file is rejected',
  async () => {
    const { node, cli: tried } = await realNode(handlers)
    const payload = 'x'.repeat(100_000)
    await node.schedule(Array.from({ length: 20 }, () => ({ name: 'echo', after: '1h', payload })))
    const file = fileOf('earlier')

    const limited = spawn(
      'sh',
      ['-c', 'ulimit -f 1000; exec "$@"', 'sh', process.execPath, MAIN, 'backup', file],
      {
        env: envOf(node),
      },
    )
    const [[code], said] = await Promise.all([once(limited, 'exit'), limited.stderr.toArray()])
    expect([code, said.join('')]).toEqual([1, expect.stringMatching(/Cannot write the backup .*: EFBIG/)])
    expect(readdirSync(dirname(file))).toHaveLength(1)

    // The backup has read all tasks by the time it requests the run history.
    const proxy = createServer(
      async ({ url = '', method = 'GET', headers: { authorization = '' } }, response) => {
        if (url.startsWith('/v1/runs/copy')) return killed.kill('SIGKILL')
        const answer = await fetch(`${node.http?.url}${url}`, { method, headers: { authorization } })
        response.writeHead(answer.status, { 'content-type': 'application/json' }).end(await answer.text())
      },
    ).listen(0, '127.0.0.1')
    onTestFinished(() => void proxy.close())
    await once(proxy, 'listening')
    const url = `http://127.0.0.1:${(proxy.address() as AddressInfo).port}`
    const killed = spawn(process.execPath, [MAIN, 'backup', file, '--url', url], { env: envOf(node) })
    expect(await once(killed, 'exit')).toEqual([null, 'SIGKILL'])
    expect(readFileSync(file, 'utf8')).toBe('earlier')
    const partial = join(
      dirname(file),
      readdirSync(dirname(file)).find(name => name.endsWith('.partial')) ?? '',
    )
    expect(readFileSync(partial, 'utf8')).toContain(payload)
    expect(await tried('restore', partial)).toMatchObject({
      code: 1,
      err: expect.stringContaining('is damaged'),
    })
  },
)
