/**
 * Opens copies of the stored data with a version of Carillon: all that was acknowledged has to be there, and to go on.
 *
 *     node data.mjs PATH-TO-PACKAGE-ROOT SCRATCH-DIR
 *
 * Data directories that were closed are opened with the clock a few minutes after they were written, when what is kept for 30 days is there still;
 * those that were cut off, and all databases, with the real clock, however many years later that is. Each time in a process of its own.
 */

import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import {
  aCount,
  aNumber,
  anInstant,
  aText,
  fits,
  freeAddress,
  group,
  judge,
  leaveOut,
  listOf,
  load,
  nextStage,
  ok,
  oneOf,
  root,
  same,
  scratch,
  until,
} from '../shared/early-kit.mjs'
import { ALERTS, FAR, handlersOf, KEYS, SECRET } from './data/contents.mjs'
import { serverFolder, startPostgres, startRedis } from './servers.mjs'

/** KINDS=one,redis: only these. */
const { KIND, KINDS, END, FOLDER, STORE, WHEN } = process.env
const isOld = WHEN === 'then'

async function openAll() {
  const began = Date.now()
  const answers = []
  const [postgres, redis] = await Promise.all([startPostgres(), startRedis()])
  if (postgres === undefined) leaveOut('what PostgreSQL has stored', 'PostgreSQL')
  if (redis === undefined) leaveOut('what Redis has stored', 'Redis')
  const line = async opens => {
    for (const [kind, end, when] of opens)
      if (KINDS === undefined || KINDS.includes(kind)) answers.push(await openedBy(kind, end, when, postgres))
  }
  await Promise.all([
    line([
      ['one', 'closed', 'then'],
      ['one', 'killed', 'now'],
      ...(redis === undefined
        ? []
        : [
            ['redis', 'closed', 'now'],
            ['redis', 'killed', 'now'],
          ]),
    ]),
    line([
      ['mesh', 'closed', 'then'],
      ['mesh', 'killed', 'now'],
      ...(postgres === undefined
        ? []
        : [
            ['postgres', 'closed', 'now'],
            ['postgres', 'killed', 'now'],
          ]),
    ]),
  ])
  const sum = field => answers.reduce((all, answer) => all + answer[field], 0)
  if (process.env.TIMES) console.error(`${Date.now() - began} ms in all`)
  console.log(`${sum('held')} of ${sum('all')} groups hold`)
  process.exit(sum('held') === sum('all') && answers.every(({ code }) => code === 0) ? 0 : 1)
}

/** The URL of a database with what was stored. */
async function restored(kind, folder, postgres) {
  if (kind === 'postgres') {
    const url = postgres.database()
    const dump = await readFile(join(folder, 'dump.sql'), 'utf8')
    // An earlier psql does not know that line of a later pg_dump.
    const text = dump.replace(/^\\(?:un)?restrict .*$/gm, '')
    postgres.run('psql', ['--no-psqlrc', '--quiet', '--set=ON_ERROR_STOP=1', url], text)
    return url
  }
  const own = serverFolder('redis')
  execFileSync('cp', [join(folder, 'dump.rdb'), own])
  // With a log from the start it would look for that alone.
  const server = await startRedis({ folder: own, settings: { appendonly: 'no' } })
  for (const [name, value] of [
    ['appendonly', 'yes'],
    ['appendfsync', 'always'],
  ])
    server.cli('config', 'set', name, value)
  await until(
    () => server.cli('info', 'persistence').includes('aof_rewrite_in_progress:0'),
    'its log is written',
  )
  return server.url
}

async function openedBy(kind, end, when, postgres) {
  const name = `${kind}, ${end}`
  try {
    const into = join(scratch, `${kind}-${end}`)
    await mkdir(into)
    execFileSync('tar', ['-xzf', join(import.meta.dirname, 'data', `${kind}.tgz`), '-C', into, end])
    const folder = join(into, end)
    const store = ['postgres', 'redis'].includes(kind) ? await restored(kind, folder, postgres) : ''
    const { now } = JSON.parse(await readFile(join(folder, 'expected.json'), 'utf8'))
    const clock = when === 'now' ? [] : ['--import', new URL('../shared/clock.mjs', import.meta.url).href]
    const child = spawn(process.execPath, [...clock, import.meta.filename, root, into], {
      env: {
        ...process.env,
        LANE: ['one', 'redis'].includes(kind) ? 1 : 2,
        ...{ KIND: kind, END: end, FOLDER: folder, STORE: store, WHEN: when },
        ...{ CLOCK: now + 300_000, CLOCK_SET_AT: Date.now() },
      },
      stdio: ['ignore', 'pipe', 'inherit'],
    })
    let out = ''
    child.stdout.setEncoding('utf8').on('data', text => {
      out += text
    })
    const [code, signal] = await once(child, 'close')
    const lines = out.trimEnd().split('\n')
    const count = /^(\d+) of (\d+) groups hold$/.exec(lines.pop())
    for (const each of lines) if (each !== '') console.log(`${name}: ${each}`)
    if (count === null) throw new Error(`it ended with ${signal ?? code}`)
    return { held: Number(count[1]), all: Number(count[2]), code }
  } catch (error) {
    console.log(`${name}: ${error.message.slice(0, 500)}`)
    return { held: 0, all: 1, code: 1 }
  }
}

