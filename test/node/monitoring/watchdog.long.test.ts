/** Blocks, suspends and crashes real processes, and checks what the watchdog reports. */

import { execFile, execFileSync, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { afterEach, beforeEach, expect, onTestFinished, test } from 'vitest'
import { createClient, createNode, type Node } from '../../../src/index.ts'
import { LoopbackNodes, SECRET } from '../../support/loopback-nodes.ts'
import { hasPostgres, PostgresServer } from '../../support/postgres-server.ts'

const TOKEN = 'a-token-that-only-this-test-knows'
let nodes: LoopbackNodes

beforeEach(async () => {
  nodes = await LoopbackNodes.make()
})
afterEach(() => nodes.close())

function parse(): void {
  execFileSync('sleep', ['2.5'])
}

async function report(): Promise<void> {
  await sleep(1)
  parse()
}

async function latestText(node: Pick<Node, 'status'>): Promise<string | undefined> {
  return (await node.status()).incidents?.[0]?.text
}

async function startProgram(options: object, flags: string[] = []) {
  const program = join(import.meta.dirname, '../../support/blocking-program.ts')
  const args = [process.execPath, ...flags, program, JSON.stringify(options)]
  const child = spawn('sh', ['-c', 'ulimit -c 0; exec "$@"', 'sh', ...args])
  onTestFinished(() => void child.kill('SIGKILL'))
  const exited = once(child, 'close')
  let stderr = ''
  child.stderr.on('data', data => {
    stderr += data
  })
  const { url } = JSON.parse(String(await once(child.stdout, 'data')))
  const headers = { authorization: `Bearer ${TOKEN}`, 'content-type': 'application/json' }
  const get = async (path: string): Promise<string> => (await fetch(`${url}/v1/${path}`, { headers })).text()
  const schedule = (name: string): void => {
    const body = JSON.stringify({ id: name, name, after: 200 })
    // The process may end before it responds.
    fetch(`${url}/v1/tasks`, { method: 'POST', headers, body }).catch(() => undefined)
  }
  return { child, exited, get, schedule, stderr: () => stderr }
}

test('the log, explain and doctor name the handler that blocks after an await, or else the application', async () => {
  const lines: string[] = []
  const started = Promise.withResolvers<void>()
  const innocent = (): Promise<void> => new Promise(() => started.resolve())
  const dataDir = join(nodes.directory, 'data')
  const node = nodes.add(
    await createNode({
      dataDir,
      http: '127.0.0.1:0',
      watchdog: '1s',
      log: line => lines.push(line),
      handlers: { report, innocent },
    }),
  )
  await node.schedule({ id: 'innocent', name: 'innocent' })
  await started.promise
  await (await node.schedule({ id: 'report', name: 'report' })).result()

  const text = /Handler report blocked the event loop for \d+\.\d s at parse \(watchdog.long.test.ts:\d+\)/
  await expect.poll(() => lines.join()).toMatch(text)
  for (const [id, code] of Object.entries({ report: 'blocked-event-loop', innocent: 'delayed-by-block' }))
    expect((await node.explain(id)).reasons).toContainEqual({ code, text: expect.stringMatching(text) })
  const doctor = [join(import.meta.dirname, '../../../src/cli/main.ts'), 'doctor', '--data', dataDir]
  expect(
    await new Promise(done => execFile(process.execPath, doctor, (_, out, err) => done(out + err))),
  ).toMatch(text)

  parse()
  await expect.poll(() => latestText(node)).toMatch(/^Application code blocked .* at parse/)
})

test('a handler that returns directly after a native call is named each time, and its neighbours never', async () => {
  let gate = Promise.withResolvers<void>()
  let waiting = 0
  const meet = (): Promise<void> => {
    if (++waiting % 3 === 0) gate.resolve()
    return gate.promise
  }
  const innocent = async (): Promise<void> => await meet()
  const native = async (): Promise<void> => {
    await meet()
    spawnSync('sleep', ['2.5'])
  }
  const node = nodes.add(
    await createNode({ store: 'memory', watchdog: '1s', log: false, handlers: { innocent, native } }),
  )
  for (const count of [1, 2]) {
    gate = Promise.withResolvers()
    for (const name of ['innocent', 'native', 'innocent'] as const) await node.schedule({ name })
    await gate.promise
    await expect
      .poll(async () => (await node.status()).incidents?.map(({ handler }) => handler))
      .toEqual(Array(count).fill('native'))
  }
})

test.each(['native', 'nativeWithAsyncHooks'])(
  'the first block of a process names the handler %s',
  async name => {
    const program = await startProgram({})
    program.schedule(name)
    await expect.poll(program.stderr).toContain(`Handler ${name} blocked`)
  },
)

function parseLater(): Promise<void> {
  return new Promise(resolve => setImmediate(() => resolve(parse())))
}

test.each<[string, () => Promise<unknown>]>([
  [
    'a timeout that it does not await',
    () => {
      setTimeout(() => parse(), 1)
      return sleep(50)
    },
  ],
  [
    'an interval',
    () =>
      new Promise<void>(resolve => {
        const timer = setInterval(() => {
          clearInterval(timer)
          resolve(parse())
        }, 1)
      }),
  ],
  ['an immediate that another function starts', () => parseLater().then(() => sleep(5))],
  [
    'a timeout that ends with a native call',
    () =>
      new Promise<void>(resolve =>
        setTimeout(() => {
          spawnSync('sleep', ['2.5'])
          resolve()
        }, 1),
      ),
  ],
])('a handler is named for a block in %s', async (_, timed) => {
  const node = nodes.add(
    await createNode({ store: 'memory', watchdog: '1s', log: false, handlers: { timed } }),
  )
  await node.schedule({ name: 'timed' })
  await expect.poll(() => latestText(node)).toMatch(/^Handler timed blocked/)
})

test.each<[string, (batch: PromiseWithResolvers<void>) => () => Promise<void>]>([
  [
    'that other code awaits too',
    batch => {
      void batch.promise.then(() => undefined)
      return startFlush(() => batch.resolve(parse()), batch.promise)
    },
  ],
  [
    'that awaits only its own promises',
    batch =>
      startFlush(async () => {
        parse()
        await null
      }, batch.promise),
  ],
])('a handler is not named for a shared timeout %s', async (_, prepare) => {
  const innocent = prepare(Promise.withResolvers())
  const node = nodes.add(
    await createNode({ store: 'memory', watchdog: '1s', log: false, handlers: { innocent } }),
  )
  await node.schedule({ name: 'innocent' })
  await expect.poll(() => latestText(node)).toMatch(/^Unidentified code blocked .* at parse/)
})

/** Returns a handler that starts the timer of a shared batch, and then waits. */
function startFlush(flush: () => unknown, done: Promise<void>): () => Promise<void> {
  return async () => {
    setTimeout(flush, 1)
    await done
  }
}

test('a handler is not named for a shared timer that it created', async () => {
  const queue: Array<() => void> = []
  let timer: NodeJS.Timeout | undefined
  onTestFinished(() => clearInterval(timer))
  const innocent = (): Promise<void> => {
    timer ??= setInterval(() => queue.pop()?.(), 10)
    return new Promise(() => undefined)
  }
  const node = nodes.add(
    await createNode({ store: 'memory', watchdog: '1s', log: false, handlers: { innocent } }),
  )
  await node.schedule({ name: 'innocent' })
  queue.push(parse)
  await expect.poll(() => latestText(node)).toMatch(/^Unidentified code blocked .* at parse/)
})

test('sampling a nearly full stack neither crashes the process nor changes its stack traces', async () => {
  const program = await startProgram({})
  program.schedule('deep')
  expect(await program.exited, program.stderr()).toEqual([7, null])
})

test.runIf(hasPostgres)('a node with a database store reports an out-of-memory crash', async () => {
  const server = await PostgresServer.start()
  onTestFinished(() => server.stop())
  const store = await server.database()
  const program = await startProgram({ store }, ['--max-old-space-size=150'])
  program.schedule('leak')
  await program.exited
  await using node = await createNode({ store, log: false })
  await expect
    .poll(async () => JSON.stringify((await node.status()).incidents))
    .toContain('Active runs: leak')
})

test('every node of a mesh reports a block in a client', async () => {
  const mesh = await nodes.three()
  const client = nodes.add(
    await createClient({
      join: [mesh[0].address],
      mesh: { secret: SECRET },
      watchdog: '1s',
      handlers: { report },
    }),
  )
  await (await client.schedule({ id: 'report', name: 'report' })).result()
  for (const { node } of mesh) await expect.poll(() => latestText(node)).toMatch(/^Handler report blocked/)
  await expect
    .poll(async () => (await client.explain('report')).reasons.map(({ code }) => code))
    .toContain('blocked-event-loop')
})

test('an endless loop is logged while it lasts, and again after a restart', async () => {
  const dataDir = join(nodes.directory, 'data')
  const program = await startProgram({ dataDir })
  program.schedule('endless')
  const text =
    /Handler endless blocked the event loop for at least [\d.]+ s at spin \(blocking-program.ts:\d+\)/
  await expect.poll(program.stderr).toMatch(text)
  program.child.kill('SIGKILL')
  await program.exited
  const lines: string[] = []
  nodes.add(await createNode({ dataDir, log: line => lines.push(line) }))
  await expect.poll(() => lines.join()).toMatch(text)
})

test('a restart after an out-of-memory crash reports the active runs and the growth', async () => {
  const dataDir = join(nodes.directory, 'data')
  const program = await startProgram({ dataDir }, ['--max-old-space-size=150'])
  program.schedule('leak')
  await program.exited
  const lines: string[] = []
  const node = nodes.add(await createNode({ dataDir, log: line => lines.push(line) }))
  await expect
    .poll(() => lines.join())
    .toMatch(/heap grew from \d+ MiB to \d+ MiB in .*limit of 150 MiB. Active runs: leak \(leak@/)
  expect((await node.explain('leak')).reasons.map(({ code }) => code)).toContain('out-of-memory')
})

test('a suspension inside a handler is not reported, and an interrupted process exits quietly', async () => {
  const program = await startProgram({ watchdog: '2s' })
  program.schedule('stop')
  await once(program.child.stdout, 'data')
  await sleep(3000)
  const resuming = setInterval(() => program.child.kill('SIGCONT'), 100)
  onTestFinished(() => clearInterval(resuming))
  await expect.poll(() => program.get('status')).toContain('"completed":1')
  program.schedule('exit')
  expect(await program.exited).toEqual([7, null])
  expect(program.stderr()).not.toMatch(/blocked|debugger/i)
})

test('a process with an open debugging port reports no blocks', async () => {
  const program = await startProgram({}, ['--inspect=127.0.0.1:0'])
  program.schedule('wait')
  await expect.poll(() => program.get('status')).toContain('"completed":1')
  expect(await program.get('status')).not.toContain('incidents')
})
