/** Rules, calendars and skips from the command line, over the HTTP API of a real node. */

import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { SYSTEM_NODES } from '../../../src/cli/machine.ts'
import { ApiFixture } from '../../http/api-fixture.ts'
import { FILES } from '../../model/task/schedule/calendars/files.ts'
import { carillon } from '../fake-node.ts'

const folder = mkdtempSync(join(tmpdir(), 'carillon-calendars-'))
let bed: ApiFixture

beforeAll(async () => {
  bed = await ApiFixture.open()
})

afterAll(async () => {
  await bed.close()
  rmSync(folder, { recursive: true })
})

async function said(line: string | string[], stdin = ''): Promise<string> {
  const env = { CARILLON_URL: bed.url, CARILLON_TOKEN: bed.token, NO_COLOR: '1' }
  const { code, out, err } = await carillon(typeof line === 'string' ? line.split(' ') : line, {
    env,
    stdin,
    nodes: SYSTEM_NODES,
    now: Date.now,
  })
  return `${code === 0 ? '' : `${code} `}${out}${err}`
}

function fileOf(name: string, content: Uint8Array | string): string {
  writeFileSync(join(folder, name), content)
  return join(folder, name)
}

test('a calendar is set, listed, shown, copied and removed', async () => {
  expect(await said('calendar ls')).toContain('No calendars')
  expect(
    await said([
      'calendar',
      'set',
      'closed',
      '2050-12-24..2051-01-01',
      '2050-05-01 May Day',
      '--hours',
      'sat,sun',
    ]),
  ).toBe(
    "saved calendar closed: 2 dates from 2050-05-01 to 2051-01-01, sat-sun, in each task's time zone\nupcoming: 2050-05-01 May Day; 2050-12-24..2051-01-01\n",
  )
  expect(await said('calendar ls')).toMatch(/closed +2 dates.*per task +2050-05-01 May Day +2051-01-01/)
  await said('calendar set copy --file -', await said('calendar show closed --json'))
  expect(await said('calendar show copy')).toBe(
    "copy, in each task's time zone\nsat-sun\n2050-05-01 May Day\n2050-12-24..2051-01-01\n",
  )
  expect(await said('calendar remove copy')).toBe('removed copy\n')
  expect(await said('calendar remove closd')).toMatch(/^1 .*Did you mean closed\?/)
  expect(await said('calendar set old 2020-01-01')).toContain('ended on 2020-01-01')
})

test.each([
  ['of Excel', Buffer.from('\ufeffDatum;Name\r\n25.12.2050;Noël\r\n')],
  ['in UTF-16', Buffer.from('\ufeff2050-12-25\tNoël\r\n', 'utf16le')],
  [
    'folded within a letter',
    Buffer.from(
      'BEGIN:VCALENDAR\nBEGIN:VEVENT\nDTSTART:20501225\nSUMMARY:No\xc3\r\n \xabl\nEND:VEVENT\nEND:VCALENDAR',
      'latin1',
    ),
  ],
])('a file %s is read', async (_, bytes) => {
  expect(await said(`calendar set saved --file ${fileOf('saved', bytes)}`)).toContain(
    'upcoming: 2050-12-25 Noël',
  )
})

