/**
 * The commands and flags that are newer than those of `released`, as scripts rely on them: exit codes, and the shape of what `--json` prints.
 *
 *     node cli.mjs PATH-TO-PACKAGE-ROOT SCRATCH-DIR
 */

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import {
  aCount,
  aNumber,
  anInstant,
  aText,
  command,
  fits,
  freeAddress,
  group,
  judge,
  leaveOut,
  listOf,
  nextStage,
  ok,
  oneOf,
  orNull,
  same,
  scratch,
  serve,
  until,
} from '../released/kit.mjs'
import { startPostgres } from './servers.mjs'

const cwd = join(scratch, 'cwd')
await mkdir(cwd)
await writeFile(
  join(cwd, 'handlers.mjs'),
  `
export const echo = run => { run.log('at', run.payload); return run.payload }
export const picky = run => { if (run.payload?.ok !== true) throw new TypeError('order ' + run.payload?.n + ' is not ok'); return run.payload }
export const waits = async run => [await run.step('first', () => 1), await run.waitFor('go')]
export const limited = () => 'done'
export const hangs = run => new Promise((_, reject) => run.signal.addEventListener('abort', () => reject(run.signal.reason)))
export const placed = { at: new URL('./placed.mjs', import.meta.url), run: 'thread', concurrency: 1 }
`,
)
await writeFile(
  join(cwd, 'placed.mjs'),
  "import { isMainThread } from 'node:worker_threads'\nexport default () => ({ isMainThread })\n",
)

const clean = Object.fromEntries(
  Object.entries(process.env).filter(([name]) => !/^(CARILLON|NO_COLOR|FORCE_COLOR)/.test(name)),
)
function start(args, env = {}) {
  const child = spawn(process.execPath, [command, ...args], { cwd, env: { ...clean, ...env }, stdio: 'pipe' })
  const said = { out: '', err: '', child }
  child.stdout.setEncoding('utf8').on('data', text => {
    said.out += text
  })
  child.stderr.setEncoding('utf8').on('data', text => {
    said.err += text
  })
  said.lines = () =>
    said.out
      .split('\n')
      .slice(0, -1)
      .map(line => JSON.parse(line))
  said.ended = once(child, 'close').then(([code, signal]) => signal ?? code)
  return said
}

/** Runs a command to its end, and gives what it printed; asserts its exit code. */
async function run(exit, args, { env = { CARILLON_DATA: 'data' }, input = '' } = {}) {
  const said = start(args, env)
  said.child.stdin.end(input)
  const code = await said.ended
  if (code !== exit)
    throw new Error(
      `carillon ${args.join(' ')} ends with ${code}, not ${exit}: ${said.err}${said.out}`.slice(0, 500),
    )
  return said
}
/** The same with --json; `wanted` is the shape of the only value on stdout. */
async function json(exit, args, wanted, more) {
  const { out } = await run(exit, [...args, '--json'], more)
  fits(JSON.parse(out), wanted, `what ${args.slice(0, 3).join(' ')} prints`)
  return JSON.parse(out)
}
async function jsonLines(exit, args, wanted, more) {
  const said = await run(exit, [...args, '--json'], more)
  fits(said.lines(), wanted, `what ${args.slice(0, 3).join(' ')} prints`)
  return said.lines()
}
async function refuses(exit, args, code, more) {
  const { out, err } = await run(exit, [...args, '--json'], more)
  fits(JSON.parse(err), { error: { code, message: aText } }, `what ${args.join(' ')} says`)
  same(out, '', 'its stdout')
}
const started = said =>
  until(() => said.out.includes('"started"') && said.lines()[0], `it has started: ${said.err}`)

const FAR = '2050-01-01T00:00:00Z'
const RUN = { id: aText, task: aText, name: aText, state: aText, attempt: aCount, endedAt: orNull(anInstant) }
const ENDED = { ...RUN, endedAt: anInstant, node: aText, worker: aText, latenessMs: aNumber }
const [http, monitor] = [await freeAddress(), await freeAddress()]
const up = start([
  ...[
    'up',
    '--handlers',
    'handlers.mjs',
    '--data',
    'data',
    '--http',
    http,
    '--monitor',
    monitor,
    '--public-metrics',
  ],
  ...[
    '--label',
    'gpu',
    '--limit',
    'limited=100/m',
    '--limit',
    'limited=2 per tenant',
    '--limit',
    'limited=50 waiting',
  ],
  ...['--commands', 'cat *', '--json'],
])

