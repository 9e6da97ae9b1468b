/** Tests command aliases and the parsing of time options. */

import { describe, expect, test } from 'vitest'
import { normalizeArgv } from '../../src/cli/command-names.ts'
import { candidatesOf } from '../../src/cli/complete.ts'
import { parseTimeArg } from '../../src/cli/instants.ts'
import { carillon, FakeNode, NOW, run } from './fake-node.ts'

describe('command aliases', () => {
  test.each([
    ['list', 'ls'],
    ['rm nightly', 'cancel nightly'],
    ['run nightly --wait', 'trigger nightly --wait'],
    ['tail nightly', 'logs --follow nightly'],
    ['top', 'runs --state=running'],
    ['log -f nightly', 'logs -f nightly'],
    ['describe nightly', 'show nightly'],
    ['next nightly', 'preview nightly'],
    ['alerts delete ops', 'alert remove ops'],
    ['key list', 'keys ls'],
    ['runs nightly', 'runs nightly'],
    ['--url http://h:1 --json ls --tag a', 'ls --url http://h:1 --json --tag a'],
    ['version', '--version'],
    ['--json version', '--version'],
    ['help', '--help'],
    ['help rm', 'cancel --help'],
    ['help keys add', 'keys add --help'],
    ['help keys', 'keys --help'],
    ['help lss', 'lss'],
    ['-h ls', 'ls --help'],
    ['show nightly --nonsense --help', 'show --help'],
    ['schedule --command x -- --help', 'schedule --command x -- --help'],
  ])('%s: %s', (typed, plain) => {
    expect(normalizeArgv(typed.split(' '))).toEqual(plain.split(' '))
  })

  test.each([
    ['lisst', "unknown command 'lisst': did you mean list?"],
    ['start nightly', '`carillon up` to start a node, `trigger ID` to run a task now'],
    ['stop', '`carillon pause ID` or `cancel ID` to stop a task'],
    ['ls --output json', 'use --json'],
  ])('%s fails with a suggestion', async (typed, answer) => {
    const { code, err } = await carillon(typed.split(' '))
    expect([code, err]).toEqual([2, expect.stringContaining(answer)])
  })

  test("appear only in the command's own help, and complete only if no command matches", async () => {
    expect((await carillon(['help', 'cancel'])).out).toContain('\nOther names: rm, remove, delete, kill\n')
    expect((await carillon(['help'])).out).not.toContain('delete')
    const values = async (...words: string[]) =>
      (await candidatesOf(words, async () => [])).values.map(([value]) => value)
    expect(await values('rem')).toEqual(['remove'])
    expect(await values('re')).not.toContain('remove')
    expect(await values('rm', '--ta')).toEqual(['--tag'])
    expect(await values('help', 'sch')).toEqual(['schedule'])
  })

  test('run with a handler name suggests schedule', async () => {
    const { code, err } = await carillon(['run', 'email.send'], { node: new FakeNode() })
    expect([code, err]).toEqual([1, expect.stringContaining('`carillon schedule email.send`')])
  })
})

test('--state accepts displayed state names and common aliases', async () => {
  const node = new FakeNode()
  await node.schedule([
    { id: 'well', name: 'report', cron: '0 9 * * *' },
    { id: 'ill', name: 'report', cron: '0 9 * * *' },
    { id: 'over', name: 'report' },
  ])
  const change = (id: string, fields: object) =>
    node.tasksById.set(id, { ...(node.tasksById.get(id) as never), ...fields } as never)
  change('ill', { lastRun: { state: 'failed', endedAt: NOW, failures: 3 } })
  change('over', { state: 'dead', nextAt: null })
  const ids = async (state: string) => {
    const { out } = await carillon(['ls', '--state', state, '--json'], { node })
    return (JSON.parse(out) as { id: string }[]).map(({ id }) => id)
  }
  expect(await ids('failed')).toEqual(['ill', 'over'])
  expect(await ids('dead')).toEqual(['over'])
  expect(await ids('pending')).toEqual(['well', 'ill'])
  node.tasksById.set('open', {
    ...(node.tasksById.get('well') as never as object),
    id: 'open',
    open: [run({ id: 'open@1', task: 'open', state: 'queued', startedAt: null })],
  } as never)
  expect((await carillon(['runs', '--state', 'pending'], { node })).out).toContain('open')
})

