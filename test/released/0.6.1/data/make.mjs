/**
 * Writes the archives with the given package. Do not run it again to make a check pass: add new archives instead.
 *
 *     node make.mjs PATH-TO-PACKAGE-ROOT SCRATCH-DIR
 *
 * Each archive has the data twice: `closed` by close(), and `killed` by SIGKILL. Beside each, expected.json has what the node answered just before.
 * `KINDS=one,mesh` selects archives. Needs Linux, root, `unshare` and PostgreSQL.
 */

import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdir, readdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import {
  AMBIENT,
  BULKY,
  INTERRUPTED,
  KEYED,
  LIMITS,
  NEW_TASKS,
  newHandlersOf,
  occurrence,
  STOPS_AT,
} from '../../shared/additions.mjs'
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
} from '../../shared/contents.mjs'
import { carillon, freeAddress, load, root, scratch, sleep, TOKEN, until } from '../../shared/kit.mjs'
import { startPostgres } from '../../shared/postgres.mjs'
import { handleQueues, hasShortLines, hostOf, MAX_MEMORY } from '../../shared/queues.mjs'
import { OWN_OBJECTS, query, readViews } from '../../shared/views.mjs'
import { enableDeferral, hasOwnGroup, writeDeadLetters, writeDeferredCalls } from './additions.mjs'
import { writeBeforeFlush, writeBeforeFreeze, writeInbox, writeLast } from './make-queues.mjs'

const { KIND, END, FOLDER, STORE, KINDS = 'one,encrypted,mesh,postgres' } = process.env
const ADDRESSES = [await freeAddress(), await freeAddress(), await freeAddress()]
const http = { listen: await freeAddress(), token: TOKEN }
/** A journal with at least 1,000 changes is normally flushed to the index within this time. */
const IDLE_MS = 15_000
/** Encrypted data does not compress, so one of its two directories has no filler tasks. */
const FILLER_TASKS = KIND === 'encrypted' && END === 'closed' ? 0 : 200
const done = []
let ambientMeta

