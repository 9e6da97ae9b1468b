/** Tests `--when` and `--jitter auto`, and how commands display such tasks. */

import { expect, test } from 'vitest'
import { fileOf, realNode } from './real-node.ts'

const handlers = { work: (): void => undefined }
const REPORT = ['schedule', 'work', '--id', 'report', '--when', 'load,rates']

test('a task with --when is scheduled, listed, shown, previewed and explained', async () => {
  const { cli } = await realNode(handlers)
  await cli('schedule', 'work', '--id', 'load', '--cron', '@yearly')
  expect(await cli(...REPORT)).toMatchObject({
    out: 'scheduled report, to run when load and rates have completed\n',
    err: expect.stringMatching(/^carillon: The dependency 'rates' does not exist yet/),
  })
  await cli('trigger', 'load', '--wait')
  await expect.poll(async () => (await cli('show', 'report')).out).toMatch(/waits for +rates\n/)
  expect((await cli('ls')).out).toMatch(/report .*when load and rates/)
  expect((await cli('preview', 'report')).out).toMatch(
    /^Task report has no scheduled times.* It is waiting for rates\.\n$/,
  )
  expect((await cli('explain', 'report')).out).toMatch(
    /waiting for its dependencies\n +The task waits until rates has/,
  )
  expect(await cli('schedule', 'work', '--id', 'load', '--when', 'report')).toMatchObject({
    code: 2,
    err: expect.stringContaining('creates a dependency cycle'),
  })
})

test('a task with --when keeps its dependencies after export and import', async () => {
  const [from, to] = [await realNode(handlers), await realNode(handlers)]
  await from.cli(...REPORT, '--max', '2')
  const { out } = await from.cli('export')
  expect(JSON.parse(out)).toMatchObject({ id: 'report', when: { all: ['load', 'rates'] }, max: 2 })
  for (let i = 0; i < 2; i++)
    expect(await to.cli('schedule', '--file', fileOf(out))).toMatchObject({
      code: 0,
      err: '',
    })
  const ran = to.node.result('report')
  await to.node.schedule(['load', 'rates'].map(id => ({ id, name: 'work' })))
  expect((await ran).state).toBe('completed')
})

test('--jitter auto appears in preview and survives an edited export', async () => {
  const [from, to] = [await realNode(handlers), await realNode(handlers)]
  await from.cli('schedule', 'work', '--id', 'digest', '--cron', '0 9 * * *', '--jitter', 'auto')
  const instants = async ({ cli }: typeof from): Promise<string> =>
    (await cli('preview', 'digest', '--json')).out
  expect((await from.cli('preview', 'digest')).out).toMatch(
    /^Automatic jitter delays each occurrence by \w+\./,
  )
  await to.cli(
    'schedule',
    '--file',
    fileOf(JSON.stringify({ ...JSON.parse((await from.cli('export')).out), payload: 2 })),
  )
  expect(await instants(to)).toBe(await instants(from))
})

test.each([
  [['--when', 'load', '--when', 'rates, stock'], /when load, rates and stock have/],
  [['--when', '0 9 * * *'], /use --cron/],
  [['--when', '22:00'], /use --at/],
  [['--after', 'load'], /use --when load/],
  [['--every', '1h', '--jitter', 'automatic'], /Expected auto or/],
])('%j is accepted or fails with a suggestion', async (flags, text) => {
  const { out, err } = await (await realNode(handlers)).cli('schedule', 'work', ...flags)
  expect(out + err).toMatch(text)
})
