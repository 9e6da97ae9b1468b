/** A stored calendar can be set again with the same meaning, whatever its titles look like. */

import { expect, test } from 'vitest'
import { fileOf, realNode } from './real-node.ts'

const STORED = {
  tz: 'Europe/Paris',
  dates: [
    '1899-12-31..2030-01-01 Before the launch',
    '2030-05-01 \u2212 2 days',
    '2030-06-01T00:00..2030-06-01T06:00 + 1 hour',
    '2030-07-01T22:00Z..2030-07-02T02:00:30Z (to 3)',
    '2030-12-25 & 26',
    '2030-12-27 bis 31.12.2030',
  ],
  hours: ['mon-fri 12:00-10:00', 'sun'],
}

test('an export and a backup keep every entry, and warn about a title that looks like a second day', async () => {
  const [source, target] = [await realNode({ mail: () => 1 }), await realNode({ mail: () => 1 })]
  const lines = [
    { calendar: 'closed', ...STORED },
    { id: 'a', name: 'mail', after: '1d' },
  ]
  const { code, err } = await source.cli(
    'schedule',
    '--file',
    fileOf(lines.map(line => JSON.stringify(line)).join('\n')),
  )
  expect(err).toContain("'& 26' is read as a title")
  expect(code).toBe(0)
  const backup = `${fileOf('')}.backup`
  await source.cli('backup', backup)
  expect(await target.cli('restore', backup)).toMatchObject({ code: 0 })
  expect(await target.node.calendars.list()).toMatchObject([STORED])
})

test('calendars.set() accepts an item of calendars.list()', async () => {
  const { node } = await realNode({})
  await node.calendars.set('closed', STORED)
  await node.calendars.set('weekend', { hours: 'sat,sun' })
  const listed = await node.calendars.list()
  for (const calendar of listed) await node.calendars.set(calendar.name, calendar)
  expect(await node.calendars.list()).toEqual(listed)
})