// ------------------------------------------------------------------------------------------------- one of them, opened

const done = []
const http = { listen: await freeAddress(), token: 'a-token-of-my-own' }

async function open(expected) {
  const { createNode } = await load()
  const handlers = handlersOf({ mended: true, did: what => done.push(what) })
  const options = { handlers, log: false }
  if (KIND === 'one') return [await createNode({ ...options, dataDir: join(FOLDER, 'data'), http })]
  if (KIND !== 'mesh') return [await createNode({ ...options, store: STORE, http })]
  const addresses = await Promise.all(expected.addresses.map(freeAddress))
  return Promise.all(
    addresses.map((listen, i) =>
      createNode({
        ...options,
        ...{ dataDir: join(FOLDER, `${i + 1}`), listen, mesh: { secret: SECRET }, network: 'local' },
        join: addresses.filter(each => each !== listen),
        ...(i === 0 ? { http } : {}),
      }),
    ),
  )
}

async function openOne() {
  const expected = JSON.parse(await readFile(join(FOLDER, 'expected.json'), 'utf8'))
  const nodes = await open(expected)
  const node = nodes.at(-1)
  await node.ready()
  const runOf = (id, test = run => run.endedAt !== null) =>
    until(async () => (await node.runs(id).catch(() => [])).find(test), `a run of ${id} like ${test}`)
  const wasThere = ids => expected.tasks.filter(({ id }) => ids.test(id))
  const ofHttp = (path, token) =>
    fetch(`http://${http.listen}/v1/${path}`, { headers: { authorization: `Bearer ${token}` } })

  group('it is the same store', async () => {
    const status = await node.status()
    fits(status, { durable: true, ready: true })
    if (KIND !== 'mesh') return same(status.store, expected.store)
    const { mesh } = await until(async () => {
      const view = await node.status()
      const { stores, ranges } = view.mesh
      return (
        stores.every(({ state }) => state === 'live') && ranges.belowReplicas + ranges.unsure === 0 && view
      )
    }, 'all three are live and have everything')
    fits(mesh, { id: expected.mesh, stores: expected.stores, strict: { voters: listOf(aText), missed: [] } })
  })

  group('every task that waits is there, with all its fields', async () => {
    const far = wasThere(/^(far|young|daily|held)/)
    ok(far.length >= 41, 'forty tasks were written')
    for (const each of far) fits(await node.task(each.id), each, each.id)
    const keyed = expected.tasks.filter(
      ({ keyTtlMs, schedule }) => keyTtlMs !== undefined && schedule.at === FAR,
    )
    fits(await Array.fromAsync(node.tasks({ key: 'order 7 ü' })), keyed)
    const later = expected.tasks.filter(({ tenant }) => tenant === 'later')
    same([later.length, (await Array.fromAsync(node.tasks({ tenant: 'later' }))).length], [3, 3])
    if (isOld)
      fits(await Array.fromAsync(node.tasks({ key: 'doc-17' })), [
        { payload: { v: 1 }, policy: { debounce: {} } },
      ])
  })

  group('alerts, access keys and their roles', async () => {
    fits(await node.alerts.list(), [
      { name: 'night', command: ALERTS.night.command, dead: 7, freeBytes: 5e8 },
      {
        name: 'ops',
        url: /^http:\/\/127\.0\.0\.1:25955/,
        on: ['failed', 'late'],
        lateMs: 300_000,
        againMs: 10_800_000,
      },
    ])
    for (const { name, role } of KEYS) {
      const answer = await ofHttp('caller', expected.keys[name])
      if (name === 'gone') same(answer.status, 401, 'a key that was revoked')
      else fits(await answer.json(), { name, role })
    }
  })

  group('what ran is in the history, and is explained', async () => {
    const ids = isOld
      ? [...new Set(expected.history.map(({ task }) => task))]
      : ['done:1', 'done:strict', 'dead:steps', 'dead:tries']
    ok(ids.length >= 4, 'there is a history')
    for (const id of ids) {
      const wanted = expected.history.filter(({ task }) => task === id)
      const found = await Array.fromAsync(node.runs({ task: id, until: isOld ? undefined : expected.now }))
      for (const run of wanted)
        fits(
          found.find(each => each.id === run.id),
          run,
          run.id,
        )
    }
    fits(await node.explain('done:1'), {
      ...{ verdict: 'ran', at: expected.explained['done:1'].at },
      attempts: [{ attempt: 1, end: 'completed', latenessMs: aNumber }],
    })
    if (!isOld) return
    const completed = list =>
      list.filter(({ name }) => name === 'echo').reduce((sum, each) => sum + each.completed, 0)
    if (END === 'closed')
      same(
        completed(await node.runs({ name: 'echo', since: expected.now - 86_400_000 }).counts()),
        completed(expected.counts),
      )
  })

  group('runs that wait are where they were, with their steps', async () => {
    for (const id of ['order:strict', 'trip']) {
      const [was] = expected.runs[id]
      const [run] = await node.runs(id)
      fits(run, {
        id: was.id,
        state: 'waiting',
        steps: was.steps.map(({ name, kind, state, result }) => ({ name, kind, state, result })),
      })
    }
    same((await node.runs('trip'))[0].wakeAt, expected.runs.trip[0].wakeAt, 'until when it sleeps')
  })

  nextStage()

  group('steps go on behind what was done', async () => {
    await node.send('order', 'approved', 'yes')
    fits((await runOf('order', ({ state }) => state === 'completed')).result, {
      ...{ charge: { paid: 7 }, note: 'kept', answer: 'yes', parcel: 'a parcel', version: 1 },
    })
    await node.send('order:strict', 'note', 1)
    await node.send('order:strict', 'approved', 2)
    fits(await runOf('order:strict', ({ state }) => state === 'completed'), {
      result: { charge: { paid: 8 }, note: 1, answer: 2 },
    })
    const [early] = await node.runs('order:early')
    fits(early, { scheduledAt: FAR })
    fits(await runOf('parent', ({ state }) => state === 'completed'), { result: ['a child', 'another'] })
    same(
      done.filter(what => /^(order|order:strict|trip) (charge|car)$/.test(what)),
      [],
      'what is done once more',
    )
  })

  group('what waited for a handler runs, in its order', async () => {
    fits(await runOf('waits'), { state: 'completed', result: 'for a handler' })
    const inTurn = () => done.filter(what => what.startsWith('in turn'))
    await until(() => inTurn().length >= 3, 'all three have run')
    same([...new Set(inTurn())], ['in turn 1', 'in turn 2', 'in turn 3'])
    fits(await node.task('retry:far'), { state: 'scheduled', open: [{ state: 'retrying', attempt: 1 }] })
  })

  group('what failed can be driven again, behind its steps', async () => {
    const [was] = expected.runs['dead:steps']
    if (!isOld) return fits(was, { state: 'failed' })
    const failures = await (await ofHttp('failures', http.token)).json()
    fits(
      failures.failures.map(({ name }) => name).sort(),
      list => list.includes('fails') && list.includes('half'),
    )
    same(await node.retry('dead:steps'), was.id)
    fits(await runOf('dead:steps', ({ state }) => state === 'completed'), {
      id: was.id,
      result: { first: 1, second: 2 },
    })
    same(
      done.filter(what => what === 'dead:steps first'),
      [],
      'what is done once more',
    )
    await node.retry('dead:tries')
    fits(await runOf('dead:tries', ({ state }) => state === 'completed'), {
      attempt: 4,
      result: { payload: { a: 1, b: 2 } },
    })
  })

  group('keys count still', async () => {
    fits(await node.schedule({ name: 'echo', key: 'done' }), { id: expected.keyed, status: 'exists' })
    fits(await node.schedule({ name: 'mail', key: 'order 7 ü', payload: 'another' }), { status: 'exists' })
  })

  if (END === 'killed')
    group('what was cut off goes on as was promised', async () => {
      fits(await runOf('cut:at-least-once'), { state: 'completed', attempt: 2 })
      fits(await runOf('cut:exactly-once'), {
        state: 'completed',
        attempt: 2,
        result: { attempt: 2, fence: aText },
      })
      fits(await runOf('cut:at-most-once'), { state: 'unknown', attempt: 1 })
      fits(await runOf('cut:steps'), { state: 'completed', result: { first: 'kept', attempt: aCount } })
      same(
        done.filter(what => what === 'cut:steps first'),
        [],
        'what is done once more',
      )
    })

  nextStage()

  group('held, triggered and cancelled as before', async () => {
    same(await node.resume('held'), true)
    fits(await node.task('held'), { state: 'scheduled', nextAt: FAR })
    const run = await node.trigger('daily')
    fits(await runOf('daily', ({ id }) => id === run), { manual: true, state: oneOf('running', 'completed') })
    for (const id of ['trip', 'far:1']) same(await node.cancel(id), true, id)
    await until(async () => (await node.task('trip')) === null, 'it is cancelled')
    fits(await node.status(), { now: anInstant })
  })

  await judge({ nodes })
}

if (KIND === undefined) await openAll()
else await openOne()
