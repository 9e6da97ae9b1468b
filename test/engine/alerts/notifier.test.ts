import { expect, onTestFinished, test } from 'vitest'
import { watchAlerts } from '../../../src/adapters/alerts/node-alerts.ts'
import type { AlertOptions } from '../../../src/engine/alerts/options.ts'
import { NodeFixture } from '../../node/fixture.ts'

test.each<[Partial<AlertOptions>, string[]]>([
  [{}, ['failed billing', 'failed mail']],
  [{ on: ['late'] }, []],
  [{ handlers: ['mail'] }, ['failed mail']],
])(
  'an alert that is changed to %j delivers only the queued incidents that it still covers',
  async (change, expected) => {
    const fixture = new NodeFixture()
    for (const name of ['billing', 'mail']) fixture.handle(name, () => Promise.reject(new Error('down')))
    await fixture.start()
    onTestFinished(() => fixture.stop())
    await fixture.done(fixture.node.alerts.set('ops', { command: 'true' }))
    const delivered: string[] = []
    watchAlerts(fixture.engine, {
      clock: fixture.clock,
      deliver: async (_, { incidents = [] }) =>
        void delivered.push(...incidents.map(({ kind, subject }) => `${kind} ${subject}`)),
      log: line => delivered.push(line),
    })
    await fixture.until(1000)
    await fixture.done(fixture.node.schedule(['billing', 'mail'].map(name => ({ name, retry: false }))))
    // The check at 10 seconds queues the failures, which then wait for related incidents.
    await fixture.until(11_000)
    expect(delivered).toEqual([])
    await fixture.done(fixture.node.alerts.set('ops', { command: 'true', ...change }))
    await fixture.until(90_000)
    expect(delivered.sort()).toEqual(expected)
  },
)

test('a run that fails while a check is writing the queue is reported by the next check', async () => {
  const fixture = new NodeFixture()
  fixture.handle('mail', () => Promise.reject(new Error('down')))
  await fixture.start()
  onTestFinished(() => fixture.stop())
  const delivered: string[] = []
  watchAlerts(fixture.engine, {
    clock: fixture.clock,
    deliver: async (_, { text }) => void delivered.push(text),
    log: line => delivered.push(line),
  })
  // Setting the alert starts a check.
  await fixture.done(fixture.node.alerts.set('ops', { command: 'true' }))
  await fixture.done(fixture.node.schedule({ name: 'mail', retry: false }))
  await fixture.until(60_000)
  expect(delivered).toEqual(['mail failed permanently after 1 attempt: down'])
})
