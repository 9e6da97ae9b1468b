import { expect, test } from 'vitest'
import { meshOf } from '../meshes.ts'

test.each([
  ['FREQ=YEARLY;INTERVAL=100', [2030, 2130, 2230]],
  ['FREQ=HOURLY;INTERVAL=1000000', [2030, 2144, 2258]],
])('%s continues after its first occurrence', async (rule, years) => {
  const { node } = await meshOf()
  const times = await node.preview({ rrule: `DTSTART;TZID=Europe/Paris:20300601T090000\nRRULE:${rule}` }, 3)
  expect(times.map(at => new Date(at).getUTCFullYear())).toEqual(years)
})
