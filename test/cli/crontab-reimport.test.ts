/**
 * Tests reimporting a crontab that this version or 0.1.0 imported. Each line must match its existing task, and changed
 * times are reported.
 */

import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import {
  firstShiftedOccurrence,
  planImport,
  tasksFromEntries,
  tasksNewerThan,
} from '../../src/cli/crontab/import-plan.ts'
import { machineZone } from '../../src/cli/machine.ts'
import { CarillonError } from '../../src/errors.ts'
import { parseCrontab } from '../../src/model/task/crontab/parse.ts'
import type { CronSchedule } from '../../src/model/task/schedule/schedule.ts'
import { carillon, FakeNode, NOW } from './fake-node.ts'

const AUTO = { gap: 'auto', overlap: 'auto' } as const

/** The tasks and ids that version 0.1.0 created from these lines. */
const OLD = [
  ['81eef2a3bf9d5c9c', '*/15 2 * * *', 'echo poll'],
  ['4578a4a5f66944dd', '30 2 * * *', 'echo backup '],
  ['2da773c67fbeb77d', '0 9 * * *', 'echo report'],
  ['2da773c67fbeb77d-2', '0 9 * * *', 'echo report'],
  ['850e67d08a071b9c', '40 3 * * *', 'meteo nice /srv/sums'],
  ['2599f60c653de58a', '0 * * * *', 'cat', 'in \n'],
] as const

async function nodeOfOld(): Promise<FakeNode> {
  const node = new FakeNode()
  const made = OLD.map(([hash, cron, command, stdin]) => ({
    id: `crontab:crontab:${hash}`,
    name: 'command',
    payload: { command, ...(stdin === undefined ? {} : { stdin }), env: {}, shell: '/bin/sh' },
    cron,
    tz: 'UTC',
    overlap: 'allow',
    retry: false,
    tags: ['crontab:crontab'],
  }))
  await node.schedule(made)
  return node
}

const importing = (node: FakeNode, stdin: string, zone: string, ...flags: string[]) =>
  carillon(['import', 'crontab', '-', '--name', 'crontab', '--prune', ...flags], { node, stdin, zone })

test('a task imported by version 0.1.0 is updated in place, and changed run times are listed', async () => {
  const node = await nodeOfOld()
  const ids = [...node.tasksById.keys()].sort()
  const text = OLD.map(([, cron, command, stdin]) =>
    `${cron} ${command}${stdin === undefined ? '' : `%${stdin.trimEnd()}`}`.trimEnd(),
  ).join('\n')
  const { out, err } = await importing(node, text, 'America/New_York')
  expect(out).toContain('0 added, 6 changed, 0 unchanged\n')
  expect([...node.tasksById.keys()].sort()).toEqual(ids)
  expect(err).toContain('-:3 now runs at 2026-11-27 09:00 America/New_York instead of 2026-11-28 09:00 UTC, ')
  // An hourly schedule has the same run times in both zones.
  expect(err).not.toContain('-:6 ')
  const again = await importing(node, text, 'America/New_York')
  expect(again.out).toContain('0 added, 0 changed, 6 unchanged\n')
  expect(again.err).toBe('')
})

test('a line keeps its task if its user name was previously parsed as part of the command', async () => {
  const node = await nodeOfOld()
  const { out } = await importing(
    node,
    '40 3 * * * meteo nice /srv/sums\n',
    'UTC',
    '--form',
    'system',
    '--force',
  )
  expect(out).toContain('0 added, 1 changed, 0 unchanged, 5 removed')
  const [task] = node.tasksById.values()
  expect(task).toMatchObject({
    id: 'crontab:crontab:850e67d08a071b9c',
    payload: { command: 'nice /srv/sums' },
  })
})

test.each([
  ['0 9 * * * echo a', '0 9 * * *  echo a \t'],
  ['0 9 * * * echo a b', '0\t9 * * * echo  a   b'],
  ['0 9 * * * cat%x', '0 9 * * * cat%x '],
])('whitespace does not change the task id: %j and %j', async (one, other) => {
  const node = new FakeNode()
  await importing(node, `${one}\n`, 'UTC')
  const ids = [...node.tasksById.keys()]
  expect((await importing(node, `${other}\n`, 'UTC')).out).not.toContain('removed')
  expect([...node.tasksById.keys()]).toEqual(ids)
})

test('removing one of two lines with the same command leaves the other task unchanged', async () => {
  const node = new FakeNode()
  await importing(node, '0 1 * * * same\n0 2 * * * same\n', 'UTC')
  const { out } = await importing(node, '0 2 * * * same\n', 'UTC')
  expect(out).toContain('0 added, 0 changed, 1 unchanged, 1 removed')
})

