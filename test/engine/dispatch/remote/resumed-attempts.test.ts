import { expect, test } from 'vitest'
import { DispatcherFixture, TestRun } from '../fixture.ts'

test("a shutdown leaves a just resumed attempt with another node's client, before the client has reported its start", () => {
  const fixture = new DispatcherFixture()
  const { dispatcher, calls } = fixture
  const link = fixture.worker({ job: 10 }, 10, true)
  link.hello({ job: 10 }, 10, { seats: [{ worker: 'client', session: 1, handlers: ['job'] }] })
  const run = new TestRun('job1', 'job', {})
  dispatcher.resume(run, { via: link.connection, state: 'left', client: { worker: 'client', number: 1 } })
  dispatcher.interrupt()
  expect(calls).toEqual([])
  expect(dispatcher.workers.countKeptAttempts()).toBe(1)
})