test('a file in Windows-1252 is rejected with its line and the remedy', async () => {
  const path = fileOf('saved', Buffer.from('Datum;Name\r\n25.12.2050;Noël\r\n', 'latin1'))
  expect(await said(`calendar set saved --file ${path}`)).toMatch(
    /^2 .*not UTF-8 \(line 2 .*Save or send it as UTF-8/,
  )
})

test('an invalid calendar is rejected with its file name and line', async () => {
  expect(await said(`calendar set x --file ${fileOf('a.csv', '2050-12-25\n03/04/2050')}`)).toMatch(
    /^2 .*line 2 of .*a\.csv is '03\/04\/2050'/,
  )
  expect(await said('calendar set x --file -', FILES.listed.slice(0, 300))).toMatch(/^2 .*of stdin .*cut off/)
  expect(await said('calendar set x --file -', '<!doctype html>')).toMatch(/^2 .*web page/)
  expect(await said('calendar set x holidays.ics')).toMatch(/^2 .*use --file holidays.ics/)
  expect(await said('calendar set x')).toMatch(/^2 .*needs dates, --file or --hours/)
})

test('a task with a rule and a calendar is previewed, explained, skipped, listed and exported', async () => {
  await said(['calendar', 'set', 'france', '2050-12-25 Noël'])
  const flags = '--rrule FREQ=DAILY --start 2050-12-23T09:00 --tz Europe/Paris --except france'
  expect(await said(`schedule double --id daily ${flags}`)).toContain('scheduled daily')
  expect(await said('skip daily 2050-12-24')).toMatch(
    /^daily skips 2050-12-24 09:00:00 Europe\/Paris; next .*2050-12-23 09:00:00/,
  )
  expect(
    (await said('preview daily --count 2')).split('\n').map(line => line.replace(/ Europe.*/, '')),
  ).toEqual([
    '2050-12-23 09:00:00',
    '2050-12-24 09:00:00  no run: it was skipped manually',
    '2050-12-25 09:00:00  no run: it is in the calendar "france" (Noël)',
    '2050-12-26 09:00:00',
    '',
  ])
  expect(await said(`preview ${flags} --otherwise previous --count 2`)).toContain(
    '2050-12-25 09:00:00  moved to 2050-12-24 09:00:00',
  )
  expect(await said('explain daily@2050-12-25T08:00Z')).toContain(
    'will not run\n  The occurrence is excluded: it is in the calendar "france" (Noël)',
  )
  await said('skip daily')
  expect(await said('ls')).toMatch(
    /2050-12-26 08:00:00\), after a skip +rrule FREQ=DAILY \(Europe\/Paris\), except france, skips 2050-12-23 09:00, 2050-12-24\n/,
  )
  expect(await said('skip daily 2050-12-26 10:00')).toMatch(
    /^2 .*\(Europe\/Paris\).*the next occurrence is 2050-12-27 09:00:00/,
  )
  expect(await said('skip daily --undo')).toMatch(
    /^daily no longer skips 2050-12-23 09:00:00, 2050-12-24 09:00:00 /,
  )
  expect(await said('skip daily 2051-01-01..2051-01-07')).toMatch(
    /^daily skips 7 runs from 2051-01-01 09:00:00 to 2051-01-07 /,
  )
  expect(await said('show daily')).toContain('skips 2051-01-01..2051-01-07')
  expect(await said('unskip daily 2051-01-02')).toMatch(/^daily no longer skips 2051-01-02 /)
  expect(await said('calendar remove france')).toMatch(/^1 .*in use by daily/)
  expect(await said('export')).toMatch(
    /^{"calendar":"france",.*Noël.*\n.*"rrule":"FREQ=DAILY".*"except":\["france"\].*\n$/,
  )
  const preview = { cron: '0 9 * * *', start: '2050-12-25T00:00Z', except: 'france', count: 1 }
  expect((await bed.request('POST', '/v1/preview', preview)).body).toEqual({
    instants: [Date.UTC(2050, 11, 26, 9)],
  })
})

test('an RRULE is previewed without a node, including daylight saving transitions', async () => {
  const { out } = await carillon(
    'preview FREQ=DAILY;BYHOUR=2;BYMINUTE=30 --tz Europe/Paris --from 2030-03-31'.split(' '),
    { env: {} },
  )
  expect(out).toContain('02:30 does not exist: the occurrence runs at 03:30')
})

test.each([
  [
    'calendar set x --file a.ics --file b.ics',
    /^2 .*--file can be given only once\. Create one calendar per file/,
  ],
  ['calendar set x --file webcal://example.com/a.ics', /^2 .*curl -fsSL 'https:\/\/example.com\/a.ics' \| /],
  ['preview @daily --only a --only b', /^2 .*--only can be given only once/],
])('`%s` is rejected with a remedy', async (line, text) => {
  expect(await said(line)).toMatch(text)
})

test('a zip archive is recognized and rejected', async () => {
  const path = fileOf('export.zip', Buffer.from('PK\x03\x04\x14\x00\x08\x00\xf5', 'latin1'))
  expect(await said(['calendar', 'set', 'x', '--file', path])).toMatch(/^2 .*is a zip archive\. Extract/)
})

test('--except accepts a list, and skip suggests nearby occurrences for an inexact time', async () => {
  await said('calendar set one 2050-03-01')
  await said('calendar set two 2050-03-02')
  await said('schedule listed --force --id listed --cron @daily --start 2050-03-01 --tz UTC --except one,two')
  expect(await said('preview listed --count 1')).toMatch(/"one".*"two".*2050-03-03T00:00:00Z/s)
  expect(await said('skip listed 2050-03-04T01:00')).toMatch(
    /^2 .*no occurrence at that time \(the previous one is 2050-03-04 00:00:00\), and the next occurrence is 2050-03-05 00:00:00/,
  )
})

test('schedule explains why an expired RRULE creates no task', async () => {
  expect(await said('schedule over --force --id over --rrule FREQ=DAILY;BYHOUR=9;UNTIL=20200101')).toMatch(
    /not restarted: over\n.*its schedule ends in the past/,
  )
})

test('calendar set filters events and reports which were imported or ignored', async () => {
  const words = ['calendar', 'set', 'chosen', '--file', '-']
  const list = '2050-01-17,"King, Jr.",Federal\n2050-02-14,Valentine,Observance\n2050-12-25,Christmas,Federal'
  expect((await said([...words, '--exclude', 'King, Jr.'], list)).split('\n').slice(2, -1)).toEqual([
    'imported 1 event: Christmas',
    'ignored 1 event excluded: King, Jr.',
    'ignored 1 event marked as an observance: Valentine',
    'categories: Federal; Observance',
  ])
  expect(await said([...words, '--include', 'Christ'], list)).toMatch(/^2 .*--include 'Christ' matches no/)
  expect(await said(words, await said([...words, '--json'], list))).toContain('2 dates')
  expect(await said('calendar show chosen --json')).not.toContain('report')
  const lines = [
    { calendar: 'inline', dates: list, include: 'Christmas' },
    { name: 'double', payload: 1, after: '1d' },
  ]
  expect(await said('schedule --file -', JSON.stringify(lines))).toContain('imported 1 event: Christmas')
})

test('--end with a date includes that day', async () => {
  await said(
    'schedule double --id ending --rrule FREQ=DAILY --start 2050-12-30T09:00 --end 2050-12-31 --tz UTC',
  )
  expect(await said('preview ending')).toContain('2050-12-31')
})