test.each([
  [
    'in half of UTF-16',
    Buffer.from('\ufeff0 9 * * * echo a\n', 'utf16le').subarray(0, 21),
    /incomplete character/,
  ],
  [
    'with its end lost',
    Buffer.concat([Buffer.from('0 9 * * * a\n'), Buffer.alloc(99)]),
    /contains NUL characters/,
  ],
])('a file %s is rejected entirely', async (_, content, why) => {
  const node = await nodeOfOld()
  const path = fileAt('crontab', content)
  const { code, err } = await carillon(['import', 'crontab', path, '--prune'], { node })
  expect([code, err]).toEqual([2, expect.stringMatching(why)])
  expect(node.tasksById.size).toBe(OLD.length)
})

const LINES = '# der K\u00fcster l\u00e4utet\n0 9 * * * echo a\n30 9 * * *\techo b'

test.each([
  ['UTF-8 with a mark', Buffer.from(`\ufeff${LINES}`)],
  ['UTF-16', Buffer.from(`\ufeff${LINES}`, 'utf16le')],
  ['Latin-1, in its comment', Buffer.from(LINES, 'latin1')],
  ['lines that end as on Windows', Buffer.from(LINES.replaceAll('\n', '\r\n'))],
])('a file in %s is imported', async (_, content) => {
  const node = new FakeNode()
  const path = fileAt('crontab', content)
  const { code, err } = await carillon(['import', 'crontab', path], { node })
  expect([code, err]).toEqual([0, ''])
  const commands = [...node.tasksById.values()].map(({ payload }) => (payload as { command: string }).command)
  expect(commands).toEqual(['echo a', 'echo b'])
})

test('a Latin-1 line is rejected and its existing task is kept', async () => {
  const node = new FakeNode()
  const text = '0 9 * * * echo \u00fc\n0 10 * * * b\n'
  await carillon(['import', 'crontab', fileAt('crontab', Buffer.from(text))], { node })
  const path = fileAt('crontab', Buffer.from(text, 'latin1'))
  const { out, err } = await carillon(['import', 'crontab', path, '--prune'], { node })
  expect(err).toContain(':1 was not imported: is not valid UTF-8. Save the file as UTF-8')
  expect(out).toContain('0 added, 0 changed, 1 unchanged, 1 kept unchanged because of an invalid line')
  expect(node.tasksById.size).toBe(2)
})

const FIVE = [1, 2, 3, 4, 5].map(hour => `0 ${hour} * * * /srv/job-${hour}\n`).join('')

test.each([
  ['is empty', '', 'the file is empty, but an earlier import created 5 tasks'],
  ['has lost its text, but for comments', '# jobs\n', 'the file is empty'],
  [
    'has lost more than half of its lines',
    FIVE.slice(0, 42),
    'only 2 lines are left in the file, but an earlier import created 5 tasks',
  ],
  ['is cut off within a command', FIVE.slice(0, -3), 'the file appears to be truncated on line 5'],
  ['is cut off within a time', FIVE.slice(0, 89), 'the file appears to be truncated on line 5'],
])('a file that %s changes nothing without --force', async (_, left, why) => {
  const node = new FakeNode()
  await importing(node, FIVE, 'UTC')
  const before = JSON.stringify([...node.tasksById])
  const held = await importing(node, left, 'UTC')
  expect([held.code, held.err]).toEqual([1, expect.stringContaining(`Nothing was imported from -: ${why}`)])
  expect(JSON.stringify([...node.tasksById])).toBe(before)
  expect((await importing(node, left, 'UTC', '--force')).out).toMatch(/[1-5] removed/)
})

test('replacing every line removes the old tasks', async () => {
  const node = new FakeNode()
  await importing(node, FIVE, 'UTC')
  const { out } = await importing(node, FIVE.replaceAll('/srv/', '/srv/v2/').trimEnd(), 'UTC')
  expect(out).toContain('5 added, 0 changed, 0 unchanged, 5 removed')
})

test.each([
  ['etc/cron.d/php', 'system'],
  ['etc/crontab', 'system'],
  ['var/spool/cron/crontabs/ann', 'user'],
])('the path %s implies the %s format', async (place, form) => {
  const path = fileAt(place, '0 9 * * * mytool run\n')
  const { out, err } = await carillon(['import', 'crontab', path, '--json'], { node: new FakeNode() })
  expect(JSON.parse(out)).toMatchObject({
    form,
    lines: [{ command: form === 'user' ? 'mytool run' : 'run' }],
  })
  expect(err).toBe('')
})

