import fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { isCarillonError } from '../../../../../src/errors.ts'
import {
  calendarExpiryWarning,
  calendarTimesOf,
  calendarView,
} from '../../../../../src/model/task/schedule/calendars/calendar.ts'
import type { CalendarOptions } from '../../../../../src/model/task/schedule/calendars/options.ts'
import { readCalendar } from '../../../../../src/model/task/schedule/calendars/read.ts'
import { calendarOf, event, FILES } from './files.ts'

const NOW = Date.UTC(2026, 5, 1)
const read = (options: CalendarOptions) => {
  const { report: _, ...calendar } = readCalendar(options, NOW)
  return calendar
}
const refusal = (message: RegExp) =>
  expect.objectContaining({ code: 'INVALID', message: expect.stringMatching(message) })

describe('dates', () => {
  test.each([
    ['2026-12-25', ['2026-12-25']],
    [
      '\ufeffHolidays 2026\r\n\r\ndate;name;\r\n"25.12.2026";"Noël";\r\n;;\r\n1.5.2026;Fête du travail;',
      ['2026-05-01 Fête du travail', '2026-12-25 Noël'],
    ],
    ['name,date\nLabor Day,9/7/2026\nChristmas,12/25/2026', ['2026-09-07 Labor Day', '2026-12-25 Christmas']],
    ['07/09/2026\n25/12/2026', ['2026-09-07', '2026-12-25']],
    ['# closed\n2026-12-25 00:00:00\t1\n2026/1/2\n20260303', ['2026-01-02', '2026-03-03', '2026-12-25']],
    [
      'December 25th, 2026 - Christmas\n1-May-2026\n2 Sept 2026',
      ['2026-05-01', '2026-09-02', '2026-12-25 Christmas'],
    ],
    [
      '2026-12-24 to 2027-01-01 Closed\n2026-08-01/2026-08-15',
      ['2026-08-01..2026-08-15', '2026-12-24..2027-01-01 Closed'],
    ],
    [
      '2026-12-24 12:00-18:00 Eve\n2026-12-31T22:00Z..02:00Z',
      ['2026-12-24T12:00..2026-12-24T18:00 Eve', '2026-12-31T22:00Z..2027-01-01T02:00Z'],
    ],
    ['2026-12-25 \u001b[2Jone\n2026-12-25 two', ['2026-12-25 [2Jone']],
  ])('parses %j', (dates, wanted) => {
    expect(read({ dates }).dates).toEqual(wanted)
  })

  test.each([
    ['2026-12-25\n2026-02-30', /line 2 of dates .*day does not exist/],
    ['03/04/2026', /3 april or 4 march/],
    ['25/12/2026\n12/26/2026\n01/02/2027', /line 3 .*Write the year first/],
    ['25.12.26', /two digits/],
    ['12-25\n2026-12-26', /line 1 .*no date/],
    ['2026-12-25\nBoxing Day', /line 2 .*no date/],
    ['46381,Christmas\n2026-12-26', /line 1 .*no date/],
    ['2026-12-24,2026-12-31', /several dates/],
    ['2026-12-24 2026-12-31', /several dates/],
    ['2026-12-24..31', /not a full date/],
    ['2026-12-24 - 31', /not a full date/],
    ['24.-31.12.2026', /not a full date/],
    ['2026-12-31..2026-12-24', /ends before/],
    ['2026-12-24 12:00', /needs an end time/],
    ['2026-12-24T12:00+01:00..2026-12-24T18:00+01:00', /no date/],
    ['Holidays', /at least one date/],
    ['', /is empty/],
    [FILES.listed, /as ics instead/],
  ])('rejects the invalid or ambiguous input %j', (dates, message) => {
    expect(() => read({ dates })).toThrow(refusal(message))
  })

  test('a calendar ends after its last date, with a warning 60 days earlier', () => {
    const view = calendarView(
      'closed',
      read({ dates: ['2026-07-01..2026-07-31', '2026-07-14'], hours: 'sun', tz: 'Asia/Tokyo' }),
    )
    expect(view.endsAt).toBe(Date.parse('2026-08-01T00:00+09:00'))
    expect(calendarExpiryWarning(view, NOW)).toBeUndefined()
    expect(calendarExpiryWarning(view, NOW + 86_400_000)).toContain('ends on 2026-07-31')
    expect(calendarView('week', read({ hours: 'sun' })).endsAt).toBeNull()
  })
})

