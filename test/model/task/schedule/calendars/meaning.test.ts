/** Calendar files as programs and people write them: each event is read as its author meant it, reported, or rejected. */

import { describe, expect, test } from 'vitest'
import type { CalendarOptions } from '../../../../../src/model/task/schedule/calendars/options.ts'
import { readCalendar } from '../../../../../src/model/task/schedule/calendars/read.ts'
import { calendarOf, event } from './files.ts'

const read = (options: CalendarOptions) => readCalendar(options, Date.UTC(2030, 0, 1))
const datesOf = (lines: string, tz?: string): string =>
  read({ ics: calendarOf(event(...lines.split('|'))), tz })
    .dates.join(' ')
    .replaceAll('2030-', '')
const FLAG = 'X-MICROSOFT-CDO-ALLDAYEVENT:TRUE'

describe('whole days', () => {
  test.each([
    'DTSTART:20300501T000000|DTEND:20300501T000000',
    'DTSTART:20300501T000000Z',
    'DTSTART;TZID=Tokyo Standard Time:20300501T000000|DURATION:PT0S',
    'DTSTART;TZID=Europe/Paris:20300501T000000|DTEND;TZID=Europe/Paris:20300501T235959',
    `DTSTART:20300501T080000|DTEND:20300501T080000|${FLAG}`,
    `DTSTART:20300501T140000Z|DTEND:20300501T170000Z|${FLAG}`,
    `DTSTART:20300430T220000Z|DTEND:20300501T220000Z|${FLAG}`,
    `DTSTART:20300501T070000Z|DTEND:20300502T070000Z|${FLAG}`,
  ])('%s is 1 May', lines => {
    expect(datesOf(lines)).toBe('05-01')
  })

  test.each([
    ['1228T230000Z', 'Europe/Berlin'],
    ['1228T183000Z', undefined],
    ['1228T110000Z', 'Pacific/Auckland'],
    ['1229T110000Z', 'Pacific/Pago_Pago'],
    ['1229T050000Z', undefined],
    ['1229T225959Z', undefined],
    ['1229T235959Z', 'Europe/Berlin'],
    ['1230T045959Z', undefined],
  ])('a series until %s in %s ends on 29 December', (until, tz) => {
    for (const start of ['DTSTART:20301228', 'DTSTART:20301228T000000|DURATION:P1D'])
      expect(datesOf(`${start}|RRULE:FREQ=DAILY;UNTIL=2030${until}`, tz)).toBe('12-28 12-29')
  })

  test('exceptions and additions in UTC name the local day', () => {
    const lines = 'DTSTART:20301227|RRULE:FREQ=DAILY;COUNT=3|EXDATE:20301227T230000Z|RDATE:20301230T230000Z'
    expect(datesOf(lines)).toBe('12-27 12-29 12-31')
  })
})

test('a series of local times ends at an UNTIL in UTC by the zone of the calendar', () => {
  const lines = 'DTSTART:20301228T090000|DURATION:PT1H|RRULE:FREQ=DAILY;UNTIL=20301229T080000Z'
  expect(datesOf(lines, 'Europe/Berlin')).toContain('12-29T09:00')
})