group('up: new flags, and handlers in a place of their own', async () => {
  fits(await started(up), { type: 'started', dataDir: 'data', url: `http://${http}` })
  same((await fetch(`http://${monitor}/metrics`)).status, 200, 'metrics without a token')
  const { limits } = await json(0, ['status'], {
    version: aText,
    limits: listOf({ name: 'limited', running: aCount }),
  })
  const found = limits.map(({ per, rate, concurrency, waitingMax }) =>
    [per, rate, concurrency, waitingMax].join(),
  )
  same(found.sort(), [',100/m,,50', 'tenant,,2,'].sort(), 'the limits')
  await json(0, ['schedule', 'placed', '--wait'], { state: 'completed', result: { isMainThread: false } })
})

group('schedule: new flags', async () => {
  await started(up)
  const flags = ['--tenant', 'acme', '--in-order', '--label', 'gpu', '--start-within', '5m', '--at', FAR]
  const { id } = await json(0, ['schedule', 'echo', ...flags], { status: 'created' })
  await json(
    0,
    ['ls', '--tenant', 'acme'],
    [{ id, tenant: 'acme', policy: { inOrder: true, label: 'gpu', startWithinMs: 300_000 } }],
  )
  await json(0, ['schedule', 'echo', '--key', 'k 1', '--debounce', '1h'], { status: 'created' })
  await json(0, ['schedule', 'echo', '--key', 'k 1', '--debounce', '1h', '--payload', '2'], {
    status: 'replaced',
  })
  await json(0, ['ls', '--key', 'k 1'], [{ payload: 2, policy: { debounce: { waitMs: 3_600_000 } } }])
  await json(0, ['schedule', 'echo', '--key', 'k 2', '--throttle', '1h', '--wait'], { state: 'completed' })
  await refuses(2, ['schedule', 'echo', '--debounce', 'soon', '--key', 'x'], 'INVALID')
  await json(0, ['schedule', 'echo', '--id', 'yearly', '--cron', '0 0 1 1 *'], { status: 'created' })
  await json(0, ['preview', '--id', 'yearly', '--count', '2'], { instants: [anInstant, anInstant] })
})

group('send, show and ls of a run that waits', async () => {
  await started(up)
  await json(0, ['schedule', 'waits', '--id', 'order'], { status: 'created' })
  await until(
    async () => JSON.parse((await run(0, ['ls', '--state', 'waiting', '--json'])).out).length === 1,
    'it waits',
  )
  const steps = [
    { name: 'first', kind: 'step', state: 'completed' },
    { name: 'go', kind: 'wait', state: 'waiting' },
  ]
  await json(0, ['show', 'order'], {
    task: { state: 'waiting' },
    runs: [{ ...RUN, state: 'waiting', steps }],
  })
  await json(0, ['send', 'order', 'go', '{"by":"ann"}'], { id: 'order', run: /^order@/ })
  await until(
    async () => JSON.parse((await run(0, ['runs', 'order', '--json'])).out)[0].state === 'completed',
    'it goes on',
  )
  await json(0, ['runs', 'order'], [{ ...ENDED, result: [1, { by: 'ann' }] }])
  await refuses(1, ['send', 'nobody', 'go'], 'NOT_FOUND')
  await refuses(2, ['send', 'order', 'go', '{'], 'INVALID')
})