describe('hours', () => {
  test.each([
    ['mon-fri 09:00-17:00', ['mon-fri 09:00-17:00']],
    ['Monday to Friday: 9am – 5:30 pm', ['mon-fri 09:00-17:30']],
    ['Mo-Fr 8-12, 13-17; Sa 9h-12h30', ['mon-fri 08:00-12:00', 'mon-fri 13:00-17:00', 'sat 09:00-12:30']],
    ['mon,tue,thu 9-17, sat, sun', ['mon-tue 09:00-17:00', 'thu 09:00-17:00', 'sat-sun']],
    ['fri-mon', ['mon', 'fri-sun']],
    ['22:00-06:00', ['mon-sun 22:00-06:00']],
    ['weekends 0-24', ['sat-sun']],
  ])('parses %j', (hours, wanted) => {
    expect(read({ hours }).hours).toEqual(wanted)
  })

  test.each([
    ['mon-fri 9-5', /before or after noon/],
    ['mon 1-5pm', /before or after noon/],
    ['mon-frx', /not a day of the week/],
    ['mon 9', /not a time range/],
    ['mon 9-25', /not a valid time of day/],
    ['mon 9-9', /empty time range/],
  ])('rejects %j', (hours, message) => {
    expect(() => read({ hours })).toThrow(refusal(message))
  })
})

describe('iCalendar', () => {
  const LISTED = [
    '2026-12-25 Noël',
    '2027-03-29 Lundi de Pâques, férié',
    '2027-07-03..2027-08-31 Vacances',
    '2027-11-11 Armistice',
  ]

  test.each([
    ['as it is', FILES.listed],
    ['with the line ends of Unix, and a byte order mark', `\ufeff${FILES.listed.replaceAll('\r\n', '\n')}`],
    ['with doubled line ends, and blanks behind them', FILES.listed.replace(/(?<!No)\r\n/g, ' \r\r\n')],
    ['indented, as in a program', FILES.listed.replace(/^(?=.)/gm, '    ')],
    ['twice', FILES.listed + FILES.listed],
  ])('a file is read %s', (_, ics) => {
    expect(read({ ics }).dates).toEqual(LISTED)
  })

  test('recurring events are expanded from last year to ten years ahead', () => {
    const years = read({ ics: FILES.ruled }).dates.filter(date => date.endsWith('New Year'))
    expect([years.length, years[0], years.at(-1)]).toEqual([12, '2025-01-01 New Year', '2036-01-01 New Year'])
  })

  test('a Windows zone is read from the file, and modified instances replace the originals', () => {
    expect(
      read({ ics: FILES.windows })
        .dates.filter(date => /^2026-(?:0[3-8]).*Patches/.test(date))
        .map(date => date.slice(5, 16)),
    ).toEqual(['03-10T21:00', '04-14T20:00', '05-12T20:00', '06-09T20:00', '07-15T18:00'])
  })

  test.each([
    [['DTSTART;VALUE=DATE:20261225', 'DTEND;VALUE=DATE:20261225'], '2026-12-25'],
    [['DTSTART;TZID=Europe/Paris:20261025T000000', 'DTEND;TZID=Europe/Paris:20261026T000000'], '2026-10-25'],
    [['DTSTART:20261224T120000', 'DTEND:20261224T180000'], '2026-12-24T12:00..2026-12-24T18:00'],
    [
      ['dtstart;tzid=/mozilla.org/20050126_1/Europe/Paris:20261224T120000', 'duration:PT1H'],
      '2026-12-24T11:00Z..2026-12-24T12:00Z',
    ],
    [['DTSTART:20261225', 'DTEND:20261225', 'RRULE:', 'EXDATE:'], '2026-12-25'],
    [['DTSTART;VALUE=DATE:20101225'], '2010-12-25'],
  ])('%j is %s', (lines, date) => {
    const cancelled = event('DTSTART;VALUE=DATE:20260101', 'STATUS:CANCELLED')
    expect(read({ ics: calendarOf(event(...lines), cancelled) }).dates).toEqual([date])
  })

  test('the highest SEQUENCE of an edited event wins', () => {
    const versions = ['1224 SEQUENCE:1', '1225 SEQUENCE:2', '1226 SEQUENCE:2'].map(each =>
      event('UID:a', ...`DTSTART:2026${each}`.split(' ')),
    )
    expect(read({ ics: calendarOf(...versions) }).dates).toEqual(['2026-12-25', '2026-12-26'])
  })

  test('a frequently recurring event is capped at 1500 dates', () => {
    const { dates } = read({
      ics: calendarOf(event('DTSTART:20200101T090000', 'DURATION:PT8H', 'RRULE:FREQ=DAILY')),
    })
    expect([dates.length, dates[0]]).toEqual([1500, '2026-05-31T09:00..2026-05-31T17:00'])
  })

  test.each([
    ['holidays.ics', /content of the file, not its name/],
    [calendarOf(), /no event/],
    [FILES.listed.slice(0, 300), /cut off/],
    [calendarOf(event('SUMMARY:When?')), /line 3 of ics .*without DTSTART/],
    [calendarOf(event('DTSTART:20261325')), /line 5 of ics .*a valid date/],
    [calendarOf(event('DTSTART:20261225', 'RRULE:FREQ=EASTERLY')), /line 6 of ics has FREQ=EASTERLY/],
    [calendarOf(event('DTSTART:20261225', 'DTEND:20261224')), /before it begins/],
    [calendarOf(event('DTSTART;TZID=Mars:20261225T090000', 'DURATION:PT1H')), /TZID 'Mars'/],
    [calendarOf(event('DTSTART:20200101T090000', 'DURATION:PT1S', 'RRULE:FREQ=SECONDLY')), /too often/],
  ])('rejects %j with the cause', (ics, message) => {
    expect(() => read({ ics })).toThrow(refusal(message))
  })
})

