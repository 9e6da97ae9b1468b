import { expect, test } from 'vitest'
import { normalizeRrule } from '../../../../../src/model/task/schedule/rrule/rule-set.ts'

const stored = (text: string): string =>
  normalizeRrule(text, { tz: undefined, hasStart: false }, 'rrule').pattern
const RULE = 'FREQ=WEEKLY;BYDAY=MO,TU;BYHOUR=18'
const ZONED = `DTSTART;TZID=Europe/Berlin:20300107T090000\nRRULE:${RULE}`

test.each([
  ['FREQ=WEEKLY;\nBYDAY=MO,\nTU;\nBYHOUR=18', RULE],
  ['\n  FREQ=WEEKLY\n  BYDAY=MO,TU\n  BYHOUR=18\n', RULE],
  ['RRULE: FREQ = WEEKLY BYDAY=MO, TU BYHOUR=18', RULE],
  [ZONED.replace(/^/gm, '    '), ZONED],
  [ZONED.replace('\n', '\\r\\n'), ZONED],
  [ZONED.replace('\n', ';'), ZONED],
  [ZONED.replace('Europe/Berlin', '"W. Europe Standard Time"'), ZONED],
  [ZONED.replace('Europe', '/mozilla.org/20050126_1/Europe'), ZONED],
])('%j is stored in the standard form', (text, expected) => {
  expect(stored(text)).toBe(expected)
})

test('a rule with a Windows zone may be folded at any position', () => {
  const text = ZONED.replace('Europe/Berlin', 'W. Europe Standard Time')
  for (let at = 1; at < text.length; at++)
    expect(stored(`${text.slice(0, at)}\r\n ${text.slice(at)}`), `position ${at}`).toBe(ZONED)
})

test.each(['Customized Time Zone', '"(UTC+01:00) Amsterdam, Berlin"', 'Central'])(
  'the error for the TZID %s names the zone',
  tzid => {
    expect(() => stored(ZONED.replace('Europe/Berlin', tzid))).toThrow(
      `'${tzid.replaceAll('"', '')}' is not an IANA time zone`,
    )
  },
)