describe('choosing events', () => {
  const ics = calendarOf(
    event('DTSTART:20300101', 'SUMMARY:New Year’s Day', 'DESCRIPTION:Public holiday'),
    event('DTSTART:20300214', 'SUMMARY:Valentine', 'DESCRIPTION:Observance\\nTo hide observances'),
    event('DTSTART:20300304', 'SUMMARY:Rosenmontag', 'DESCRIPTION:Gedenktag\\nGoogle Kalender > Feiertage'),
    event(
      'DTSTART:20300407',
      'SUMMARY:In lieu',
      'CATEGORIES:Office',
      'X-APPLE-SPECIAL-DAY:ALTERNATE-WORKDAY',
    ),
    event('DTSTART:20300501', 'SUMMARY:May Day', 'CATEGORIES:Plant\\, north,Office'),
    event('DTSTART:20300601T090000', 'SUMMARY:Reminder'),
    event('DTSTART:20300701', 'SUMMARY:Outing', 'STATUS:CANCELLED'),
    event('DTSTART:20100801', 'SUMMARY:Opening'),
  )

  test.each<[CalendarOptions, number[]]>([
    [{}, [1, 5]],
    [{ include: 'public holiday' }, [1]],
    [{ include: ["new year's day", 'Plant, north'] }, [1, 5]],
    [{ include: 'Office' }, [5]],
    [{ include: ['*', 'Valentine'] }, [1, 2, 5]],
    [{ include: ['Observance', 'Working day'], exclude: 'R*mon*g' }, [2, 4]],
    [{ include: 'May*', dates: ['2030-12-24'] }, [5, 12]],
  ])('%j takes the events of the months %j', (options, months) => {
    expect(read({ ics, ...options }).dates.map(date => Number(date.slice(5, 7)))).toEqual(months)
  })

  test('the report accounts for every event', () => {
    const { report } = read({ ics, exclude: ['May Day', 'Easter'] })
    expect(report?.taken).toEqual([
      { title: 'New Year’s Day', count: 1, line: 3, categories: ['Public holiday'] },
    ])
    expect(report?.leftOut.map(({ title, reason }) => `${title}: ${reason}`)).toEqual([
      'Valentine: observance',
      'Rosenmontag: observance',
      'In lieu: working-day',
      'May Day: excluded',
      'Reminder: no-duration',
      'Outing: cancelled',
      'Opening: out-of-range',
    ])
    expect(report?.warnings).toEqual([expect.stringContaining("exclude 'Easter' matches no title")])
  })

  test('a misspelt include and an empty result are rejected with the cause', () => {
    expect(() => read({ ics, include: 'Mai Day' })).toThrow("Did you mean 'may day'?")
    expect(() => read({ ics, include: 'Reminder' })).toThrow(/'Reminder' on line \d+ is without a duration/)
  })

  test('a changed instance without a title is chosen with its series', () => {
    const series = event('UID:a', 'DTSTART:20300101', 'RRULE:FREQ=DAILY;COUNT=2', 'SUMMARY:Audit')
    const moved = event('UID:a', 'RECURRENCE-ID:20300101T230000Z', 'DTSTART:20300105')
    expect(read({ ics: calendarOf(series, moved), include: 'Audit' }).dates).toEqual([
      '2030-01-01 Audit',
      '2030-01-05 Audit',
    ])
  })

  test('a file with only working days is taken whole', () => {
    expect(datesOf('DTSTART:20300407|X-APPLE-SPECIAL-DAY:ALTERNATE-WORKDAY')).toBe('04-07')
  })

  test('the further columns of a date list are categories', () => {
    const dates =
      'date,name,type\n"2030-01-21","King, Jr. Day",Federal\n2030-02-14,Valentine,Observance\n2030-03-02,Texas,State'
    expect(read({ dates, exclude: 'state' }).dates).toEqual(['2030-01-21 King, Jr. Day'])
  })

  test.each([
    ['2030-01-21;King, Jr. Day;Federal', 'King, Jr. Day'],
    ['King, Jr. Day\t2030-01-21\tFederal', 'King, Jr. Day'],
    ['Monday, 21.01.2030;King, Jr. Day;Federal', 'King, Jr. Day'],
    ['2030-01-21 King Day, Federal', 'King Day, Federal'],
    ['2030-01-21,Closed; no mail,Federal', 'Closed; no mail'],
    ['2030-01-21,"King\tDay",Federal', 'King Day'],
  ])('the title in %j keeps the delimiters of other formats', (dates, title) => {
    expect(read({ dates, include: 'federal' }).dates).toEqual([`2030-01-21 ${title}`])
  })

  test('a calendar that ends before its file does has a warning', () => {
    const daily = calendarOf(event('DTSTART:20300101', 'RRULE:FREQ=DAILY'))
    expect(read({ ics: daily }).report?.warnings).toEqual([expect.stringContaining('ends on 2034-02-08')])
  })
})