test('ambiguous times resolve to the past or future, depending on the option', () => {
  // A Friday, 13:00 in Paris.
  const read = (text: string) =>
    (['past', 'future'] as const).map(side =>
      new Date(parseTimeArg(text, '--since', { now: NOW, zone: 'Europe/Paris', side }))
        .toISOString()
        .slice(0, 16),
    )
  expect(read('22:00')).toEqual(['2026-11-26T21:00', '2026-11-27T21:00'])
  expect(read('9am')).toEqual(['2026-11-27T08:00', '2026-11-28T08:00'])
  expect(read('22:00 UTC')).toEqual(['2026-11-26T22:00', '2026-11-27T22:00'])
  expect(read('1h')).toEqual(['2026-11-27T11:00', '2026-11-27T13:00'])
  expect(read('friday 18:00')).toEqual(['2026-11-20T17:00', '2026-11-27T17:00'])
  for (const [text, at] of [
    ['yesterday', '2026-11-25T23:00'],
    ['tomorrow 9:30', '2026-11-28T08:30'],
    ['2 hours ago', '2026-11-27T10:00'],
    ['in 2 hours', '2026-11-27T14:00'],
    ['2026-12-01', '2026-11-30T23:00'],
    ['2026-12-01 22:00', '2026-12-01T21:00'],
    ['2026-12-01T22:00:00Z', '2026-12-01T22:00'],
    ['2026-12-01 22:00 Europe/London', '2026-12-01T22:00'],
    [String(NOW), '2026-11-27T12:00'],
  ] as const)
    expect(read(text), text).toEqual([at, at])
  // From ten to eleven, asked at half past ten.
  const halfPast = { now: Date.UTC(2026, 10, 27, 22, 30), zone: 'UTC', side: 'past' } as const
  const since = parseTimeArg('22:00', '--since', halfPast)
  expect(parseTimeArg('23:00', '--until', { ...halfPast, since }) - since).toBe(3_600_000)
  expect(parseTimeArg('22:00', '--until', { ...halfPast, since: since - 7 * 86_400_000 })).toBe(since)
  for (const text of ['25:00', '22', 'soon', '13pm'])
    expect(() => read(text), text).toThrow(`--since is '${text}'. Expected a time like`)
  for (const text of ['2026-02-30', '2026-02-30 09:00', '20260230T090000Z'])
    expect(() => read(text), text).toThrow(`'${text}': there is no such day (2026-02 has 28 days)`)
  expect(() => read('2026-13-01')).toThrow('there is no month 13')
  expect(() => read('1797873992')).toThrow('1797873992000')
})

test('schedule accepts times of day and relative dates', async () => {
  const node = new FakeNode()
  await carillon(['schedule', 'report', '--id', 'a', '--at', '22:00', '--tz', 'Europe/Paris'], { node })
  expect(node.tasksById.get('a')?.nextAt).toBe(Date.UTC(2026, 10, 27, 21))
  const made = await carillon(['schedule', 'report', '--id', 'b', '--at', 'tomorrow'], { node })
  expect(made.out).toContain("Times without an offset use this machine's time zone, UTC")
  const shift = ['--every', '10m', '--start', '11:00', '--end', '13:00']
  await carillon(['schedule', 'report', '--id', 'c', ...shift], { node })
  const noon = Date.UTC(2026, 10, 28, 12)
  expect(node.tasksById.get('c')?.schedule).toMatchObject({ start: noon - 3_600_000, end: noon + 3_600_000 })
  // An anchor may be a phase, which only the task's definition knows.
  const week = ['--every', '1w', '--anchor', '378000000']
  expect((await carillon(['schedule', 'report', ...week], { node })).code).toBe(0)
})

describe('preview', () => {
  const lines = async (pattern: string, from: string, ...more: string[]) => {
    const { out } = await carillon(['preview', pattern, '--tz', 'Europe/Paris', '--from', from, ...more])
    return out
      .trimEnd()
      .split('\n')
      .map(line => line.replace(/ {2}(in|\d+d).*ago| {2}in .*$/, ''))
  }

  test('explains how a daylight saving transition affects the occurrence', async () => {
    expect(await lines('30 2 * * *', '2027-03-27', '--count', '2')).toEqual([
      '2027-03-27 02:30:00 Europe/Paris  2027-03-27T01:30:00Z',
      '2027-03-28  the clocks of Europe/Paris go forward by 1h: 02:30 does not exist: the occurrence runs at 03:30',
      '2027-03-28 03:30:00 Europe/Paris  2027-03-28T01:30:00Z',
    ])
    const [skipped] = await lines('30 2 * * *', '2027-03-28', '--count', '1', '--dst-gap', 'skip')
    expect(skipped).toContain('the occurrence is skipped')
    const twice = await lines('30 2 * * *', '2027-10-31', '--count', '2', '--dst-overlap', 'both')
    expect(twice).toEqual([
      '2027-10-31  the clocks of Europe/Paris go back by 1h: 02:30 occurs twice: the task runs both times',
      '2027-10-31 02:30:00 Europe/Paris  2027-10-31T00:30:00Z',
      '2027-10-31 02:30:00 Europe/Paris  2027-10-31T01:30:00Z',
    ])
  })

  test('omits daylight saving notes that do not affect the schedule', async () => {
    expect(await lines('0 9 1 * *', '2027-01-01', '--count', '12')).toHaveLength(12)
    expect((await lines('0 9 * * *', '2027-03-28', '--count', '1'))[0]).toMatch(/go forward by 1h$/)
  })

  test('treats a single word as an interval or a task id', async () => {
    expect((await carillon(['next', '6h', '--count', '1'])).out).toBe('2026-11-27T18:00:00Z  in 6h\n')
    const { addresses, err } = await carillon(['next', 'nightly'])
    expect([addresses.length, err]).toEqual([1, expect.stringContaining("Task 'nightly' was not found")])
    expect((await carillon(['next', '*/5'])).err).toContain('has 1 field')
  })

  test("counts a task's remaining runs from its next occurrence", async () => {
    const node = new FakeNode()
    await node.schedule([{ id: 'few', name: 'report', cron: '0 9 * * *', max: 3 }])
    const { out } = await carillon(['preview', 'few', '--from', '2026-11-29', '--json'], { node })
    expect((JSON.parse(out) as { instants: number[] }).instants).toEqual([
      Date.UTC(2026, 10, 29, 9),
      Date.UTC(2026, 10, 30, 9),
    ])
  })
})