describe('fuzzed calendar input', () => {
  /** Generates valid inputs with random deletions and insertions. */
  const edited = (texts: readonly string[], words: string): fc.Arbitrary<string> => {
    const word = fc.oneof(fc.constantFrom(...words.split('|')), fc.string({ unit: 'binary', maxLength: 3 }))
    const edits = fc.array(fc.tuple(fc.nat(), fc.nat(6), word), { minLength: 1, maxLength: 3 })
    return fc.tuple(fc.constantFrom(...texts), edits).map(([text, all]) =>
      all.reduce(
        (each, [at, cut, more]) =>
          Array.from(each)
            .toSpliced(at % (each.length + 1), cut, more)
            .join(''),
        text,
      ),
    )
  }
  const kinds = {
    dates: edited(
      ['2026-12-25 Noël', '24.12.2026 - 01.01.2027;x', '2026-12-24T12:00Z..18:00Z', 'May 1, 2026'],
      '..|-|/|T|Z|9999|0000|24:00|31|\n|,|"| |pm| & 26|25 and ',
    ),
    hours: edited(
      ['mon-fri 09:00-17:00', 'sat,sun; tue 9am-1pm, 22-6'],
      '-|,|;| |24|0|h|:|pm|sun|daily|constructor',
    ),
    ics: edited(
      Object.values(FILES),
      '\r\n|\r\n |:|;|,|/|"|9999|0001|T000000|Z|BEGIN:VEVENT\n|END:VEVENT\n|;COUNT=1|\nX-MICROSOFT-CDO-ALLDAYEVENT:TRUE\n|\nCATEGORIES:Observance,|;UNTIL=20301230T230000Z|;INTERVAL=999999|\nDURATION:P99999W\n|\nRDATE;VALUE=PERIOD:20260101T000000Z/P1D\n',
    ),
  }

  test.each(['dates', 'hours', 'ics'] as const)(
    'as %s is rejected as INVALID or gives a calendar that round-trips',
    { timeout: 60_000 },
    kind => {
      let taken = 0
      fc.assert(
        fc.property(kinds[kind], text => {
          let calendar: ReturnType<typeof read>
          try {
            calendar = read({ [kind]: text })
          } catch (error) {
            return void expect(isCarillonError(error, 'INVALID'), String(error)).toBe(true)
          }
          taken++
          expect(read(calendar)).toEqual(calendar)
          calendarTimesOf(calendar)
        }),
        { numRuns: kind === 'ics' ? 1000 : 5000 },
      )
      expect(taken).toBeGreaterThan(100)
    },
  )
})