async function makeAll() {
  // A made-up host name and boot ID, and no stack traces, keep this machine out of the data.
  await writeFile(join(scratch, 'boot-id'), '00000000-0000-4000-8000-000000000000\n')
  for (const kind of KINDS.split(',')) {
    const work = join(scratch, kind)
    const postgres = kind === 'postgres' ? await startPostgres() : undefined
    const write = async end => {
      const store = postgres?.create(end)
      await mkdir(join(work, end), { recursive: true })
      const setUp =
        'hostname example && mount --bind boot-id /proc/sys/kernel/random/boot_id && exec "$0" "$@"'
      const node = [process.execPath, '--stack-trace-limit=0', import.meta.filename, root, scratch]
      const child = spawn('unshare', ['--uts', '--mount', 'sh', '-c', setUp, ...node], {
        cwd: scratch,
        env: {
          ...process.env,
          HOSTNAME: 'example',
          KIND: kind,
          END: end,
          SHORT_LINES: hasShortLines(kind, end),
          FOLDER: join(work, end),
          STORE: store,
        },
        stdio: 'inherit',
      })
      const [code, signal] = await once(child, 'exit')
      if ((signal ?? code) !== (end === 'killed' ? 'SIGKILL' : 0))
        throw new Error(`${kind}, ${end} ended with ${signal ?? code}`)
      const inbox = store && (await writeInbox(store))
      if (store !== undefined) await writeDeferredCalls(store)
      const file = join(work, end, 'expected.json')
      const expected = { stoppedAt: Date.now(), inbox, ...JSON.parse(await readFile(file, 'utf8')) }
      await writeFile(file, `${JSON.stringify(expected, null, 1)}\n`)
      return { end, store }
    }
    for (const { end, store } of await Promise.all(['closed', 'killed'].map(write))) {
      if (postgres !== undefined) await writeFile(join(work, end, 'dump.sql'), postgres.dump(store))
      const files = await readdir(join(work, end), { recursive: true })
      if (end === 'killed' && kind !== 'postgres' && !files.some(name => name.endsWith('.vlog')))
        throw new Error(`${kind}, killed has no value log`)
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
    execFileSync('tar', [...flags, '-cJf', join(import.meta.dirname, `${kind}.tar.xz`), 'closed', 'killed'], {
      env: { ...process.env, XZ_OPT: '--lzma2=preset=3,dict=64MiB' },
    })
  }
}

/** On a busy machine an acknowledgement may come too late; repeating the call returns the outcome. */
async function again(call) {
  for (;;) {
    try {
      return await call()
    } catch (error) {
      if (!['NOT_DURABLE', 'NOT_OWNER', 'UNCONFIRMED', 'UNREACHABLE'].includes(error.code)) throw error
    }
  }
}

async function start() {
  const { createNode } = await load()
  const handlers = { ...handlersOf('first'), ...newHandlersOf('first', step => done.push(step)) }
  const common = {
    handlers,
    limits: LIMITS,
    meta: () => ambientMeta,
    log: false,
    watchdog: false,
    keep: { age: AGES, failures: AGES },
  }
  const optionsOf = i => ({ ...common, maxMemory: MAX_MEMORY, nodeName: hostOf(i), ...(i === 0 && { http }) })
  if (KIND === 'postgres')
    return Promise.all(
      [0, 1, 2].map(i => createNode({ ...optionsOf(i), store: STORE, listen: 'database', sql: true })),
    )
  if (KIND !== 'mesh')
    return [
      await createNode({
        ...optionsOf(0),
        dataDir: join(FOLDER, '1'),
        ...(KIND === 'encrypted' && { encryption }),
      }),
    ]
  return Promise.all(
    ADDRESSES.map((listen, i) =>
      createNode({
        ...optionsOf(i),
        ...{ dataDir: join(FOLDER, `${i + 1}`), listen, mesh: { secret: SECRET, expect: 3 } },
        join: ADDRESSES.filter(each => each !== listen),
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
    until(async () => (await node.runs(id).catch(() => [])).some(test), `${id}: ${test}`, 60_000)
  const waits = run => run.state === 'waiting'
  const completed = run => run.state === 'completed'
  const change = (method, ...args) => {
    const requestId = crypto.randomUUID()
    return again(() => node[method](...args, { requestId }))
  }
  const context = { nodes, kind: KIND, end: END, change, runOf, done }
  for (const [i, each] of nodes.entries()) handleQueues(each, hostOf(i), 'first', step => done.push(step))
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

  await change('schedule', NEW_TASKS)
  const keyed = (await change('schedule', KEYED)).id
  ambientMeta = { user: 'first caller' }
  await change('schedule', AMBIENT)
  ambientMeta = undefined
  await carillon(['pause', 'orders'], node.http.url)
  await change('pause', 'prices')
  await runOf('meta', waits)
  await runOf('searched', completed)
  await runOf('loop:failed', run => run.state === 'failed')
  // The period in 2021 runs. The period in 2022 lacks `prices`.
  for (const [id, year] of [
    ['orders', 2021],
    ['prices', 2021],
    ['orders', 2022],
  ])
    await runOf((await again(() => node.backfill(id, occurrence(year, 0)))).instants[0].id, completed)
  await runOf('per', completed)
  await carillon(['limit', 'partner', '1/h'], node.http.url)
  await writeDeadLetters(context)
  const early = await writeBeforeFlush(context)

  // The earlier changes reach the index, and the later changes stay in the journal.
  for (let from = 0; from < FILLER_TASKS; from += 200)
    await change(
      'schedule',
      Array.from({ length: 200 }, (_, i) => ({ id: `f${from + i}`, name: 'filler' })),
    )
  await until(
    async () => (await Array.fromAsync(node.tasks({ name: 'filler' }))).length === 0,
    'the filler tasks have finished',
  )
  await sleep(IDLE_MS)
  await change('skip', 'skips', '2050-01-03T02:30')
  await change('send', 'named', 'answer', 'early')
  await change('pause', 'strict:paused')
  await again(() => node.setLimit('bank', { rate: '7/m', for: '30 days' }))
  await runOf('named', run => waits(run) && run.steps.length === 4)
  if (END === 'killed') {
    await change('schedule', { id: 'interrupted', name: 'interrupted', guarantee: 'exactly-once' })
    await runOf('interrupted', run => run.steps?.[0]?.state === 'completed')
    await change('schedule', INTERRUPTED)
    await until(
      () => done.includes(`loop:interrupted ${STOPS_AT}`) && done.includes('once:interrupted'),
      'the handlers have started',
    )
  }
  await writeBeforeFreeze(context)
  await again(() => node.freeze({ for: '30 days', why: 'the database moves', wait: END === 'closed' }))
  await sleep(2000)
  await whole()

  if (END === 'closed') {
    await change('schedule', BULKY)
    if (KIND === 'mesh') await carillon(['backup', join(FOLDER, 'backup.carillon')], node.http.url)
    if (KIND === 'one')
      await writeFile(join(FOLDER, 'export.jsonl'), await carillon(['export'], node.http.url))
  }
  const listed = (await Array.fromAsync(node.tasks()))
    .filter(task => !hasOwnGroup(task))
    .map(({ id }) => id)
    .filter(id => !/^bulky:|^once:/.test(id))
  const ids = [...new Set([...listed, 'strict:done', 'over', 'searched'])]
    .filter(id => !id.endsWith('interrupted'))
    .sort()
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
    ...{
      keyed,
      ...early,
      failure: JSON.parse(await carillon(['failures', '--name', 'letter', '--json'], node.http.url))
        .failures[0].id,
    },
    audit: (await node.audit({ limit: 1000 })).entries,
    answers: await answersOf(node, ids),
  }
  if (KIND === 'postgres') {
    await enableDeferral(STORE)
    await query(STORE, OWN_OBJECTS)
    expected.views = await readViews(STORE)
  }
  Object.assign(expected, await writeLast(context))
  await writeFile(join(FOLDER, 'expected.json'), `${JSON.stringify(expected, null, 1)}\n`)
  if (END === 'killed') {
    // This commit comes last, because a flush would empty the value log.
    await change('schedule', BULKY)
    process.kill(process.pid, 'SIGKILL')
  }
  await Promise.all(nodes.map(each => each.close({ graceMs: 0 })))
}

await (KIND === undefined ? makeAll() : make())
process.exit(0)
