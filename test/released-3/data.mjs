/**
 * Opens copies of the archives in data/ with the package under test. Everything must be there, and waiting runs must finish.
 *
 *     node data.mjs PATH-TO-PACKAGE-ROOT SCRATCH-DIR
 *
 * Each case runs in its own process, with the clock set to five minutes or 400 days after the data was written. Today's date does not matter.
 */

import { execFileSync, spawnSync } from 'node:child_process'
import { mkdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import {
  AGES,
  answersOf,
  BACKFILL,
  encryption,
  FAR,
  handlersOf,
  hashOf,
  LARGE,
  SECRET,
} from './data/contents.mjs'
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

const [SOON, LATER] = [300_000, 400 * 86_400_000]
/** The archive, how its node ended, how much later it is opened, and what is opened. */
const CASES = [
  ['one', 'closed', SOON, 'directory'],
  ['one', 'killed', SOON, 'directory'],
  ['one', 'killed', LATER, 'directory'],
  ['mesh', 'closed', SOON, 'directory'],
  ['mesh', 'killed', LATER, 'directory'],
  ['mesh', 'closed', SOON, 'backup'],
  ['one', 'closed', SOON, 'export'],
]
const expectedIn = async folder => JSON.parse(await readFile(join(folder, 'expected.json'), 'utf8'))

async function openAll() {
  let [held, all, isClean] = [0, 0, true]
  for (const [i, [kind, end, after, source]] of CASES.entries()) {
    const name = `${kind}, ${end}, ${source}${after === LATER ? ', later' : ''}`
    if (!name.includes(process.env.ONLY ?? '')) continue
    const into = join(scratch, `${i}`)
    await mkdir(into)
    execFileSync('tar', ['-xzf', join(import.meta.dirname, 'data', `${kind}.tgz`), '-C', into, end])
    const { now } = await expectedIn(join(into, end))
    const clock = ['--import', new URL('data/clock.mjs', import.meta.url).href]
    const { stdout, status, signal } = spawnSync(
      process.execPath,
      [...clock, import.meta.filename, root, into],
      {
        env: {
          ...process.env,
          ONLY: '',
          CASE: i,
          FOLDER: join(into, end),
          CLOCK: now + after,
          CLOCK_SET_AT: Date.now(),
        },
        stdio: ['ignore', 'pipe', 'inherit'],
        encoding: 'utf8',
        timeout: 1_800_000,
      },
    )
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

async function openOne([kind, end, after, source], folder) {
  const { createNode } = await load()
  const expected = await expectedIn(folder)
  const common = { log: false, keep: { age: AGES, failures: AGES } }
  const isMesh = kind === 'mesh' && source === 'directory'

  // The handlers come later, so that nothing runs before the comparison.
  let nodes
  if (source !== 'directory') {
    const http = { listen: await freeAddress(), token: TOKEN }
    nodes = [await createNode({ ...common, dataDir: join(scratch, 'new'), http })]
    const words =
      source === 'backup'
        ? ['restore', join(folder, 'backup.carillon'), '--yes']
        : ['schedule', '--file', join(folder, 'export.jsonl'), '--anyway']
    await carillon(words, nodes[0].http.url)
  } else if (isMesh) {
    const addresses = [await freeAddress(), await freeAddress(), await freeAddress()]
    const optionsOf = (listen, i) => ({
      ...common,
      dataDir: join(folder, `${i + 1}`),
      listen,
      join: addresses.filter(each => each !== listen),
      mesh: { secret: SECRET },
    })
    nodes = await Promise.all(addresses.map((listen, i) => createNode(optionsOf(listen, i))))
  } else {
    const options = { ...common, dataDir: join(folder, '1') }
    if (end === 'killed') {
      const refusal = await createNode(options).then(
        node => node.close(),
        error => error.code,
      )
      group('it does not open without its key', () => same(refusal, 'STORE_ENCRYPTED'))
    }
    nodes = [await createNode({ ...options, ...(end === 'killed' && { encryption }) })]
  }
  const node = nodes.at(-1)
  await node.ready({ signal: AbortSignal.timeout(300_000) })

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

  if (source === 'directory')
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
    same((await tasksOf()).map(({ id }) => id).sort(), expected.listed.toSorted(), 'the ids')
    const wanted = structuredClone(expected.answers)
    const found = await answersOf(node, source === 'directory' ? Object.keys(wanted.tasks) : expected.listed)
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
      const isFrozen = source === 'directory' && after === SOON
      const isQueued = task?.open.some(
        ({ state, held }) => state === 'queued' || (held !== undefined && !isFrozen),
      )
      // Backups and exports carry neither the progress of `when` nor `lastRun`, and an export has nothing of ended runs.
      if (source !== 'directory') for (const field of ['waitsFor', 'lastRun']) delete task[field]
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

  group('calendars and skips still apply', async () => {
    for (const [id, { schedule, instants }] of Object.entries(expected.previews))
      same(await node.preview(schedule, 12), instants, id)
    fits(
      await node.skip('skips', undefined, { undo: true }),
      { nextAt: FAR + 2.5 * 3_600_000 },
      'without its skips',
    )
  })

  if (source === 'directory')
    group('the freeze lasts until its end', async () => {
      for (const each of nodes)
        fits(await each.status(), { freeze: after === SOON ? expected.freeze : undefined }, 'status')
      same((await node.thaw()).thawed, after === SOON, 'thawed')
    })

  group('held runs go on as they are, or with a handler that fits', async () => {
    try {
      deploy({ changed: handlersOf('second').changed })
      const isHeld = async () =>
        (await node.runs('held:as-it-is')).some(({ state, held }) => state === 'waiting' && held)
      await until(isHeld, 'the run is held')
      await node.retry('held:as-it-is', { asItIs: true })
      same(await resultOf('held:as-it-is'), ['new', 'went'])
    } finally {
      deploy(handlersOf('last', step => done.push(step)))
    }
    same(await resultOf('held'), ['old', 'went'])
    doneAgain('held pay')
  })

  group('named waits and large results go on', async () => {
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
    if (source !== 'directory') await node.trigger('load')
    await node.trigger('rates')
    same(await resultOf('report'), 'both are done')
    if (source !== 'directory' || after !== SOON) return
    const over = { id: 'over', name: 'echo', every: '1h', first: 'now', max: 1, keep: AGES }
    fits(await node.schedule(over), { status: 'exists', ended: true })
  })

  if (end === 'killed')
    group('an exactly-once run that was cut off ends once', async () => {
      same(await resultOf('cut'), hashOf(LARGE.slice(0, 1000)))
      doneAgain('cut fetch')
      const followUps = await until(async () => {
        const tasks = await tasksOf({ tag: 'cut' })
        return tasks.length > 0 && tasks
      }, 'its follow-up is there')
      fits(followUps, [{ payload: 'last', nextAt: FAR }], 'its follow-ups')
    })

  await runGroups()
}

await (process.env.CASE === undefined ? openAll() : openOne(CASES[process.env.CASE], process.env.FOLDER))
