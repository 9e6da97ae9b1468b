/**
 * Writes the archives with the given package. Do not run it again to make a check pass: add new archives instead.
 *
 *     node make.mjs PATH-TO-PACKAGE-ROOT SCRATCH-DIR
 *
 * Each archive has the data twice: `closed` by close(), and `killed` by SIGKILL. Beside each, expected.json has what the node answered just before.
 * The standalone directory is plain when closed and encrypted when killed. Needs Linux and `unshare`.
 */

import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { carillon, load, root, scratch, sleep, TOKEN, until } from '../kit.mjs'
import {
  AGES,
  answersOf,
  BACKFILL,
  CALENDARS,
  encryption,
  handlersOf,
  OTHERS,
  PAST,
  RECURRING,
  SECRET,
} from './contents.mjs'

const { KIND, END, FOLDER, KINDS = 'one,mesh' } = process.env
const ADDRESSES = [26_951, 26_952, 26_953].map(port => `127.0.0.1:${port}`)
const http = { listen: '127.0.0.1:26950', token: TOKEN }
/** After so long without writes the journal has moved to the index. */
const IDLE_MS = 8000

async function makeAll() {
  for (const kind of KINDS.split(',')) {
    const work = join(scratch, kind)
    for (const end of ['closed', 'killed']) {
      await mkdir(join(work, end), { recursive: true })
      // Another host name and no stack traces keep this machine out of the data.
      const node = [process.execPath, '--stack-trace-limit=0', import.meta.filename, root, scratch]
      const child = spawn('unshare', ['--uts', 'sh', '-c', 'hostname example && exec "$0" "$@"', ...node], {
        env: { ...process.env, HOSTNAME: 'example', KIND: kind, END: end, FOLDER: join(work, end) },
        stdio: 'inherit',
      })
      const [code, signal] = await once(child, 'exit')
      if ((signal ?? code) !== (end === 'killed' ? 'SIGKILL' : 0))
        throw new Error(`${kind}, ${end} ended with ${signal ?? code}`)
    }
    const flags = [
      '--sort=name',
      '--owner=0',
      '--group=0',
      '--numeric-owner',
      '--mtime=2000-01-01',
      '-C',
      work,
    ]
    execFileSync('tar', [...flags, '-czf', join(import.meta.dirname, `${kind}.tgz`), 'closed', 'killed'])
  }
}

/** On a busy machine an acknowledgement may come too late; repeating the call tells the outcome. */
async function again(call) {
  for (;;) {
    try {
      return await call()
    } catch (error) {
      if (!['NOT_DURABLE', 'NOT_OWNER', 'UNCONFIRMED'].includes(error.code)) throw error
    }
  }
}

async function start() {
  const { createNode } = await load()
  const common = { handlers: handlersOf('first'), log: false, keep: { age: AGES, failures: AGES } }
  if (KIND === 'one')
    return [
      await createNode({
        ...common,
        dataDir: join(FOLDER, '1'),
        http,
        ...(END === 'killed' && { encryption }),
      }),
    ]
  return Promise.all(
    ADDRESSES.map((listen, i) =>
      createNode({
        ...common,
        ...{ dataDir: join(FOLDER, `${i + 1}`), listen, mesh: { secret: SECRET, expect: 3 } },
        join: ADDRESSES.filter(each => each !== listen),
        ...(i === 0 && { http }),
      }),
    ),
  )
}

async function make() {
  const nodes = await start()
  const [node] = nodes
  const isWhole = ({ mesh }) =>
    mesh === null ||
    (mesh.stores.length === 3 && mesh.ranges.belowReplicas + mesh.ranges.copying + mesh.ranges.unsure === 0)
  const whole = () =>
    until(
      async () => (await Promise.all(nodes.map(each => each.status()))).every(isWhole),
      'all copies are there',
    )
  const runOf = (id, test) =>
    until(async () => (await node.runs(id).catch(() => [])).some(test), `${id}: ${test}`, 30_000)
  const waits = run => run.state === 'waiting'
  const completed = run => run.state === 'completed'
  const change = (method, ...args) => {
    const requestId = crypto.randomUUID()
    return again(() => node[method](...args, { requestId }))
  }
  await whole()

  for (const [name, calendar] of Object.entries(CALENDARS))
    await again(() => node.calendars.set(name, calendar))
  await change('schedule', [...RECURRING, ...OTHERS])
  await change('skip', 'skips', '2050-01-01..2050-01-02')
  await change('trigger', 'load')
  await change('schedule', PAST)
  await change('pause', 'past')
  const backfill = await again(() => node.backfill('past', BACKFILL))
  for (const id of ['named', 'sleeps', 'large', 'held', 'held:as-it-is', 'strict:parent'])
    await runOf(id, waits)
  const child = await until(
    async () => (await Array.fromAsync(node.tasks({ name: 'child' })))[0]?.id,
    'the child is there',
  )
  await runOf(child, waits)
  for (const id of ['load', 'first', 'over', 'strict:done']) await runOf(id, completed)
  for (const each of nodes) each.handle('changed', handlersOf('second').changed)
  await sleep(2000)
  for (const id of ['held', 'held:as-it-is']) {
    await change('send', id, 'go', 'went')
    await runOf(id, run => run.held !== undefined)
  }

  // What follows stays in the journal of a killed node.
  await sleep(IDLE_MS)
  await change('skip', 'skips', '2050-01-03T02:30')
  await change('send', 'named', 'answer', 'early')
  await runOf('named', run => waits(run) && run.steps.length === 4)
  if (END === 'killed') {
    await change('schedule', { id: 'cut', name: 'cut', guarantee: 'exactly-once' })
    await runOf('cut', run => run.steps?.[0]?.state === 'completed')
  }
  await again(() => node.freeze({ for: '30 days', why: 'the database moves', wait: END === 'closed' }))
  await sleep(2000)
  await whole()

  if (END === 'closed') {
    await carillon(['backup', join(FOLDER, 'backup.carillon')], node.http.url)
    await writeFile(join(FOLDER, 'export.jsonl'), await carillon(['export'], node.http.url))
  }
  const listed = (await Array.fromAsync(node.tasks())).map(({ id }) => id)
  const ids = [...new Set([...listed, 'strict:done', 'over'])].filter(id => id !== 'cut').sort()
  const previews = {}
  for (const { id, name, keep, payload, guarantee, first, jitter, ...schedule } of RECURRING)
    if (schedule.except ?? schedule.only)
      previews[id] = { schedule, instants: await node.preview(schedule, 12) }
  const { now, store, mesh, freeze } = await node.status()
  const expected = {
    ...{
      now,
      store,
      mesh: mesh?.id,
      freeze,
      child,
      listed,
      previews,
      backfill: backfill.instants.map(({ at, id }) => ({ at, id })),
    },
    answers: await answersOf(node, ids),
  }
  await writeFile(join(FOLDER, 'expected.json'), `${JSON.stringify(expected, null, 1)}\n`)
  if (END === 'killed') process.kill(process.pid, 'SIGKILL')
  await Promise.all(nodes.map(each => each.close({ graceMs: 0 })))
}

await (KIND === undefined ? makeAll() : make())
process.exit(0)
