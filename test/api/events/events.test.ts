import { expect, test } from 'vitest'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { EventFeed } from '../../../src/api/events/events.ts'

test('each watch subscribes synchronously, even if other watches exist', async () => {
  const asked = []
  const ask = ({ topics, after }, signal) =>
    new Promise((resolve, reject) => {
      asked.push({ topics: topics.length, after, resolve, signal })
      signal.addEventListener('abort', () => reject(signal.reason))
    })
  const clock = new VirtualClock({})
  const feed = new EventFeed({ query: ask, clock })
  const all = feed.watch({ types: ['run'] }, undefined)
  expect(asked).toMatchObject([{ topics: 1, after: undefined }])
  const one = feed.watch({ types: ['run'], name: 'mail' }, undefined)
  expect(asked).toMatchObject([{ signal: { aborted: true } }, { topics: 2, after: undefined }])
  asked[1].resolve({ after: 'start-5', batches: [] })
  await clock.advanceBy(1)
  expect(asked[2]).toMatchObject({ topics: 2, after: 'start-5' })
  await one.return()
  expect(asked[3]).toMatchObject({ topics: 1, after: 'start-5' })
  await all.return()
  await clock.advanceBy(10_000)
  expect(asked).toHaveLength(4)
  // The feed lost its cursor while it had no watchers.
  feed.watch({ types: ['run'] }, undefined)
  expect(asked[4]).toMatchObject({ topics: 1, after: undefined })
  feed.stop()
  await clock.advanceBy(10_000)
  expect(asked).toHaveLength(5)
})