describe('a line of a date list', () => {
  test.each([
    '25 & 26 December 2030 Christmas',
    '24./25.12.2030',
    '24. bis 26.12.2030',
    '25, 26 December 2030',
    'Wed 25th and Thu 26th December 2030',
    '25 December, 26 December 2030',
    'Dec 24 through Jan 2, 2031',
    '24 December to 2 January 2031',
    '24.12. + 31.12.2030',
    '2030-12-25/26',
    '25.12.2030 & 26',
    '2030-12-25, 26',
    '2030-12-24 - 26 Christmas',
    '24 December 2030 - 2 January',
  ])('%j is rejected because it names a second day', line => {
    expect(() => read({ dates: `2030-10-03\n${line}` })).toThrow(/line 2 .*second day/)
    expect(() => read({ dates: [line] })).toThrow(/second day/)
  })

  test.each(['1. Mai 2030', '1er janvier 2030', '2030年1月1日', '1. 5. 2030', '1st of May 2030'])(
    '%j is not mistaken for a heading',
    line => {
      expect(() => read({ dates: `${line}\n2030-10-03` })).toThrow(/line 1 .*no date/)
    },
  )

  test.each(['2030-12-25 & 26', '2030-12-25 et 26', '2030-12-25 and Thu 26'])(
    '%j is rejected in a file, and accepted with a warning as a stored entry',
    line => {
      expect(() => read({ dates: `2030-10-03\n${line}` })).toThrow(/line 2 .*second day/)
      expect(read({ dates: [line] })).toMatchObject({
        dates: [line],
        report: { warnings: [expect.stringContaining('is read as a title')] },
      })
    },
  )

  test('does not take the order of day and month from a comment', () => {
    expect(() => read({ dates: '# version 1.2.10 of 13.01.2030\n03/04/2030' })).toThrow(/3 april or 4 march/i)
  })

  test('with hours in another column does not close the whole day', () => {
    expect(() => read({ dates: '2030-12-24;12:00;18:00' })).toThrow(/time is separate/)
  })

  test.each([
    '1,2030-01-02\n2,2030-01-03',
    '2030-12-26 - 2nd Christmas Day',
    '2030-07-03 - July 4th (observed)',
    'July 4th - 2030-07-04',
    '2030-05-08, 8 May',
    'Christmas Day 2,26.12.2030',
  ])('%j has numbers that are not days', dates => {
    expect(read({ dates }).dates).toHaveLength(dates.split('\n').length)
  })
})

test.each([
  'type,name,date\nPublic,May Day,2030-05-01',
  '2030-05-01,"May\nDay",Public',
  '```csv\n2030-05-01,May Day\n```',
  '\u001b[32m2030-05-01 May Day\u001b[0m',
])('the layout of %j does not change the date or its title', dates => {
  expect(read({ dates }).dates).toEqual(['2030-05-01 May Day'])
})

test("a spreadsheet's day number is rejected with its line and the cause", () => {
  expect(() => read({ dates: '2030-05-01,"May\nDay"\n47484,New Year' })).toThrow(/line 3 .*day number/)
})

test('a rule that matches less than once in 60 years is accepted', () => {
  const rule = 'RRULE:FREQ=YEARLY;INTERVAL=19;BYDAY=FR;BYMONTHDAY=1;BYMONTH=4'
  expect(datesOf(`DTSTART:19180329|${rule}|RDATE:20300419`)).toBe('04-19')
})

// With quadratic work, each of these files takes minutes.
describe('a large file', () => {
  test.each([
    ['properties', 'X:1\n'.repeat(400_000)],
    ['carriage returns', `${'\r'.repeat(1_000_000)}X:1`],
  ])('with many %s is read', (_, lines) => {
    expect(datesOf(`DTSTART:20300501|${lines}`)).toBe('05-01')
  })

  const many = (count: number, lineOf: (i: number) => string): string =>
    Array.from({ length: count }, (_, i) => lineOf(i)).join('\n')

  test.each([
    [/nested/, many(100, () => 'BEGIN:VALARM')],
    [
      /own UID/,
      many(1000, i => event('UID:a', 'DTSTART:20300101', i % 2 === 0 ? 'RECURRENCE-ID:20300102' : '')),
    ],
    [
      /time zones over too many years/,
      many(2000, () => event('DTSTART;TZID=Asia/Tokyo:90000101T090000', 'DTEND:90000101T100000')),
    ],
  ])('that would take too long is rejected with %s', (message, lines) => {
    expect(() => read({ ics: calendarOf(lines) })).toThrow(message)
  })
})
