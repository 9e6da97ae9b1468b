/**
 * Opens copies of one.tgz with a version of Carillon: its rules, calendars, skips, first runs, backfills, completions, messages and its freeze
 * have to be there, and to go on.
 *
 *     node data.mjs PATH-TO-PACKAGE-ROOT SCRATCH-DIR
 *
 * Each is opened in a process of its own: with the clock minutes after it was written, within the freeze, and at the end of the first week of 2050.
 */

import { execFileSync, spawnSync } from 'node:child_process'
import { mkdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import {
  fits,
  group,
  judge,
  load,
  nextStage,
  ok,
  root,
  same,
  scratch,
  until,
} from '../../shared/early-kit.mjs'
import { ALL_YEARS, handlersOf, OTHERS, OWED, WEEK, WHY } from './contents.mjs'

const { FOLDER, WHEN } = process.env
const expectedIn = folder => JSON.parse(readFileSync(join(folder, 'expected.json'), 'utf8'))

function openAll() {
  let [held, all, isWhole] = [0, 0, true]
  for (const end of ['closed', 'killed'])
    for (const when of ['then', '2050']) {
      const into = join(scratch, `${end}-${when}`)
      mkdirSync(into)
      execFileSync('tar', ['-xzf', join(import.meta.dirname, 'one.tgz'), '-C', into, end])
      const folder = join(into, end)
      // Within the office hours, outside of which nothing of theirs is made up for.
      const clock = when === 'then' ? expectedIn(folder).now + 300_000 : Date.UTC(2050, 0, 7, 15)
      const preload = new URL('../../shared/clock.mjs', import.meta.url).href
      const { stdout, status } = spawnSync(
        process.execPath,
        ['--import', preload, import.meta.filename, root, into],
        {
          env: { ...process.env, FOLDER: folder, WHEN: when, CLOCK: clock, CLOCK_SET_AT: Date.now() },
          stdio: ['ignore', 'pipe', 'inherit'],
          encoding: 'utf8',
        },
      )
      const lines = stdout.trimEnd().split('\n')
      const [, its = 0, of = 1] = /^(\d+) of (\d+) groups hold$/.exec(lines.pop()) ?? []
      for (const line of lines) console.log(`${end}, opened ${when}: ${line}`)
      held += Number(its)
      all += Number(of)
      isWhole &&= status === 0
    }
  console.log(`${held} of ${all} groups hold`)
  process.exitCode = isWhole && held === all ? 0 : 1
}

const runs = []
const runsOf = what => runs.filter(run => run.what === what)
const instantsOf = what => runsOf(what).map(({ at }) => at)
const dayAndTime = at => new Date(at).toISOString().slice(8, 16)
const hasRun = (what, times = 1) => until(() => runsOf(what).length >= times, `${what} runs`, 120_000)

async function open() {
  const expected = expectedIn(FOLDER)
  const { createNode } = await load()
  const handlers = handlersOf((what, run) =>
    runs.push({ what, at: run.scheduledAt, isBackfill: run.backfilled }),
  )
  const node = await createNode({ dataDir: join(FOLDER, 'data'), handlers, log: false })
  const resultOf = async id => {
    const ended = async () => (await node.runs(id)).find(({ endedAt }) => endedAt !== null)
    return (await until(ended, `${id} ends`, 120_000)).result
  }
  const order = (id, answer) => ({ charge: { paid: 7 }, note: `for ${id}`, answer })

  group('it is the same store, with its calendars', async () => {
    same((await node.status()).store, expected.store, 'the store')
    same(expected.calendars.length, 2, 'the number of calendars that were written')
    fits(await node.calendars.list(), expected.calendars, 'the calendars')
  })
  if (WHEN === 'then') addFrozen(node, expected)
  else addWeek(node, expected)
  nextStage()

  group('a first run that was owed comes, and backfills that waited, oldest first', async () => {
    await hasRun('first:owed')
    await hasRun('past', 2)
    fits(
      runsOf('past'),
      [2022, 2023].map(year => ({ at: Date.UTC(year, 5, 1, 9), isBackfill: true })),
    )
  })
  group('a task with `when` has kept its completion, and is told of the next', async () => {
    same((await node.task('report')).waitsFor, ['rates'], 'what it waits for')
    await node.trigger('rates')
    await hasRun('report')
  })
  group('runs go on with the messages that they had got', async () => {
    same(await resultOf('order:told'), order('order:told', { by: 'Zoë' }))
    for (const id of WHEN === 'then' ? ['order'] : ['order', 'order:early']) {
      await node.send(id, 'approved', 'yes')
      same(await resultOf(id), order(id, 'yes'))
    }
  })
  nextStage()

  group('nothing has run that was done before, skipped or closed', async () => {
    await node.freeze({ for: '1h' })
    const owed = ['first:owed', 'past', 'past', 'rates', 'report']
    const week = WEEK.flatMap(({ task, instants }) => instants.split(' ').map(() => task.id))
    const wanted = WHEN === 'then' ? owed : [...owed, ...week, 'spread', 'order:early charge']
    same(runs.map(({ what }) => what).sort(), wanted.sort(), 'what has run')
  })
  await judge({ nodes: [node] })
}

function addFrozen(node, expected) {
  group('the freeze holds, with its reason', async () => {
    fits((await node.status()).freeze, { ...expected.freeze, why: WHY }, 'the freeze')
    fits(await node.frozen(), { isStill: true })
  })
  group('every task is there, with all its fields, and no other', async () => {
    const byId = tasks => tasks.toSorted((a, b) => (a.id < b.id ? -1 : 1))
    ok(expected.tasks.length > WEEK.length + OTHERS.length, 'all tasks were written')
    fits(byId(await Array.fromAsync(node.tasks())), byId(expected.tasks), 'the tasks')
  })
  nextStage()
  group('a deploy changes nothing, and a backfill repeats nothing', async () => {
    const tasks = [...WEEK.map(({ task }) => task), ...OTHERS.filter(({ name }) => name === 'echo'), OWED]
    fits(
      await node.schedule(tasks),
      tasks.map(({ id }) => ({ id, status: 'exists' })),
    )
    // Who had an attempt is written later than its end, and a kill may come first.
    const backfilled = expected.backfilled.map(({ worker: _, node: _node, ...run }) => run)
    same(backfilled.length, 2, 'the number of backfills that were written')
    fits(await Array.fromAsync(node.runs({ tag: 'backfill:past' })), backfilled, 'past backfills')
    const { instants } = await node.backfill('past', ALL_YEARS)
    same(
      instants.map(({ state }) => state === 'new'),
      [false, false, false, false],
      'which of its instants are new',
    )
  })
  nextStage()
  group('nothing runs until the thaw', async () => {
    same(runs, [], 'what has run')
    fits(await node.thaw(), { thawed: true })
  })
}

function addWeek(node, expected) {
  group('the freeze is over', async () => same((await node.status()).freeze, undefined, 'the freeze'))
  for (const { task, instants } of WEEK)
    group(`${task.id} makes up for its instants`, async () => {
      await hasRun(task.id, instants.split(' ').length)
      same(instantsOf(task.id).map(dayAndTime).sort().join(' '), instants, 'its instants')
    })
  group('the quiet minute is the one that was chosen', async () => {
    const { schedule } = expected.tasks.find(({ id }) => id === 'spread')
    await hasRun('spread')
    same(instantsOf('spread'), [Date.UTC(2050, 0, 6, 9) + schedule.autoJitter.byMs], 'its instants')
  })
}

if (FOLDER === undefined) openAll()
else await open()
