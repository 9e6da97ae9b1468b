import { expect, test } from 'vitest'
import { realNode } from '../commands/real-node.ts'
import { filesOf } from './dry-run.ts'

const exported = (...documents: object[]): string[] =>
  filesOf({ 'jobs.json': documents.map((each, i) => JSON.stringify({ _id: `${i}`, ...each })).join('\n') })
const yearly = (pattern: string) => ({ name: 'mail', type: 'single', repeatInterval: pattern, nextRunAt: 1 })

test('a dry run changes nothing, and a repeated import applies only differences', async () => {
  const { node, cli } = await realNode({ mail: () => 'sent' })
  const importing = async (line: string, ...flags: string[]) =>
    (await cli('import', 'graphile-worker', ...filesOf({ crontab: line }), ...flags)).out
      .trimEnd()
      .split('\n')
      .at(-1)
  const line = '0 0 29 2 * mail ?queue=a&fill=1h&priority=1 {to: 1}'
  expect(await importing(line, '--dry-run')).toBe(
    'Nothing was changed: 1 added, 0 changed, 0 unchanged. Same run times as the source for the next year: 1 of 1 pattern',
  )
  expect(await importing(line, '--strict')).toMatch(/^Nothing was changed/)
  expect(await node.task('graphile-worker:mail')).toBeNull()
  expect(await importing(line)).toMatch(/^1 added/)
  expect(await importing(line)).toMatch(/^0 added, 0 changed, 1 unchanged/)
  for (const other of [line.replace('1h', '2h'), line.replace('to', 'cc'), line.replace('0 0', '0 1')])
    expect(await importing(other)).toMatch(/^0 added, 1 changed/)
  expect(await node.task('graphile-worker:mail')).toMatchObject({
    schedule: { pattern: '0 1 29 2 *' },
    tenant: 'a',
  })
})

test('a due job runs once after it is resumed, however often it is imported', async () => {
  const payloads: unknown[] = []
  const { node, cli } = await realNode({ mail: run => void payloads.push(run.payload) })
  const files = exported({ name: 'mail', nextRunAt: '2020-01-01T00:00:00Z', data: 7 }, yearly('0 0 29 2 *'))
  const { tasks } = JSON.parse((await cli('import', 'agenda', ...files, '--paused', '--json')).out)
  expect(tasks[1].remarks).toMatchObject([
    { reason: expect.stringContaining('carillon trigger agenda:mail') },
  ])
  const states = () => Promise.all(tasks.map(async ({ options }) => (await node.task(options.id))?.state))
  expect(await states()).toEqual(['paused', 'paused'])
  expect((await cli('import', 'agenda', ...files)).err).toContain('stays paused until')
  expect(await states()).toEqual(['paused', 'paused'])
  await cli('resume', '--all', '--tag', 'import:agenda')
  await expect.poll(states).toEqual(['completed', 'scheduled'])
  for (const flags of [[], ['--paused']])
    expect((await cli('import', 'agenda', ...files, ...flags)).out).toContain(
      '0 added, 0 changed, 2 unchanged',
    )
  expect(await states()).toEqual(['completed', 'scheduled'])
  expect(payloads).toEqual([7])
})

test('import reports missing handlers, fails for rejected jobs and requires command support for commands', async () => {
  const { node, cli } = await realNode({})
  const { code, err } = await cli(
    'import',
    'agenda',
    ...exported(yearly('0 0 29 2 *'), { ...yearly('often'), name: 'b' }),
  )
  expect(code).toBe(1)
  expect(err).toContain('Handlers missing on this node: mail')
  expect(err).toMatch(/^b \(.*\) was not imported/m)
  expect(await node.task('agenda:mail')).not.toBeNull()
  const timer = await cli('import', 'systemd', ...filesOf({ 'a.timer': '[Timer]\nOnCalendar=*-02-29' }))
  expect([timer.code, timer.err]).toEqual([1, expect.stringContaining('carillon up --commands')])
  expect(await node.task('systemd:a')).toBeNull()
})

test('import rejects an invalid name, time zone or address before reading', async () => {
  const { cli } = await realNode({})
  expect((await cli('import', 'agenda', '-', '--name', 'a b')).err).toContain('--name')
  expect((await cli('import', 'agenda', '-', '--tz', 'Mars')).err).toContain("--tz 'Mars'")
  expect((await cli('import', 'bullmq', 'queues')).err).toContain('must be a URL such as redis://')
})
