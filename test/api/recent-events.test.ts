import { expect, test } from 'vitest'
import { RecentEvents } from '../../src/api/events/events.ts'
import type { MeshEvent } from '../../src/model/wire/events.ts'

const eventOf = (n: number, name = 'mail'): MeshEvent => ({
  type: 'no-worker',
  name,
  waiting: n,
  at: n,
  node: 'n',
})
const eventsFrom = (from: number, count: number): MeshEvent[] =>
  Array.from({ length: count }, (_, i) => eventOf(from + i))

test('each reader receives the matching events added after it subscribed', () => {
  const recent = new RecentEvents()
  recent.add('events', [eventOf(1)], 10)
  let news = 0
  const all = recent.read({}, () => news++)
  const other = recent.read({ name: 'other' }, () => undefined)
  recent.add('events', [eventOf(2), eventOf(3, 'other')], 10)
  recent.add('somewhere', [eventOf(4)], 10)
  expect(all.take().map(({ event }) => event.at)).toEqual([2, 3])
  expect(all.take()).toEqual([])
  expect(other.take().map(({ json }) => JSON.parse(json))).toEqual([eventOf(3, 'other')])
  expect(news).toBe(1)
  all.close()
  recent.add('events', [eventOf(5)], 10)
  expect(news).toBe(1)
})

test('a slow reader receives a gap event with the number of dropped events', () => {
  const recent = new RecentEvents()
  const slow = recent.read({}, () => undefined)
  const total = 100_000
  for (let from = 0; from < total; from += 1000) recent.add('events', eventsFrom(from, 1000), 1000)
  const [gap, ...rest] = slow.take().map(({ event }) => event)
  expect(rest.length).toBeLessThanOrEqual(20_000)
  expect(gap).toMatchObject({ type: 'gap', count: total - rest.length })
  expect(rest.at(-1)).toEqual(eventOf(total - 1))
})

test('the event buffer is also bounded in bytes', () => {
  const recent = new RecentEvents()
  const slow = recent.read({}, () => undefined)
  for (let i = 0; i < 1000; i++) recent.add('events', [eventOf(i)], 64 * 1024)
  const [gap, ...rest] = slow.take().map(({ event }) => event)
  expect(rest.length).toBeLessThanOrEqual(128)
  expect(gap).toMatchObject({ type: 'gap', count: 1000 - rest.length })
})
