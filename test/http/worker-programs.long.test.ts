/** Runs the example Python and shell workers as real processes, against a standalone node and a mesh. */

import { type ChildProcess, execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, readdir, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { afterEach, describe, expect, test } from 'vitest'
import { createNode, type Node } from '../../src/index.ts'
import { freePort } from '../support/free-port.ts'
import { eventually, ownedOf, SECRET } from '../support/loopback-nodes.ts'

const EXAMPLES = fileURLToPath(new URL('../../examples/workers/', import.meta.url))

const has = (...programs: string[]): boolean =>
  programs.every(program => {
    try {
      return execFileSync(program, ['--version'], { stdio: 'pipe' }).length > 0
    } catch {
      console.log(`left out, as there is no ${program}: a worker of the examples`)
      return false
    }
  })

const HAS_PYTHON = has('python3')
const HAS_SHELL = has('curl', 'jq')

let nodes: Node[] = []
const workers: ChildProcess[] = []

afterEach(async () => {
  for (const worker of workers.splice(0)) {
    const hasEnded = worker.exitCode !== null || worker.signalCode !== null
    if (isThere(worker)) process.kill(-(worker.pid as number), 'SIGKILL')
    if (!hasEnded) await once(worker, 'exit')
  }
  await Promise.all(nodes.map(node => node.close({ graceMs: 0 })))
  nodes = []
})

/** Returns whether the worker or any of its child processes is still alive. */
function isThere({ pid }: ChildProcess): boolean {
  try {
    return process.kill(-(pid as number), 0)
  } catch {
    return false
  }
}

/** Starts a worker in its own process group, so that it can be killed with its children. */
function startWorker(node: Node, program: string, ...args: string[]): ChildProcess {
  const { url, token } = node.http ?? {}
  const worker = spawn(program, args, {
    cwd: EXAMPLES,
    detached: true,
    env: { ...process.env, CARILLON_URL: url, CARILLON_TOKEN: token },
    stdio: 'ignore',
  })
  workers.push(worker)
  return worker
}

async function alone(): Promise<Node> {
  const node = await createNode({ store: 'memory', http: '127.0.0.1:0', log: false })
  nodes.push(node)
  return node
}

describe('a worker in Python', () => {
  test.runIf(HAS_PYTHON)('executes runs, reports errors and stops on a signal', async () => {
    const node = await alone()
    const worker = startWorker(node, 'python3', 'worker.py')
    const payloads = ['one two three', 'one', '']
    const tasks = await node.schedule(payloads.map(words => ({ name: 'count-words', payload: { words } })))
    expect(await Promise.all(tasks.map(task => task.result()))).toEqual([
      { count: 3 },
      { count: 1 },
      { count: 0 },
    ])
    const wrong = await node.schedule({ name: 'count-words', payload: {}, retry: false })
    await expect(wrong.result()).rejects.toMatchObject({ cause: { name: 'KeyError', message: "'words'" } })
    worker.kill('SIGTERM')
    expect(await once(worker, 'exit')).toEqual([0, null])
  })

  test.runIf(HAS_PYTHON)('gets the runs of a whole mesh from any of its nodes', async () => {
    const address = `127.0.0.1:${await freePort()}`
    const options = {
      store: 'memory',
      http: '127.0.0.1:0',
      log: false,
      network: 'local',
      mesh: { secret: SECRET },
    } as const
    const first = await createNode({ ...options, listen: address })
    nodes.push(first)
    const second = await createNode({ ...options, listen: '127.0.0.1:0', join: [address] })
    nodes.push(second)
    await eventually(
      async () => {
        const owned = await Promise.all([first, second].map(node => ownedOf({ node })))
        return owned.every(count => count > 0) && owned.reduce((sum, count) => sum + count) === 256
      },
      'each owns a part of the mesh',
      60_000,
    )
    startWorker(second, 'python3', 'worker.py')
    const tasks = await first.schedule(
      Array.from({ length: 100 }, () => ({ name: 'count-words', payload: { words: 'a b' } })),
    )
    expect(await Promise.all(tasks.map(task => task.result()))).toEqual(tasks.map(() => ({ count: 2 })))
  })
})

test.runIf(HAS_SHELL)('the shell worker runs a program for each run and returns its output', async () => {
  const node = await alone()
  startWorker(node, './worker.sh', 'shout', 'sh', '-c', 'echo "for $CARILLON_RUN" >&2; tr a-z A-Z')
  startWorker(node, './worker.sh', 'fail', 'sh', '-c', 'exit 3')
  const task = await node.schedule({ name: 'shout', payload: 'hello' })
  expect(await task.result()).toBe('"HELLO"')
  const [run] = await node.runs(task.id)
  expect((await node.logs(task.id)).map(({ line }) => line)).toEqual([`for ${run?.id}`])
  const failing = await node.schedule({ name: 'fail', retry: false })
  await expect(failing.result()).rejects.toMatchObject({ cause: { message: 'exit code 3' } })
})

test.runIf(HAS_SHELL)('a killed shell worker leaves no process that renews its lease', async () => {
  const node = await alone()
  const directory = await mkdtemp(join(tmpdir(), 'carillon-worker-'))
  const signals = ['SIGKILL', 'SIGTERM'] as const
  // The heartbeat process starts just after the program.
  const program = ['sh', '-c', 'sleep 1; : >"$0"; exec sleep 300']
  const killed = signals.map(signal =>
    startWorker(node, './worker.sh', signal, ...program, join(directory, signal)),
  )
  try {
    await node.schedule(signals.map(name => ({ name })))
    await eventually(async () => (await readdir(directory)).length === signals.length, 'both run')
    for (const [i, worker] of killed.entries()) worker.kill(signals[i])
    await eventually(() => !killed.some(isThere), 'no process is left')
  } finally {
    await rm(directory, { recursive: true })
  }
})
