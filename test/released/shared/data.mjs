/**
 * Opens copies of a release's archives with the package under test. Everything must be there, and waiting runs must finish.
 *
 *     node test/released/VERSION/data.mjs PATH-TO-PACKAGE-ROOT SCRATCH-DIR
 *
 * Each case runs in its own process, with the clock set to shortly after the data was written, or 400 days later.
 * Today's date does not matter.
 */

import { execFileSync, spawnSync } from 'node:child_process'
import { mkdir, readFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import {
  AMBIENT,
  BULKY,
  KEYED,
  LIMITS,
  META,
  newHandlersOf,
  occurrence,
  PAGE_SIZE,
  ROWS,
  STOPS_AT,
} from './additions.mjs'
import { AGES, answersOf, BACKFILL, encryption, FAR, handlersOf, hashOf, LARGE, SECRET } from './contents.mjs'
import {
  carillon,
  fits,
  freeAddress,
  group,
  load,
  root,
  runGroups,
  same,
  scratch,
  TOKEN,
  until,
} from './kit.mjs'
import { startPostgres } from './postgres.mjs'

export const [SOON, LATER] = ['soon', 'later']
const LATER_MS = 400 * 86_400_000

/** A release overrides the settings in which its archives differ. */
const DEFAULTS = {
  extension: 'tar.xz',
  /** The age of the data in a SOON case. */
  soonMs: 300_000,
  isEncrypted: kind => kind === 'encrypted',
  hasShortLines: () => false,
  /** Whether the archives have the state of additions.mjs. */
  hasAdditions: true,
  /** The sources that keep the progress of `when`. */
  sourcesWithWhen: ['store', 'backup'],
  /** The name of the task that was running when the node was killed. */
  interrupted: 'interrupted',
  /** Whether the backups have the steps of the finished run of `hosts`. */
  backupsHaveSteps: true,
  /** Further options of the node with this index. A standalone node also gets the name of its archive. */
  nodeOptions: () => ({}),
  postgresOptions: {},
  /** Whether the release's own groups check this task. */
  hasOwnGroup: () => false,
  groupsBeforeDeploy: () => undefined,
  groupsAfterThaw: () => undefined,
}

/**
 * `script` is the calling file, whose `data` folder has the archives. Each of the `cases` lists the archive, how its node ended, when it is
 * opened, and which source is opened.
 */
export function checkData(settings) {
  const release = { ...DEFAULTS, ...settings }
  const { CASE, FOLDER } = process.env
  return CASE === undefined ? openAll(release) : openOne(release, release.cases[CASE], FOLDER)
}

const expectedIn = async folder => JSON.parse(await readFile(join(folder, 'expected.json'), 'utf8'))

async function openAll({ script, cases, extension, soonMs, hasShortLines }) {
  let [held, all, isClean] = [0, 0, true]
  let postgres
  for (const [i, [kind, end, after, source]] of cases.entries()) {
    const name = `${kind}, ${end}, ${source}${after === LATER ? ', later' : ''}`
    if (!name.includes(process.env.ONLY ?? '')) continue
    const into = join(scratch, `${i}`)
    await mkdir(into)
    execFileSync('tar', ['-xf', join(dirname(script), 'data', `${kind}.${extension}`), '-C', into, end])
    const { now, stoppedAt = now } = await expectedIn(join(into, end))
    let store
    if (kind === 'postgres') {
      postgres ??= await startPostgres()
      store = postgres.create(`case${i}`, await readFile(join(into, end, 'dump.sql'), 'utf8'))
    }
    const clock = ['--import', new URL('clock.mjs', import.meta.url).href]
    const { stdout, status, signal } = spawnSync(process.execPath, [...clock, script, root, into], {
      env: {
        ...process.env,
        ONLY: '',
        CASE: i,
        SHORT_LINES: hasShortLines(kind, end),
        STORE: store,
        FOLDER: join(into, end),
        CLOCK: stoppedAt + (after === SOON ? soonMs : LATER_MS),
        CLOCK_SET_AT: Date.now(),
      },
      stdio: ['ignore', 'pipe', 'inherit'],
      encoding: 'utf8',
      timeout: 1_800_000,
    })
    const lines = stdout.split('\n').filter(Boolean)
    const count = /^(\d+) of (\d+) groups hold$/.exec(lines.at(-1))
    for (const line of count ? lines.slice(0, -1) : [...lines, `did not open (${signal ?? status})`])
      console.log(`${name}: ${line}`)
    held += Number(count?.[1] ?? 0)
    all += Number(count?.[2] ?? 1)
    isClean &&= status === 0
  }
  console.log(`${held} of ${all} groups hold`)
  process.exit(held === all && all > 0 && isClean ? 0 : 1)
}

async function openOne(release, [kind, end, after, source], folder) {
  const { hasAdditions, hasOwnGroup, interrupted, nodeOptions } = release
  const isEncrypted = release.isEncrypted(kind, end)
  const keepsWhen = release.sourcesWithWhen.includes(source)
  const { createNode } = await load()
  const expected = await expectedIn(folder)
  // An export omits dead tasks by default, and dead tasks expire after 30 days.
  const hasDeadTask = source !== 'export' && after === SOON
  const isCompared = id =>
    !/^bulky:|^once:|^hosts:open$/.test(id) && (hasDeadTask || !/^loop:failed|^letter:/.test(id))
  let ambientMeta
  const keep = { age: AGES, failures: AGES }
  const common = {
    ...(hasAdditions && { limits: LIMITS, meta: () => ambientMeta }),
    log: false,
    keep,
    ...nodeOptions(0, kind),
  }
  const isMesh = ['mesh', 'postgres'].includes(kind) && source === 'store'

  // The handlers come later, so that nothing runs before the comparison.
  let nodes
  if (source !== 'store') {
    const http = { listen: await freeAddress(), token: TOKEN }
    nodes = [await createNode({ ...common, dataDir: join(scratch, 'new'), http })]
    const words =
      source === 'backup'
        ? ['restore', join(folder, 'backup.carillon'), '--yes']
        : ['schedule', '--file', join(folder, 'export.jsonl'), '--force']
    await carillon(words, nodes[0].http.url)
  } else if (kind === 'postgres') {
    const options = { ...common, store: process.env.STORE, listen: 'database', ...release.postgresOptions }
    nodes = await Promise.all([0, 1, 2].map(i => createNode({ ...options, ...nodeOptions(i) })))
  } else if (isMesh) {
    const addresses = [await freeAddress(), await freeAddress(), await freeAddress()]
    const optionsOf = (listen, i) => ({
      ...common,
      dataDir: join(folder, `${i + 1}`),
      ...nodeOptions(i),
      listen,
      join: addresses.filter(each => each !== listen),
      mesh: { secret: SECRET },
    })
    nodes = await Promise.all(addresses.map((listen, i) => createNode(optionsOf(listen, i))))
  } else {
    const options = { ...common, dataDir: join(folder, '1') }
    if (isEncrypted) {
      const refusal = await createNode(options).then(
        node => node.close(),
        error => error.code,
      )
      group('it does not open without its key', () => same(refusal, 'STORE_ENCRYPTED'))
    }
    nodes = [await createNode({ ...options, ...(isEncrypted && { encryption }) })]
  }
  const node = nodes.at(-1)
  for (const each of nodes) await each.ready({ signal: AbortSignal.timeout(300_000) })

  const done = []
  const doneAgain = (...steps) =>
    same(
      done.filter(step => steps.includes(step)),
      [],
      'the steps that were repeated',
    )
  const resultOf = async id => {
    const run = await until(
      async () => (await node.runs(id)).find(({ endedAt }) => endedAt !== null),
      `${id} ends`,
    )
    same(run.error ?? run.state, 'completed', id)
    return run.result
  }
  const deploy = handlers => {
    for (const each of nodes)
      for (const [name, handler] of Object.entries(handlers)) each.handle(name, handler)
  }
  const tasksOf = filter => Array.fromAsync(node.tasks(filter))
  const context = {
    nodes,
    node,
    kind,
    end,
    source,
    isSoon: after === SOON,
    expected,
    tasksOf,
    resultOf,
    done,
  }

  release.groupsBeforeDeploy(context)

  if (source === 'store')
    group('it is the same store', async () => {
      if (!isMesh) return same((await node.status()).store, expected.store)
      const isWhole = ({ mesh: { id, stores, ranges } }) =>
        id === expected.mesh &&
        stores.filter(({ state }) => state === 'live').length === 3 &&
        ranges.belowReplicas + ranges.unsure === 0
      await until(
        async () => (await Promise.all(nodes.map(each => each.status()))).every(isWhole),
        'all three nodes have everything',
      )
    })

  group('tasks, runs, steps and calendars are as they were', async () => {
    const ids = (await tasksOf())
      .filter(task => !hasOwnGroup(task))
      .map(({ id }) => id)
      .filter(isCompared)
    same(ids.sort(), expected.listed.filter(isCompared).sort(), 'the ids')
    const wanted = structuredClone(expected.answers)
    const found = await answersOf(
      node,
      (source === 'store' ? Object.keys(wanted.tasks) : expected.listed).filter(isCompared),
    )
    const faults = []
    const compare = (value, want, at) => {
      try {
        fits(value, want, at)
      } catch (error) {
        faults.push(error.message)
      }
    }
    compare(found.calendars, wanted.calendars, 'calendars')
    for (const id of Object.keys(found.tasks)) {
      const [task, runs] = [wanted.tasks[id], wanted.runs[id]]
      // A run that only waits for a worker is not stored, and a held run is queued again as soon as no freeze stops it.
      const isFrozen = source === 'store' && after === SOON
      const isQueued = task?.open.some(
        ({ state, held }) => state === 'queued' || (held !== undefined && !isFrozen),
      )
      // Backups and exports omit `lastRun`. An export also omits the finished runs.
      if (source !== 'store') delete task.lastRun
      if (source === 'backup' && id === 'hosts' && !release.backupsHaveSteps)
        for (const run of runs)
          if (run.endedAt !== null) for (const field of ['steps', 'children']) delete run[field]
      if (!keepsWhen) delete task.waitsFor
      if (source === 'export') delete task.lastSuccess
      const kept = source === 'export' ? runs.filter(({ endedAt }) => endedAt === null) : runs
      compare(
        found.tasks[id],
        isQueued ? { name: task.name, schedule: task.schedule, policy: task.policy } : task,
        `task ${id}`,
      )
      if (!isQueued) compare(found.runs[id], kept, `runs of ${id}`)
    }
    if (faults.length > 0) throw new Error(faults.join('; '))
  })

  if (hasAdditions && source === 'store')
    group('every node lists the audit log', async () => {
      for (const each of nodes)
        fits((await each.audit({ until: expected.now, limit: 1000 })).entries, expected.audit, 'the entries')
      const { entries } = await node.audit({ task: 'orders', call: 'pause' })
      fits(entries, [{ by: 'token' }], 'the pauses of one task')
    })

  if (hasAdditions && source !== 'export')
    group('finished runs are found by payload and meta', async () => {
      for (const where of [{ 'payload.customer': 'cust-5' }, { 'meta.requestId': 'r-18' }])
        fits(
          await Array.fromAsync(node.runs({ where, since: expected.now - 86_400_000 })),
          [{ task: 'searched' }],
          'the matches',
        )
    })

  if (hasAdditions)
    group('doneBy and quiet hours still apply', async () => {
      same((await node.forecast('deadline')).doneBy, Date.parse('2050-01-01T06:00+01:00'), 'the deadline')
      same(
        (await node.task('quiet-hours')).nextAt,
        Date.parse('2050-01-03T09:00+09:00'),
        'the end of the quiet hours',
      )
    })

  group('calendars and skips still apply', async () => {
    for (const [id, { schedule, instants }] of Object.entries(expected.previews))
      same(await node.preview(schedule, 12), instants, id)
    fits(
      await node.skip('skips', undefined, { undo: true }),
      { nextAt: FAR + 2.5 * 3_600_000 },
      'without its skips',
    )
  })

  if (source === 'store')
    group('the freeze lasts until its end', async () => {
      for (const each of nodes)
        fits(await each.status(), { freeze: after === SOON ? expected.freeze : undefined }, 'status')
      same((await node.thaw()).thawed, after === SOON, 'thawed')
    })

  group('blocked runs resume with ignoreStepChanges, or with a matching handler', async () => {
    try {
      deploy({ changed: handlersOf('second').changed })
      // `retry()` rejects while the run is being rechecked, so the next recheck must not be imminent.
      const isHeld = async () =>
        (await node.runs('held:as-it-is')).some(
          ({ state, held, wakeAt }) => state === 'waiting' && held && wakeAt > Date.now() + 1000,
        )
      await until(isHeld, 'the run is held')
      await node.retry('held:as-it-is', { ignoreStepChanges: true })
      same(await resultOf('held:as-it-is'), ['new', 'went'])
    } finally {
      const did = step => done.push(step)
      deploy(handlersOf('last', did, interrupted))
      if (hasAdditions) deploy(newHandlersOf('last', did))
    }
    same(await resultOf('held'), ['old', 'went'])
    doneAgain('held pay')
  })

  group('named waits and large results resume', async () => {
    await node.send('named', 'answer', 'late')
    same(await resultOf('named'), { quote: { sum: 7 }, early: 'early', late: 'late' })
    await node.send('large', 'go')
    same(await resultOf('large'), hashOf(LARGE))
    doneAgain('named quote', 'large fetch')
  })

  group('an exactly-once parent gets the result of its waiting child', async () => {
    await node.send(expected.child, 'go', 'went')
    same(await resultOf('strict:parent'), ['quick', ['begun', 'went']])
    doneAgain(`${expected.child} begin`)
    const followUps = (await tasksOf({ name: 'echo' })).filter(({ payload }) =>
      ['follows', 'of a step'].includes(payload),
    )
    same(followUps.map(({ payload }) => payload).sort(), ['follows', 'of a step'], 'the follow-ups')
  })

  group('a cancelled sleep is undone', async () => {
    same(await node.cancel('sleeps'), true)
    await until(() => done.includes('undo car 7'), 'the step is undone')
  })

  group('the backfill runs in order, once', async () => {
    for (const { id } of expected.backfill) await resultOf(id)
    fits(await node.backfill('past', BACKFILL), {
      instants: expected.backfill.map(each => ({ ...each, state: 'completed' })),
    })
    same(
      done.filter(step => step.startsWith('past')),
      ['past 2021 true', 'past 2022 true', 'past 2023 true'],
    )
  })

  group('`when` remembers what has completed, and `max` what has run', async () => {
    if (!keepsWhen) await node.trigger('load')
    await node.trigger('rates')
    same(await resultOf('report'), 'both are done')
    if (hasAdditions) same(await resultOf('any'), 'one is done')
    if (source !== 'store' || after !== SOON) return
    const over = { id: 'over', name: 'echo', every: '1h', first: 'now', max: 1, keep: AGES }
    fits(await node.schedule(over), { status: 'exists', ended: true })
  })

  if (end === 'killed')
    group('an interrupted exactly-once run ends once', async () => {
      same(await resultOf(interrupted), hashOf(LARGE.slice(0, 1000)))
      doneAgain(`${interrupted} fetch`)
      const followUps = await until(async () => {
        const tasks = await tasksOf({ tag: interrupted })
        return tasks.length > 0 && tasks
      }, 'its follow-up is there')
      fits(followUps, [{ payload: 'last', nextAt: FAR }], 'its follow-ups')
    })

  if (!hasAdditions) return runGroups()

  group('at-most-once tasks keep their state', async () => {
    if (end === 'killed') {
      const run = await until(
        async () => (await node.runs('once:interrupted')).find(({ endedAt }) => endedAt !== null),
        'the run ends',
      )
      same(run.state, 'unknown', 'the interrupted run')
      doneAgain('once:interrupted')
    }
    await node.resume('strict:paused')
    await node.trigger('strict:paused')
    same(await resultOf('strict:paused'), 'resumed')
  })

  group('the payloads of a large commit are intact', async () => {
    for (const { id, payload } of BULKY)
      same(hashOf((await node.task(id))?.payload ?? ''), hashOf(payload), `the hash of ${id}`)
    await node.trigger(BULKY[0].id)
    same(await resultOf(BULKY[0].id), hashOf(BULKY[0].payload))
  })

  group('meta and keys reach handlers and deduplicate', async () => {
    await node.send('meta', 'go')
    same(await resultOf('meta'), [META, META], 'the meta of the run and its child')
    fits(await node.schedule(KEYED), { id: expected.keyed, status: 'exists' }, 'the keyed task')
    ambientMeta = { user: 'second caller' }
    const again = await node.schedule(AMBIENT).finally(() => (ambientMeta = undefined))
    same(again.status, 'exists', 'the task whose ambient meta differs')
  })

  if (hasDeadTask || end === 'killed')
    group('run.each resumes at its checkpoint', async () => {
      const rowsOf = id =>
        done.filter(step => step.startsWith(`${id} `)).map(step => Number(step.split(' ')[1]))
      const rowsFrom = first => Array.from({ length: ROWS - first }, (_, i) => first + i)
      if (hasDeadTask) {
        await node.retry('loop:failed')
        await until(
          async () => (await node.runs('loop:failed')).some(({ state }) => state === 'completed'),
          'the loop completes',
        )
        same(rowsOf('loop:failed'), rowsFrom(STOPS_AT), 'the rows after a retry')
      }
      if (end !== 'killed') return
      // A crash may repeat the current page.
      await resultOf('loop:interrupted')
      const rows = rowsOf('loop:interrupted')
      same(rows, rowsFrom(Math.min(Math.max(rows[0] ?? 0, PAGE_SIZE), STOPS_AT)), 'the rows after a crash')
    })

  if (source !== 'export')
    group('when.per remembers finished and incomplete periods', async () => {
      for (const [id, year] of [
        ['orders', 2021],
        ['prices', 2021],
        ['prices', 2022],
      ])
        await resultOf((await node.backfill(id, occurrence(year, 12))).instants[0].id)
      const wanted = 'period 2022-05-31T22:00:00.000Z'
      await until(() => done.includes(wanted), 'the incomplete period runs', 60_000)
      same(
        done.filter(step => step.startsWith('period')),
        [wanted],
        'the periods',
      )
    })

  if (source === 'store')
    group('changed rates last until they expire', async () => {
      const wanted = `partner 1/h, bank ${after === SOON ? '7/m' : '400/s'}`
      const ratesOf = ({ limits }) =>
        Object.keys(LIMITS).map(name => `${name} ${limits.find(each => each.name === name)?.rate}`)
      for (const each of nodes)
        await until(async () => ratesOf(await each.status()).join(', ') === wanted, wanted, 60_000)
    })

  release.groupsAfterThaw(context)
  await runGroups()
}