group('runs, explain, logs and watch', async () => {
  await started(up)
  const watching = start(['watch', '--type', 'run', '--name', 'echo', '--tag', 'seen', '--json'], {
    CARILLON_DATA: 'data',
  })
  await until(async () => {
    await json(0, ['schedule', 'echo', '--tag', 'seen', '--payload', '5', '--wait'], { result: 5 })
    return watching.out.includes('\n')
  }, 'a run is told')
  fits(watching.lines()[0], {
    type: 'run',
    name: 'echo',
    tags: ['seen'],
    state: 'completed',
    at: anInstant,
    node: aText,
  })
  watching.child.kill('SIGINT')
  ok([0, 130, 'SIGINT'].includes(await watching.ended), 'how a watch ends')
  const [past] = await until(async () => {
    const { out } = await run(0, [
      'runs',
      '--since',
      '1h',
      '--state',
      'completed',
      '--name',
      'echo',
      '--tag',
      'seen',
      '-n',
      '1',
      '--json',
    ])
    return JSON.parse(out).length === 1 && JSON.parse(out)
  }, 'it is in the history')
  fits(past, { ...ENDED, name: 'echo' })
  await json(
    0,
    ['runs', '--since', 'yesterday', '--name', 'echo', '--counts'],
    listOf({ hour: anInstant, completed: aCount }),
  )
  await json(0, ['runs', '--key', 'nothing'], [])
  await json(0, ['explain', past.task], { task: past.task, verdict: 'ran', attempts: [{ end: 'completed' }] })
  await json(0, ['schedule', 'echo', '--id', 'daily', '--cron', '0 9 * * *'], { status: 'created' })
  await json(0, ['explain', 'daily@2050-01-01T09:00:00Z'], {
    verdict: 'will-run',
    reasons: [{ code: 'scheduled' }],
  })
  await refuses(1, ['explain', 'nobody'], 'NOT_FOUND')
  await jsonLines(0, ['logs', past.task, '--follow'], [{ run: past.id, line: 'at 5' }])
  await json(0, ['schedule', 'hangs', '--id', 'long'], { status: 'created' })
  await until(
    async () => JSON.parse((await run(0, ['runs', '--state', 'running', '--json'])).out).length > 0,
    'it runs',
  )
  await json(0, ['runs', 'long', '--state', 'running'], [{ id: /^long@/, state: 'running' }])
  await json(0, ['cancel', 'long'], { cancelled: true })
})

group('failures, and retry with another payload', async () => {
  await started(up)
  const lines = [1, 2, 3].map(n =>
    JSON.stringify({ id: `bad:${n}`, name: 'picky', payload: { n, old: 1 }, retry: false }),
  )
  await run(0, ['schedule', '--file', '-', '--json'], { input: lines.join('\n') })
  const { failures } = await until(async () => {
    const told = JSON.parse((await run(0, ['failures', '--since', '1h', '--name', 'picky', '--json'])).out)
    return told.failures[0]?.count === 3 && told
  }, 'all are listed')
  fits(failures, [{ id: aText, name: 'picky', error: { name: 'TypeError' }, tasks: listOf(/^bad:/) }])
  const first = await run(0, ['retry', 'bad:1', '--payload', '{"ok":true}', '--wait', '--json'])
  fits(first.lines().at(-1), { ...RUN, state: 'completed', result: { ok: true } })
  await run(1, ['retry', 'bad:2', '--wait', '--json'])
  const second = await run(0, ['retry', 'bad:2', '--merge', '{"ok":true,"old":null}', '--wait', '--json'])
  same(second.lines().at(-1).result, { n: 2, ok: true })
  await run(0, ['retry', '--failure', failures[0].id, '--merge', '{"ok":true}', '--json'])
  await until(
    async () => JSON.parse((await run(0, ['failures', '--json'])).out).failures.length === 0,
    'none is left',
  )
  await run(0, ['retry', '--all', '--name', 'picky', '--json'])
})

group('many tasks at once, and export', async () => {
  await started(up)
  const tasks = [1, 2].map(i => ({
    id: `many:${i}`,
    name: 'echo',
    every: '1h',
    start: FAR,
    max: 7,
    tenant: 'eu',
    tags: ['many'],
  }))
  await run(0, ['schedule', '--file', '-', '--json'], { input: JSON.stringify(tasks) })
  await json(0, ['pause', '--all', '--tenant', 'eu'], { paused: 2, refused: 0 })
  await json(0, ['ls', '--state', 'paused', '--tag', 'many'], [{ id: 'many:1' }, { id: 'many:2' }])
  const { out } = await run(0, ['export', '--tag', 'many'])
  const exported = out
    .trimEnd()
    .split('\n')
    .map(line => JSON.parse(line))
  fits(exported, [
    { id: 'many:1', name: 'echo', max: 7, tenant: 'eu', tags: ['many'], paused: true },
    { id: 'many:2' },
  ])
  await json(0, ['resume', '--all', '--state', 'paused', '--tag', 'many'], { resumed: 2, refused: 0 })
  await json(0, ['cancel', '--all', '--tag', 'many'], { cancelled: 2, refused: 0 })
  await jsonLines(0, ['schedule', '--file', '-'], listOf({ status: 'created' }), { input: out })
  await json(0, ['show', 'many:1'], { task: { state: 'paused', tenant: 'eu', schedule: { max: 7 } } })
  await refuses(2, ['cancel'], 'INVALID')
})

