import { execFileSync, spawnSync } from 'node:child_process'
import { CronExpressionParser } from 'cron-parser'
import fc from 'fast-check'
import { parseCrontab } from 'graphile-worker'
import { describe, expect, test } from 'vitest'
import { timeSpan } from '../../../src/cli/imports/time-span.ts'
import { firstDifference, mergeTimes } from '../../../src/cli/imports/times.ts'
import {
  parseCronParserDialect,
  parseEventBridgeCron,
  parseGraphileCron,
  parseKubernetesCron,
} from '../../../src/model/task/schedule/foreign/dialects.ts'
import { onCalendarTimes } from '../../../src/model/task/schedule/foreign/on-calendar.ts'
import { type ScheduleFields, toScheduleOptions } from '../../../src/model/task/schedule/foreign/times.ts'
import {
  type OccurrenceSpec,
  occurrences,
  recurrenceOf,
  scheduleOf,
} from '../../../src/model/task/schedule/recurrence.ts'

const FROM = Date.UTC(2030, 0, 1)
const YEAR_END = Date.UTC(2031, 0, 1)
const SPRING = Date.UTC(2030, 2, 30, 12)
const AUTUMN = Date.UTC(2030, 9, 26, 12)
const PARIS = 'Europe/Paris'

const instants = (times: ScheduleFields, count: number, from = FROM) =>
  occurrences(toScheduleOptions(times) as OccurrenceSpec, { from, count })
const minutes = (times: ScheduleFields, count: number, from = FROM) =>
  instants(times, count, from).map(at => new Date(at).toISOString().slice(5, 16))
const difference = (times: ScheduleFields, options: object = toScheduleOptions(times)) =>
  firstDifference(times, recurrenceOf(scheduleOf(options as OccurrenceSpec, FROM), ''), FROM, YEAR_END)
const calendar = (event: string) => onCalendarTimes(event, zone => zone ?? 'UTC')

describe('Kubernetes', () => {
  test('matches either day field if * has a step, unlike cron', () => {
    expect(minutes(parseKubernetesCron('0 0 */10 * fri', 'UTC'), 3)).toEqual([
      '01-04T00:00',
      '01-11T00:00',
      '01-18T00:00',
    ])
  })

  test("accepts a step larger than the field's range", () => {
    expect(toScheduleOptions(parseKubernetesCron('*/90 * ? * *', 'UTC')).cron).toBe('0 * * * *')
  })

  test('skips times in a daylight saving gap and runs repeated times twice', () => {
    const times = parseKubernetesCron('30 2 * * *', PARIS)
    expect(minutes(times, 1, SPRING)).toEqual(['04-01T00:30'])
    expect(minutes(times, 2, AUTUMN)).toEqual(['10-27T00:30', '10-27T01:30'])
  })

  test.each(['0 0 * * 7', '0 0 L * *', '0 22-2 * * *', '0 0 0 * * *', '*/0 * * * *', '1,,2 * * * *'])(
    'rejects %s',
    pattern => {
      expect(() => parseKubernetesCron(pattern, 'UTC')).toThrow(/Expected \d+ to|not a cron pattern/)
    },
  )
})

describe('EventBridge', () => {
  test.each([
    ['0 9 ? * 2-6 *', '0 9 * * 1-5'],
    ['0 9 ? * FRI-MON *', '0 9 * * 0,1,5,6'],
    ['0/20 22-1 * * ? *', '*/20 0,1,22,23 * * *'],
    ['0 9 ? * 6L *', '0 9 * * 5L'],
    ['0 9 ? * L *', '0 9 * * 6'],
    ['0 9 ? NOV 5#4 *', '0 9 * 11 4#4'],
    ['0 9 LW * ? *', '0 9 LW * *'],
    ['0 9 1W * ? *', '0 9 1W * *'],
    ['0 9 L-2 * ? *', '0 9 L-2 * *'],
    ['0 9 2/7 * ? *', '0 9 2-30/7 * *'],
  ])('cron(%s) is %s, for a whole year', (pattern, cron) => {
    const times = parseEventBridgeCron(pattern, PARIS)
    expect(toScheduleOptions(times).cron).toBe(cron)
    expect(difference(times)).toBeUndefined()
  })

  test.each(['0 9 * * * *', '0 9 ? * ? *', '0 9 * * 1-5', '0 9 ? * 0 *'])('rejects %s', pattern => {
    expect(() => parseEventBridgeCron(pattern, 'UTC')).toThrow(
      /must be '\?'|not a cron pattern|Expected \d+ to/,
    )
  })
})

