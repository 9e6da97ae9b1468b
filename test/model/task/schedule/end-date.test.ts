import { expect, test } from 'vitest'
import { parseEndTimeArg } from '../../../../src/cli/instants.ts'
import { readInclusiveEnd } from '../../../../src/model/task/schedule/instant.ts'
import { occurrences } from '../../../../src/model/task/schedule/recurrence.ts'
import { meshOf } from '../../../testing/meshes.ts'

test.each([{ cron: '0 9 * * *' }, { rrule: 'FREQ=DAILY;BYHOUR=9' }, { every: '1d' }])(
  '%j runs on its end date',
  schedule => {
    const spec = { ...schedule, tz: 'Europe/Paris', start: '2030-12-29T09:00', end: '2030-12-31' }
    expect(occurrences(spec, { from: 0, count: 9 }).map(at => new Date(at).getUTCDate())).toEqual([
      29, 30, 31,
    ])
  },
)

test.each([
  ['2030-12-31', 'Europe/Paris', '2030-12-31T22:59:59.999Z'],
  ['2030-12-31T00:00', 'Europe/Paris', '2030-12-30T23:00:00.000Z'],
  // The last hour of this day occurred twice.
  ['2024-04-06', 'America/Santiago', '2024-04-07T03:59:59.999Z'],
])('the end %s in %s is %s in the library and the CLI', (text, tz, expected) => {
  const at = Date.parse(expected)
  expect(readInclusiveEnd(text, 'end', { tz })).toBe(at)
  expect(parseEndTimeArg(text, '--end', { now: 0, zone: tz, side: 'future' })).toBe(at)
  expect(parseEndTimeArg(`${text} ${tz}`, '--end', { now: 0, zone: 'UTC', side: 'future' })).toBe(at)
})

// Version 0.3.0 stored a date as the first millisecond of that day.
test.each([
  ['2030-12-31', undefined, '46h', [30, 31]],
  ['2030-12-31T00:00Z', undefined, '26h', [30, 31]],
  ['2030-12-31T00:00Z', undefined, '46h', [30]],
  ['2030-12-31T00:00Z', undefined, '9d', [30]],
  ['2030-12-31T00:00Z', 1, '26h', [30]],
])(
  'a task that ended with end %s and max %s repeats no run when it is scheduled again after %s',
  async (end, max, later, days) => {
    const mesh = await meshOf({ startAt: '2030-12-30T00:00:00Z', handlers: { job: (): void => undefined } })
    const task = { id: 'a', name: 'job', cron: '0 9 * * *', tz: 'UTC', max }
    await mesh.node.schedule({ ...task, end })
    await mesh.advance(later)
    await mesh.node.schedule({ ...task, end: '2030-12-31' })
    await mesh.advance('2d')
    expect(mesh.runs.map(run => new Date(run.scheduledAt).getUTCDate())).toEqual(days)
  },
)