group('keys and alerts', async () => {
  await started(up)
  const key = { name: 'ci', role: 'worker', createdAt: anInstant, endsAt: anInstant }
  const { key: secret } = await json(0, ['keys', 'add', 'ci', '--role', 'worker', '--ttl', '90d'], {
    ...key,
    key: /^crk_/,
  })
  fits((await run(0, ['keys', 'add', 'grafana'])).out, /^crk_\S+\n$/)
  await json(0, ['keys', 'ls'], [key, { name: 'grafana', role: 'viewer', endsAt: null }])
  const env = { CARILLON_URL: `http://${http}`, CARILLON_TOKEN: secret }
  await json(0, ['schedule', 'echo', '--after', '1h'], { status: 'created' }, { env })
  const { err } = await run(3, ['pause', 'yearly', '--json'], { env }).catch(() =>
    run(1, ['pause', 'yearly', '--json'], { env }),
  )
  fits(JSON.parse(err), { error: { code: 'FORBIDDEN' } })
  await jsonLines(0, ['keys', 'revoke', 'ci', 'grafana'], [{ name: 'ci', revoked: true }, { revoked: true }])
  await run(1, ['keys', 'revoke', 'ci', '--json'])

  const hook = await serve(() => [200])
  const flags = [
    '--on',
    'late',
    '--name',
    'none',
    '--late',
    '5m',
    '--never-ran',
    '9m',
    '--dead',
    '5',
    '--skew',
    '2s',
    '--free',
    '1000',
    '--again',
    '2h',
  ]
  const alert = {
    name: 'ops',
    on: ['late'],
    handlers: ['none'],
    lateMs: 300_000,
    dead: 5,
    freeBytes: 1000,
    againMs: 7_200_000,
  }
  await json(0, ['alert', 'set', 'ops', '--to', hook.url, ...flags], alert)
  await json(0, ['alert', 'ls'], alert)
  await json(0, ['alert', 'test', 'ops'], { name: 'ops', sent: true })
  same(hook.requests.length, 1)
  await json(0, ['alert', 'remove', 'ops'], { name: 'ops', removed: true })
  await json(1, ['alert', 'remove', 'ops'], { name: 'ops', removed: false })
  await refuses(2, ['alert', 'set', 'ops'], 'INVALID')
  await refuses(1, ['recover', '--i-accept-duplicates'], 'CONFLICT')
})

group('doctor', async () => {
  await started(up)
  const findings = listOf({ check: aText, state: oneOf('ok', 'warning', 'failure', 'unknown'), text: aText })
  const { findings: found } = await json(0, ['doctor', '--listen', await freeAddress()], {
    ok: true,
    findings,
  })
  ok(found.length > 3, 'it looks at several things')
  await json(1, ['doctor', '--data', 'none-here', '--http', http], { ok: false }, { env: {} })
})

group('up: in memory, with an end, logs for collectors, and one of the mesh that owns all', async () => {
  const free = await freeAddress()
  const args = [
    'up',
    '--memory',
    '--http',
    'off',
    '--for',
    '2s',
    '--log-format',
    'json',
    '--handlers',
    'handlers.mjs',
  ]
  const brief = start([...args, '--listen', free, '--ownership', 'single', '--own-token-only'], {
    CARILLON_SECRET: 'what only these nodes know',
  })
  same(await brief.ended, 0, `its exit code: ${brief.err}`)
  const lines = brief.out
    .trimEnd()
    .split('\n')
    .map(line => JSON.parse(line))
  fits(
    lines,
    listOf({ level: oneOf('info', 'warn', 'error', 'fatal'), time: aText, pid: brief.child.pid, msg: aText }),
  )
})

group('up: with a database as store', async () => {
  const server = await startPostgres()
  if (server === undefined) return leaveOut('--store', 'PostgreSQL')
  const env = { CARILLON_STORE: server.database(), CARILLON_TOKEN: 'a-token-of-my-own' }
  const at = await freeAddress()
  const stored = start(['up', '--handlers', 'handlers.mjs', '--http', at, '--json'], env)
  fits(await started(stored), { url: `http://${at}` })
  const there = { env: { CARILLON_URL: `http://${at}`, CARILLON_TOKEN: env.CARILLON_TOKEN } }
  await json(0, ['schedule', 'echo', '--wait', '--payload', '1'], { result: 1 }, there)
  stored.child.kill('SIGTERM')
  same(await stored.ended, 0, 'its exit code')
})

nextStage()

group('up ends', async () => {
  up.child.kill('SIGTERM')
  same(await up.ended, 0, 'its exit code')
  ok(!(await readFile(join(cwd, 'data/TOKEN'), 'utf8')).includes(' '), 'its token stays')
})

await judge({ atOnce: 4 })
