/** `carillon up --worker` as a real process, with a node on the loopback interface. */

import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { createNode, type Node } from '../../../src/index.ts'
import { freePort } from '../../support/free-port.ts'
import { eventually, LoopbackNodes, SECRET } from '../../support/loopback-nodes.ts'

const MAIN = join(import.meta.dirname, '../../../src/cli/main.ts')
const NEW_SECRET = 'the secret after the rotation'
const HANDLERS = `export const greet = run => 'hello, ' + run.payload
export const fail = () => { throw new Error('no luck') }
export const slow = async () => {
  console.log('slow has started')
  await new Promise(resolve => process.once('SIGTERM', resolve))
  return 'finished'
}`

interface WorkerProcess {
  readonly child: ChildProcess
  /** Resolves with the exit code. */
  readonly exited: Promise<unknown>
  printed(text: string): Promise<void>
}

async function setUp(): Promise<{
  readonly directory: string
  startNode(secret: string | string[]): Promise<Node>
  startWorker(flags: string[], env?: Record<string, string>): WorkerProcess
}> {
  const all = await LoopbackNodes.make()
  onTestFinished(() => all.close())
  const { directory } = all
  writeFileSync(join(directory, 'handlers.mjs'), HANDLERS)
  const listen = `127.0.0.1:${await freePort()}`
  return {
    directory,
    async startNode(secret) {
      const node = all.add(
        await createNode({ dataDir: join(directory, 'node'), listen, mesh: { secret }, log: false }),
      )
      await node.ready()
      return node
    },
    startWorker(flags, env) {
      const args = [MAIN, 'up', '--worker', '--handlers', 'handlers.mjs', ...flags]
      const child = spawn(process.execPath, args, { cwd: directory, env: { ...process.env, ...env } })
      onTestFinished(() => void child.kill('SIGKILL'))
      let output = ''
      for (const stream of [child.stdout, child.stderr])
        stream.on('data', chunk => {
          output += chunk
        })
      return {
        child,
        exited: once(child, 'close').then(([code]) => code),
        printed: text =>
          eventually(() => output.includes(text), text).catch(() => expect(output).toContain(text)),
      }
    },
  }
}

test('a worker runs its own tasks, and restarts with a spent token during a secret rotation', async () => {
  const { directory, startNode, startWorker } = await setUp()
  let node = await startNode(SECRET)
  const resultOf = async (task: object): Promise<unknown> => (await node.schedule(task as never)).result()
  const flags = ['--join', await node.token(), '--node-name', 'laptop', '--label', 'gpu']
  const first = startWorker([...flags, '--commands', 'echo *'])
  expect(await resultOf({ name: 'greet', payload: 'Ada', label: 'gpu' })).toBe('hello, Ada')
  expect(await resultOf({ command: 'echo hi', label: 'laptop' })).toMatchObject({ stdout: 'hi\n' })
  await expect(resultOf({ command: 'date', label: 'node:laptop' })).rejects.toThrow('not allowed')
  const forbidden = await node.schedule({ command: 'date' })
  await expect
    .poll(async () => (await node.explain(forbidden.id)).reasons[0]?.text, { timeout: 30_000 })
    .toContain('No connected process allows')
  await node.cancel(forbidden.id)
  await expect(resultOf({ name: 'fail', retry: { max: 1 } })).rejects.toThrow('no luck')
  await first.printed('greet completed\n')
  await first.printed('(attempt 1): no luck')
  expect(readdirSync(join(directory, 'carillon-worker'))).toEqual(['MESH_SECRET'])
  first.child.kill('SIGKILL')
  await node.close()

  const second = startWorker(flags, { CARILLON_SECRET: NEW_SECRET, CARILLON_PREVIOUS_SECRET: SECRET })
  await second.printed('Cannot reach the mesh')
  node = await startNode(SECRET)
  await second.printed('connected; handlers: fail, greet, slow; labels: gpu')
  await node.close()
  node = await startNode(NEW_SECRET)
  const slow = resultOf({ name: 'slow' })
  await second.printed('slow has started')
  second.child.kill('SIGTERM')
  expect([await slow, await second.exited]).toEqual(['finished', 0])
  await second.printed('waiting up to 8s for 1 running handler')
}, 180_000)

test('a worker exits if the mesh rejects it, and stops cleanly while the mesh is unreachable', async () => {
  const { startNode, startWorker } = await setUp()
  const node = await startNode(SECRET)
  const rejected = startWorker(['--join', node.address as string], { CARILLON_SECRET: NEW_SECRET })
  const waiting = startWorker(['--join', `127.0.0.1:${await freePort()}`], { CARILLON_SECRET: SECRET })
  expect(await rejected.exited).toBe(3)
  await rejected.printed('the secrets for the mesh "carillon" differ')
  await waiting.printed('Cannot reach the mesh')
  waiting.child.kill('SIGTERM')
  expect(await waiting.exited).toBe(0)
}, 180_000)
