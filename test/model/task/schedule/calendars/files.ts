/** Synthetic iCalendar files in the styles that holiday publishers use. */

const file = (...lines: string[]): string =>
  ['BEGIN:VCALENDAR', 'VERSION:2.0', ...lines, 'END:VCALENDAR', ''].join('\r\n')
let uid = 0
export const event = (...lines: string[]): string =>
  [
    'BEGIN:VEVENT',
    ...(lines.some(line => line.startsWith('UID')) ? [] : [`UID:${++uid}`]),
    ...lines,
    'END:VEVENT',
  ].join('\r\n')
export const calendarOf = file

const WINDOWS_ZONE = `BEGIN:VTIMEZONE
TZID:W. Europe Standard Time
BEGIN:STANDARD
DTSTART:16010101T030000
TZOFFSETFROM:+0200
TZOFFSETTO:+0100
RRULE:FREQ=YEARLY;INTERVAL=1;BYDAY=-1SU;BYMONTH=10
END:STANDARD
BEGIN:DAYLIGHT
DTSTART:16010101T020000
TZOFFSETFROM:+0100
TZOFFSETTO:+0200
RRULE:FREQ=YEARLY;INTERVAL=1;BYDAY=-1SU;BYMONTH=3
END:DAYLIGHT
END:VTIMEZONE`
const WINDOWS = ';TZID="W. Europe Standard Time"'

export const FILES = {
  /** A separate event for each date, without recurrence rules. */
  listed: file(
    'X-WR-TIMEZONE:UTC',
    event(
      'DTSTART;VALUE=DATE:20261225',
      'DTEND;VALUE=DATE:20261226',
      'SUMMARY;LANGUAGE=fr:No\r\n ël',
      'DESCRIPTION:Jour férié\\nDTSTART:x',
    ),
    event(
      'DTSTART;VALUE=DATE:20270329',
      'SUMMARY:Lundi de Pâques\\, férié',
      'BEGIN:VALARM',
      'TRIGGER:-P1D',
      'DURATION:PT5M',
      'END:VALARM',
    ),
    event('DTSTART;VALUE=DATE:20270703', 'DTEND;VALUE=DATE:20270901', 'SUMMARY:Vacances'),
    event('DTSTART;VALUE=DATE:20271111', 'DURATION:P1D', 'SUMMARY:Armistice'),
  ),
  /** A rule for each holiday. */
  ruled: file(
    event(
      'DTSTART;VALUE=DATE:19700101',
      'DTEND;VALUE=DATE:19700102',
      'RRULE:FREQ=YEARLY',
      'SUMMARY:New Year',
    ),
    event(
      'DTSTART;VALUE=DATE:20001123',
      'DTEND;VALUE=DATE:20001125',
      'RRULE:FREQ=YEARLY;BYMONTH=11;BYDAY=4TH',
      'EXDATE;VALUE=DATE:20281123',
      'SUMMARY:Thanksgiving',
    ),
    event(
      'DTSTART;VALUE=DATE:20000529',
      'RRULE:FREQ=YEARLY;BYMONTH=5;BYDAY=-1MO;UNTIL=20300527',
      'SUMMARY:Memorial Day',
    ),
    event(
      'DTSTART;VALUE=DATE:20260403',
      'RDATE;VALUE=DATE:20260403,20270326,20280414',
      'SUMMARY:Good Friday',
    ),
  ),
  /** Timed events in a zone that the file defines, with one rescheduled instance. */
  windows: file(
    WINDOWS_ZONE,
    event(
      'UID:patch',
      `DTSTART${WINDOWS}:20260113T220000`,
      `DTEND${WINDOWS}:20260114T010000`,
      'RRULE:FREQ=MONTHLY;BYDAY=2TU',
      `EXDATE${WINDOWS}:20260811T220000`,
      'SUMMARY:Patches',
    ),
    event(
      'UID:patch',
      `RECURRENCE-ID${WINDOWS}:20260714T220000`,
      `DTSTART${WINDOWS}:20260715T200000`,
      `DTEND${WINDOWS}:20260715T210000`,
      'SUMMARY:Patches',
    ),
    event(
      'DTSTART:20260601T100000Z',
      'DURATION:PT90M',
      'RRULE:FREQ=WEEKLY;INTERVAL=3;COUNT=20',
      'SUMMARY:Drill',
    ),
  ),
}
