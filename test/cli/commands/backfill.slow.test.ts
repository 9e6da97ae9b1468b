/** Tests `carillon backfill` and how other commands display backfills. */

import { expect, test } from 'vitest'
import { shellHandler } from '../../../src/adapters/shell/shell.ts'
import type { Run } from '../../../src/index.ts'
import { fileOf, realNode } from './real-node.ts'

const DAYS = ['--since', '2020-12-01', '--until', '2020-12-03']
const NIGHTLY = { id: 'nightly', name: 'work', cron: '30 23 * * *', tz: 'America/New_York' }

test('backfill previews occurrences, runs each once and records them in the history', async () => {
  const { node, cli } = await realNode({ work: (run: Run) => new Date(run.scheduledAt).toISOString() })
  await node.schedule(NIGHTLY)
  expect((await cli('backfill', 'nightly', ...DAYS, '--dry-run')).out.split('\n')).toEqual([
    '2020-12-01 23:30:00  would run',
    '2020-12-02 23:30:00  would run',
    '2020-12-03 23:30:00  would run',
    '3 occurrences of nightly (America/New_York) would run, one at a time',
    '',
  ])
  const ran = await cli('backfill', 'nightly', ...DAYS, '--wait')
  expect(ran).toMatchObject({
    code: 0,
    out: expect.stringContaining('2020-12-03 23:30:00  completed  "2020-12-04T04:30'),
  })
  expect((await cli('backfill', 'nightly', ...DAYS)).out).toMatch(
    /completed\nAlready backfilled: 3 of 3 completed/,
  )
  expect((await cli('ls')).out).not.toContain('backfill')
  expect((await cli('ls', '--tag', 'backfill:nightly')).out.match(/backfill of 2020/g)).toHaveLength(3)
  expect((await cli('runs', 'nightly', '--since', '1h')).out.match(/ backfilled /g)).toHaveLength(3)
})

test('a backfilled command receives its scheduled time, and a failure sets the exit code', async () => {
  const { node, cli } = await realNode({ command: shellHandler({ allow: true }) })
  const command =
    'echo $CARILLON_SCHEDULED_AT $CARILLON_BACKFILLED; test $CARILLON_SCHEDULED_AT != 2020-12-03T04:30:00.000Z'
  await node.schedule({ ...NIGHTLY, name: 'command', payload: { command, as: 'cron' }, retry: false })
  const ran = await cli('backfill', 'nightly', ...DAYS, '--wait')
  expect(ran).toMatchObject({
    code: 1,
    out: expect.stringMatching(/completed {2}2020-12-02T04:30:00.000Z 1\n.*failed.*\n.*completed/),
  })
  expect((await cli('backfill', 'nightly', ...DAYS)).out).toContain(
    'carillon retry --all --tag backfill:nightly',
  )
})

test('an unfinished backfill continues after export and import', async () => {
  const [from, ran] = [await realNode({}), [] as number[]]
  await from.node.schedule(NIGHTLY)
  const { instants } = await from.node.backfill('nightly', { since: '2020-12-01', until: '2020-12-03' })
  const file = fileOf((await from.cli('export')).out)
  const to = await realNode({})
  expect(await to.cli('schedule', '--force', '--file', file)).toMatchObject({
    code: 0,
    err: '',
  })
  to.node.handle('work', (run: Run) => void ran.push(run.backfilled ? run.scheduledAt : 0))
  await to.cli('backfill', 'nightly', ...DAYS, '--wait')
  expect((await to.cli('backfill', 'nightly', ...DAYS)).out).toContain('Already backfilled')
  expect(ran).toEqual(instants.map(({ at }) => at))
})

test.each([
  [[], /--since is required/],
  [['--since', 'tomorrow'], /--since is in the future/],
  [['--since', '2020-12-03', '--until', '2020-12-01'], /--until must not be earlier than --since/],
  [[...DAYS, '--dry-run', '--wait'], /--wait cannot be combined with --dry-run/],
])('%j is a usage error', async (flags, message) => {
  const { node, cli } = await realNode({})
  await node.schedule(NIGHTLY)
  expect(await cli('backfill', 'nightly', ...flags)).toMatchObject({
    code: 2,
    err: expect.stringMatching(message),
  })
})

test('occurrences excluded by a calendar are reported, including a first run', async () => {
  const { node, cli } = await realNode({ work: () => undefined })
  await node.calendars.set('closed', { dates: ['2020-12-02 Feast', '2021-01-01..2099-12-31'] })
  const flags = '--id t --cron @daily --except closed --first now --start 2100-01-01T00:00Z'.split(' ')
  expect((await cli('schedule', 'work', ...flags)).out).toContain(
    'will not run immediately, because its calendars',
  )
  await node.calendars.set('closed', { dates: '2020-12-02 Feast' })
  await node.schedule({ id: 't', name: 'work', cron: '@daily', except: 'closed' })
  expect((await cli('backfill', 't', ...DAYS, '--dry-run')).out).toMatch(
    /^2020-12-01 .*would run\n2020-12-02 .*no run: .*\(Feast\)\n2020-12-03 .*would run\n/,
  )
})

test('runs shows the occurrence of each backfilled run', async () => {
  const { node, cli } = await realNode({ work: () => undefined })
  await node.schedule({ id: 'yearly', name: 'work', cron: '0 12 1 6 *' })
  await cli('backfill', 'yearly', '--since', '2020-01-01', '--until', '2020-12-31', '--wait')
  expect((await cli('runs', '--tag', 'backfill:yearly')).out).toMatch(/completed .* for 2020-06-01 /)
})
