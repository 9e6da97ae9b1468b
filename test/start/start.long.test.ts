import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { createNode } from '../../src/index.ts'
import { checkLatencyInSoak } from '../support/latency.ts'
import { eventually } from '../support/loopback-nodes.ts'

/** Tests `carillon up` and `npm start` with real processes. The tests use real time, so they run concurrently. */

const root = fileURLToPath(new URL('../..', import.meta.url))
const running = new Set<Started>()
let parent: string

beforeAll(async () => {
  parent = await mkdtemp(join(tmpdir(), 'carillon-start-'))
})

afterAll(async () => {
  for (const each of running) each.signalGroup('SIGKILL')
  await rm(parent, { recursive: true, force: true })
})

const ONE = [
  process.execPath,
  'src/cli/main.ts',
  'up',
  '--http',
  'off',
  '--handlers',
  'examples/handlers.ts',
  '--handlers',
  'examples/tasks.ts',
  '--crontab',
  'examples/crontab',
]
const MESH = ['npm', 'start', '--', '--http', 'off']

/**
 * Runs a command in its own process group, as a shell does. It uses no fixed port because the tests run
 * concurrently.
 */
class Started {
  output = ''
  readonly #child: ChildProcess
  readonly #closed: Promise<unknown>

  constructor([command = '', ...first]: readonly string[], ...args: string[]) {
    this.#child = spawn(command, [...first, ...args], {
      cwd: root,
      detached: true,
      stdio: ['ignore', 'pipe', 'pipe'],
    })
    running.add(this)
    this.#closed = once(this.#child, 'close').finally(() => running.delete(this))
    for (const stream of [this.#child.stdout, this.#child.stderr]) {
      stream?.setEncoding('utf8').on('data', (text: string) => {
        this.output += text
      })
    }
  }

  async says(text: string | RegExp): Promise<void> {
    // Concurrent tests can't share vitest's own poll.
    const isSaid = (): boolean =>
      typeof text === 'string' ? this.output.includes(text) : text.test(this.output)
    await eventually(isSaid, `it says ${text}`).catch(() => expect(this.output).toMatch(text))
  }

  /** Signals the whole process group, as Ctrl-C does. */
  signalGroup(signal: NodeJS.Signals): void {
    process.kill(-(this.#child.pid as number), signal)
  }

  /** Signals only the first process, as a process manager does. */
  signalProcess(signal: NodeJS.Signals): void {
    this.#child.kill(signal)
  }

  /** Waits until the whole group has closed its output. Returns the exit code and the time waited. */
  async ended(): Promise<{ code: number | null; ms: number }> {
    const from = performance.now()
    await this.#closed
    return { code: this.#child.exitCode, ms: performance.now() - from }
  }

  get groupIsGone(): boolean {
    try {
      process.kill(-(this.#child.pid as number), 0)
      return false
    } catch {
      return true
    }
  }
}

describe.concurrent('a single node', () => {
  test('runs its crontab and handlers, reports invalid lines and stops after --for', async () => {
    const data = join(parent, 'for')
    const crontab = join(parent, 'two-lines')
    await writeFile(crontab, '* * * * * echo "from the shell"\n61 * * * * echo never\n')
    // No line of a crontab fires within a second, so one of its commands is due from the start.
    const node = await createNode({ dataDir: data })
    await node.schedule({ command: 'echo "from the shell"', retry: false })
    await node.close()
    // The heartbeat fires every 3 s, but --for also counts startup time, so 3 s would not guarantee a run.
    const started = new Started(ONE, '--crontab', crontab, '--data', data, '--for', '7s')
    expect((await started.ended()).code).toBe(0)
    expect(started.output).toMatch(/one node, data in .*for, started in \d+ ms/)
    expect(started.output).toMatch(/two-lines:2 is not taken: .*61/)
    expect(started.output).toMatch(
      /next from .*two-lines:\s+\d{4}-\d\d-\d\d \d\d:\d\d +(?:now|in \d+m?s?(?: \d+s)?|\d+s ago) +echo "from the shell"/,
    )
    expect(started.output).toMatch(/\d\d:\d\d:\d\d {2}\d[\w .]*? +command \S+ completed\n/)
    expect(started.output).toMatch(/heartbeat completed\n/)
    expect(started.output).toMatch(/email.send \(\S+\) retrying at [\d:]+ \(attempt 1\)/)
    expect(started.output).toContain('scheduled tasks are saved')
  })

  test.each([
    ['Ctrl-C', 'signalGroup', 'SIGINT'],
    ['SIGTERM', 'signalProcess', 'SIGTERM'],
  ] as const)('shuts down gracefully on %s', async (_, send, signal) => {
    const data = join(parent, signal)
    const started = new Started(ONE, '--data', data)
    await started.says('heartbeat completed')
    started[send](signal)
    const { code, ms } = await started.ended()
    expect(code).toBe(0)
    checkLatencyInSoak(ms, 5000)
    expect(started.output).toContain('scheduled tasks are saved and resume at the next start')
    expect(started.groupIsGone).toBe(true)

    const again = new Started(ONE, '--data', data)
    await again.says(/kept from the last start: \d+ tasks/)
    again.signalProcess('SIGTERM')
    expect((await again.ended()).code).toBe(0)
  })

  test('reports missed occurrences after a restart', async () => {
    const data = join(parent, 'caught-up')
    const node = await createNode({ dataDir: data })
    const misfire = { kind: 'once', after: '100ms' } as const
    await node.schedule({ id: 'often', name: 'heartbeat', payload: { host: 'x' }, every: '200ms', misfire })
    await node.close()
    await new Promise(resolve => setTimeout(resolve, 1500))
    const started = new Started(ONE, '--data', data)
    await started.says('caught up: often')
    started.signalProcess('SIGTERM')
    expect((await started.ended()).code).toBe(0)
    expect(started.output).toMatch(
      /caught up: often missed \d+ occurrences? from [\d-]+ \d\d:\d\d:\d\d to (?:[\d-]+ )?\d\d:\d\d:\d\d: no node could run it in time/,
    )
    expect(started.output).toContain('kept from the last start: 1 task')
  })

  test('reports a data directory in use in one line', async () => {
    const data = join(parent, 'in-use')
    const node = await createNode({ dataDir: data })
    const second = new Started(ONE, '--data', data)
    expect((await second.ended()).code).toBe(1)
    expect(second.output).toMatch(/carillon: The data directory .*in-use is in use by process \d+ on host/)
    expect(second.output).not.toMatch(/\n +at /)
    await node.close()
  })
})

// These tests run sequentially because they compete for free ports.
describe('npm start', () => {
  test('runs three nodes, and reports and restarts a killed node', async () => {
    const started = new Started(MESH, '--data', join(parent, 'mesh'))
    await started.says(/started a three-node mesh, data in .*mesh/)
    // The lines may come one by one.
    await started.says(/Each task is replicated to all three/)
    const pids = [...started.output.matchAll(/node \d {2}process (\d+)/g)].map(([, pid]) => Number(pid))
    expect(pids).toHaveLength(3)
    expect(started.output).toMatch(/examples\/crontab: 11 lines imported, 0 rejected/)
    for (const of of ['red', 'green', 'blue', 'white', 'black', 'brown'])
      await started.says(new RegExp(`node \\d {2}heartbeat completed "${of}"`))
    const [, second] = pids as [number, number]
    process.kill(second, 'SIGKILL')
    await started.says(
      `node 2 (process ${second}) died: SIGKILL. Restarting it in 10 s. Still running: node 1, node 3`,
    )
    const after = started.output.length
    await expect
      .poll(() => started.output.slice(after).match(/heartbeat completed/g)?.length ?? 0)
      .toBeGreaterThan(12)
    await started.says(/node 2 is back: process \d+/)
    started.signalGroup('SIGINT')
    // The exit code is that of npm's shell, which may report the signal.
    await started.ended()
    expect(started.output).toContain('scheduled tasks are saved and resume at the next start')
    for (const pid of pids) expect(() => process.kill(pid, 0)).toThrow()
  })

  test('leaves no process behind when only npm is terminated', async () => {
    const started = new Started(MESH, '--data', join(parent, 'mesh-terminated'))
    await started.says(/Each task is replicated to all three/)
    const pids = [...started.output.matchAll(/node \d {2}process (\d+)/g)].map(([, pid]) => Number(pid))
    expect(pids).toHaveLength(3)
    started.signalProcess('SIGTERM')
    await started.ended()
    expect(started.output).toContain('scheduled tasks are saved and resume at the next start')
    for (const pid of pids) expect(() => process.kill(pid, 0)).toThrow()
    await expect.poll(() => started.groupIsGone).toBe(true)
  })

  test('stops its nodes after --for and keeps scheduled tasks', async () => {
    const data = join(parent, 'mesh-for')
    const first = new Started(MESH, '--data', data, '--for', '1s')
    expect((await first.ended()).code).toBe(0)
    const second = new Started(MESH, '--data', data, '--for', '1s')
    expect((await second.ended()).code).toBe(0)
    expect(second.output).toMatch(/loaded from disk: \d+ tasks/)
  })

  test('stops its nodes when it is killed', async () => {
    const started = new Started(MESH, '--data', join(parent, 'mesh-orphans'))
    await started.says(/Each task is replicated to all three/)
    const pids = [...started.output.matchAll(/node \d {2}process (\d+)/g)].map(([, pid]) => Number(pid))
    started.signalGroup('SIGKILL')
    const isAlive = (pid: number): boolean => {
      try {
        return process.kill(pid, 0)
      } catch {
        return false
      }
    }
    await expect.poll(() => pids.filter(isAlive)).toEqual([])
  })

  test('prints usage for invalid arguments', async () => {
    const started = new Started(MESH, '--nodes', '5')
    expect((await started.ended()).code).not.toBe(0)
    expect(started.output).toMatch(/Unknown option '--nodes'[\s\S]*Usage: npm start -- /)
  })
})
