import { expect, test } from 'vitest'
import { Fields } from '../../../src/cli/imports/fields.ts'
import { HandlerNames } from '../../../src/cli/imports/handlers.ts'
import { parseCrontab } from '../../../src/model/task/crontab/parse.ts'
import type { TaskView } from '../../../src/model/task/views.ts'
import { dryRun, remarked } from './dry-run.ts'

test('reports unread fields, wrong types and competing spellings', () => {
  const fields = new Fields({
    off: false,
    on: 'maybe',
    mode: 'c',
    part: 'text',
    a_b: 1,
    aB: 2,
    usual: 1,
    unusual: 2,
    empty: {},
  })
  expect([
    fields.flag('on'),
    fields.choice('mode', ['a']),
    fields.at('part').text('x'),
    fields.number('ab'),
  ]).toEqual([undefined, undefined, undefined, 2])
  fields.ignoreDefaults({ usual: 1, unusual: 1 })
  expect(
    fields
      .remarks()
      .map(({ field }) => field)
      .sort(),
  ).toEqual(['a_b', 'mode', 'off', 'on', 'part', 'unusual'])
})

test.each(['01/02/2030', '2030-02-30T00:00:00Z', 'next 1', 20300131, 1893456000, {}])(
  'rejects the ambiguous date %j',
  at => {
    expect(() => new Fields({ at }).instant('at')).toThrow('Write it like')
  },
)

test('reads a date without a zone as UTC, and reports it', () => {
  const fields = new Fields({ at: '2030-01-01 09:00' })
  expect([fields.instant('at'), fields.remarks().length]).toEqual([Date.UTC(2030, 0, 1, 9), 1])
})

test('keeps the handlers of two queues apart, also across imports', () => {
  const draft = (queue: string) => ({ options: { name: 'send' }, queue, remarks: [] })
  const task = (name: string, queue: string) =>
    ({ name, policy: { tags: [`queue:${queue}`] } }) as unknown as TaskView
  const [mail, sms] = [draft('mail'), draft('sms')]
  expect(new HandlerNames([sms], []).chooseName(sms, undefined)).toEqual({ name: 'send', remarks: [] })
  expect(new HandlerNames([mail, sms], []).chooseName(sms, undefined).name).toBe('sms.send')
  expect(new HandlerNames([sms], [task('send', 'mail')]).chooseName(sms, undefined).name).toBe('sms.send')
  expect(new HandlerNames([sms], []).chooseName(sms, task('sms.send', 'sms')).name).toBe('sms.send')
  expect(new HandlerNames([mail, sms], []).chooseName(mail, task('send', 'mail')).name).toBe('send')
})

test('import graphile-worker reports long integers, repeated options and tasks that share a handler', async () => {
  const { tasks } = await dryRun('graphile-worker', {
    crontab: '# jobs\r0 0 * * * a-b ?max=1&max=2 {id: 9007199254740993}\r0 0 * * * a/b',
  })
  expect(tasks[0]?.options.payload).toEqual({ id: '9007199254740993' })
  expect(remarked(tasks[0])).toEqual(['handler', 'max', 'payload'])
})

test('import agenda reports a claimed job and data that changes its type', async () => {
  const at = { $date: '2030-01-01T00:00:00Z' }
  const { tasks } = await dryRun('agenda', {
    'a.json': JSON.stringify({ _id: '1', name: 'a', nextRunAt: at, lockedAt: at, data: { at } }),
  })
  expect(remarked(tasks[0])).toEqual(['data', 'lockedAt'])
})

test('a crontab reports the BSD settings that are not carried', () => {
  const { warnings } = parseCrontab('CRON_WITHIN=60\n@daily -n ls\n@daily -s ls\n', { form: 'user' })
  expect(warnings.map(({ line }) => line)).toEqual([1, 2])
})