describe('schedule comparison', () => {
  test('detects a wrong weekday, an extra occurrence and a daylight saving difference', () => {
    const times = parseKubernetesCron('30 2 * * 0', PARIS)
    expect(difference(times, { cron: '30 2 * * 1', tz: PARIS })?.theirs).toBe(Date.UTC(2030, 0, 6, 1, 30))
    expect(difference(times, { cron: '30 2 * * 0', tz: PARIS })?.ours).toBe(Date.UTC(2030, 2, 31, 1, 30))
    const yearly = parseKubernetesCron('0 0 1 2 *', 'UTC')
    expect(difference(yearly, { cron: '0 0 1 2,12 *' })).toEqual({
      theirs: undefined,
      ours: Date.UTC(2030, 11, 1),
    })
  })

  test('checks every occurrence around a daylight saving transition, even for a per-minute pattern', () => {
    const times = parseKubernetesCron('* * * * *', PARIS)
    expect(difference(times)).toBeUndefined()
    expect(difference(times, { ...toScheduleOptions(times), dst: { overlap: 'first' } })?.theirs).toBe(
      Date.UTC(2030, 9, 27, 1),
    )
  })
})

const field = (min: number, max: number) => {
  const value = fc.integer({ min, max })
  const span = fc
    .uniqueArray(value, { minLength: 2, maxLength: 2 })
    .map(ends => ends.sort((a, b) => a - b).join('-'))
  return fc.oneof(
    fc.constant('*'),
    value.map(String),
    span,
    fc.integer({ min: 2, max }).map(step => `*/${step}`),
  )
}
const patterns = fc
  .tuple(field(0, 59), field(0, 23), field(1, 28), field(1, 12), field(0, 6))
  .map(all => all.join(' '))

test('BullMQ, pg-boss and Agenda patterns match cron-parser', () => {
  const check = (pattern: string, tz: string, from: number) => {
    const theirs = CronExpressionParser.parse(pattern, { tz, currentDate: from }).take(20)
    const times = parseCronParserDialect(pattern, tz)
    expect(instants(times, 20, from), pattern).toEqual(theirs.map(date => date.getTime()))
    expect(difference(times), pattern).toBeUndefined()
  }
  fc.assert(
    fc.property(patterns, pattern => check(pattern, 'UTC', FROM)),
    { numRuns: 40 },
  )
  for (const pattern of [
    '30 2 * * *',
    '15 * * * *',
    '0 */2 * * *',
    '10 0 9 L * 5L',
    '0 9 * * 1#2',
    '@weekdays',
  ])
    for (const from of [SPRING, AUTUMN]) check(pattern, PARIS, from)
})

test('imported graphile-worker patterns run on the same days as in graphile-worker', () => {
  fc.assert(
    fc.property(field(1, 28), fc.oneof(field(0, 7), fc.constant('1-7')), (days, weekdays) => {
      const pattern = `0 0 ${days} * ${weekdays}`
      const [item] = parseCrontab(`${pattern} task`)
      const theirs = Array.from({ length: 90 }, (_, i) => new Date(FROM + (i + 1) * 86_400_000))
        .filter(day =>
          item?.match({
            min: 0,
            hour: 0,
            date: day.getUTCDate(),
            month: day.getUTCMonth() + 1,
            dow: day.getUTCDay(),
          }),
        )
        .map(Number)
      expect(instants(parseGraphileCron(pattern), theirs.length)).toEqual(theirs)
    }),
    { numRuns: 40 },
  )
})