test('a dry run needs no node, unless one is named', async () => {
  const connect = async () => {
    throw new CarillonError('UNREACHABLE', 'nobody there')
  }
  const stdin = '0 9 * * * echo a\n'
  const argv = ['import', 'crontab', '-', '--dry-run']
  const without = await carillon([...argv, '--data', '/nowhere'], { stdin, env: {}, nodes: { connect } })
  expect([without.code, without.out]).toEqual([0, expect.stringContaining('1 added')])
  expect(without.err).toContain('not compared with existing tasks')
  const named = await carillon([...argv, '--url', 'http://127.0.0.1:1'], {
    stdin,
    env: {},
    nodes: { connect },
  })
  expect(named.code).toBe(3)
})

test('the first changed run time is found, even at a distant daylight saving transition', () => {
  const cron = (pattern: string, tz: string, dst: CronSchedule['dst'] = AUTO): CronSchedule => ({
    kind: 'cron',
    pattern,
    tz,
    dst,
  })
  const moved = (one: CronSchedule, other: CronSchedule) => firstShiftedOccurrence(one, other, 'a', NOW)
  const paris = cron('*/15 2 * * *', 'Europe/Paris')
  expect(moved(paris, paris)).toBeUndefined()
  expect(moved(paris, { ...paris, dst: { gap: 'skip', overlap: 'both' } })).toEqual({
    from: Date.parse('2027-03-28T01:00:00Z'),
    to: Date.parse('2027-03-29T00:00:00Z'),
  })
  expect(moved(cron('0 * * * *', 'UTC'), cron('0 * * * *', 'Europe/Paris'))).toBeUndefined()
  expect(moved(cron('0 * * * *', 'UTC'), cron('0 * * * *', 'Asia/Kolkata'))).toBeDefined()
})

test.each([
  [undefined, 'Europe/Paris', { zone: 'Europe/Paris' }],
  ['', 'UTC', { zone: 'UTC' }],
  [':America/New_York', 'America/New_York', { zone: 'America/New_York' }],
  ['UTC', 'UTC', { zone: 'UTC' }],
  ['CET-1CEST', 'UTC', { zone: 'UTC', doubt: expect.stringContaining('CET-1CEST') }],
  [undefined, undefined, { zone: 'UTC', doubt: expect.stringContaining('localtime') }],
])('TZ %j, which Node resolves to %j, gives %j', (tz, found, zone) => {
  expect(machineZone(tz, found)).toEqual(zone)
})

function fileAt(place: string, content: string | Buffer): string {
  const root = mkdtempSync(join(tmpdir(), 'carillon-crontab-'))
  onTestFinished(() => rmSync(root, { recursive: true, force: true }))
  const path = join(root, place)
  mkdirSync(dirname(path), { recursive: true })
  writeFileSync(path, content)
  return path
}

const linesOf = (text: string, label?: string, tz = 'UTC') =>
  tasksFromEntries(parseCrontab(text, { form: 'user', tz }).entries, 'crontab.web', NOW, label).lines

async function nodeWith(text: string, label?: string): Promise<FakeNode> {
  const node = new FakeNode()
  await node.schedule(linesOf(text, label).map(({ options }) => options))
  return node
}

test("an import into a machine's own crontab keeps the jobs on that machine", async () => {
  const node = await nodeWith('0 1 * * * a\n', 'machine-web')
  await carillon(['import', 'crontab', '-', '--name', 'crontab.web'], {
    node,
    stdin: '0 2 * * * a\n0 3 * * * b\n',
  })
  expect([...node.tasksById.values()].map(({ policy }) => policy.label)).toEqual([
    'machine-web',
    'machine-web',
  ])
})

test("a reload restores a task's machine label", async () => {
  const existing = [...(await nodeWith('0 1 * * * a\n')).tasksById.values()]
  expect(planImport(linesOf('0 1 * * * a\n', 'machine-web'), existing, NOW).lines[0].verdict).toBe('changed')
})

test.each([
  ['0 1 * * * b\n', 1],
  ['0 2 * * * a\n', 1],
  ['X=1\n0 1 * * * a\n', 1],
  ['0 1 * * * a\n0 1 * * * b\n', 0],
])('an older copy %j in another time zone would undo %i newer tasks', async (text, count) => {
  const [task] = (await nodeWith('0 1 * * * a\n')).tasksById.values()
  const plan = planImport(linesOf(text, undefined, 'Asia/Tokyo'), [task], NOW)
  expect(tasksNewerThan(task.createdAt - 1, plan, [task])).toHaveLength(count)
  expect(tasksNewerThan(task.createdAt + 1, plan, [task])).toEqual([])
})