describe('systemd', () => {
  const EVENTS = [
    ['weekly Asia/Tokyo', '0 0 * * 1'],
    ['quarterly', '0 0 1 */3 *'],
    ['Sat,Mon..Wed 8:5', '5 8 * * 1-3,6'],
    ['*:2/15:30', '30 2,17,32,47 * * * *'],
    ['Tue *-*-08..14 06:00', '0 6 * * 2#2'],
    ['Mon *-05~07/1', '0 0 * 5 1L'],
    ['*-02~03', '0 0 L-2 2 *'],
    ['*-*~1..6/2 12:00', '0 12 L-4,L-2,L * *'],
    ['*-1/2-1,15 9..17/4:00', '0 9,13,17 1,15 */2 *'],
    ['02:30 Europe/Paris', '30 2 * * *'],
    ['*:0/30 Europe/Paris', '0,30 * * * *'],
    ['Fri *-*-13 9:00', 'FREQ=MONTHLY;BYMONTHDAY=13;BYDAY=FR;BYHOUR=9;BYMINUTE=0;BYSECOND=0'],
  ] as const

  test.each(EVENTS)('%s is %s, for a whole year', (event, ours) => {
    const { cron, rrule } = toScheduleOptions(calendar(event))
    expect(cron ?? rrule).toBe(ours)
    expect(difference(calendar(event))).toBeUndefined()
  })

  const hasSystemd = spawnSync('systemd-analyze', ['--version']).status === 0
  test.runIf(hasSystemd)('calendar events match systemd-analyze', () => {
    for (const from of [FROM, AUTUMN]) {
      const args = [
        'calendar',
        '--iterations=40',
        `--base-time=@${from / 1000}`,
        ...EVENTS.map(([event]) => event),
      ]
      const out = execFileSync('systemd-analyze', args, {
        encoding: 'utf8',
        env: { ...process.env, TZ: 'UTC' },
      })
      for (const [i, part] of out.split('\n\n').entries()) {
        const event = EVENTS[i]?.[0] ?? ''
        const theirs = [...part.matchAll(/(?:elapse|#\d+): \w+ (\S+) (\S+) UTC/g)].map(([, day, time]) =>
          Date.parse(`${day}T${time}Z`),
        )
        expect(instants(calendar(event), 40, from), event).toEqual(theirs)
      }
    }
  })

  test.each(['Fri..Mon', '25:00', '*-*-32', 'sometimes', '*:*:0.5', '*:*/5'])('rejects %s', event => {
    expect(() => calendar(event)).toThrow(`OnCalendar=${event} has`)
  })

  test('merges events that differ in one field and splits non-consecutive years', () => {
    const crons = (...events: string[]) =>
      mergeTimes(events.map(calendar)).map(times => toScheduleOptions(times).cron)
    expect(crons('Mon 3:00', 'Mon 15:00', 'Thu 3,15:00')).toEqual(['0 3,15 * * 1,4'])
    expect(crons('3:00', '15:30')).toEqual(['0 3 * * *', '30 15 * * *'])
    expect(mergeTimes([calendar('30,31,2033-01-01')]).map(({ years }) => years)).toEqual([
      [2030, 2031],
      [2033],
    ])
  })

  test('time spans are seconds without a unit, and add up', () => {
    const spans = ['90', '1h 30min', '1d12h', '1.5 hours', '1M', 'soon', '5 parsecs']
    expect(spans.map(timeSpan)).toEqual([
      90_000,
      5_400_000,
      129_600_000,
      5_400_000,
      2_629_800_000,
      undefined,
      undefined,
    ])
  })
})
