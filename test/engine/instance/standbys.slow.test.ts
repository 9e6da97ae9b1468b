/** What a scheduler learns from its standbys, and what a standby brings to a takeover. */

import { beforeAll, expect, onTestFinished, test, vi } from 'vitest'
import { watchAlerts } from '../../../src/adapters/alerts/node-alerts.ts'
import { Alerts } from '../../../src/engine/alerts/notifier.ts'
import { Roster } from '../../../src/engine/instance/roster.ts'
import { loadModules, onSharedDatabase } from './shared-database.ts'

beforeAll(loadModules)

/** Makes every engine record its alerts, instead of delivering them. */
function recordAlerts(): string[] {
  const texts: string[] = []
  const [{ start }, { attach }] = [Alerts.prototype, Roster.prototype]
  const started = vi.spyOn(Alerts.prototype, 'start').mockReturnValue()
  vi.spyOn(Roster.prototype, 'attach').mockImplementation(function (this: Roster, engine, startedAt) {
    attach.call(this, engine, startedAt)
    started.mockImplementationOnce(start)
    watchAlerts(engine, {
      clock: engine.clock,
      deliver: async (_, { text }) => void texts.push(text),
      log() {},
    })
  })
  onTestFinished(() => void vi.restoreAllMocks())
  return texts
}

test.each([60_000, -60_000, 0])('the status reports that the clock of a standby is off by %i ms', offsetMs =>
  onSharedDatabase(async db => {
    const [scheduler, standby] = [await db.node(), await db.node()]
    const { clock } = standby.host.process
    const now = clock.now.bind(clock)
    vi.spyOn(clock, 'now').mockImplementation(() => now() + offsetMs)
    await db.sleep(5000)
    // A delayed message must not look like a slow clock.
    scheduler.host.process.stop(true)
    await db.sleep(1500)
    scheduler.host.process.stop(false)
    await db.sleep(offsetMs === 0 ? 0 : 5000)
    const { mesh } = await scheduler.call(api => api.status())
    const skewMs = mesh?.stores.find(({ role }) => role === 'standby')?.skewMs ?? Number.NaN
    expect(Math.abs(skewMs - offsetMs)).toBeLessThan(100)
  }),
)

test.each(['exits during', 'survives', 'closes just after'])(
  'a database outage gets one recovery notice if the scheduler %s the outage',
  end =>
    onSharedDatabase(async db => {
      const texts = recordAlerts()
      const [scheduler] = [await db.node(), await db.node()]
      await scheduler.call(api => api.alerts.set('ops', { command: 'notify' }))
      await db.sleep(40_000)
      for (const connection of db.server.connections) connection.interrupt('refused')
      await db.sleep(90_000)
      expect(texts).toEqual([expect.stringContaining('the database is unreachable')])
      if (end === 'exits during') scheduler.host.exit()
      for (const connection of db.server.connections) connection.restore()
      await db.sleep(45_000)
      if (end === 'closes just after') await scheduler.host.close(5000)
      await db.sleep(180_000)
      expect(texts.slice(1)).toEqual([expect.stringContaining('the database is reachable again')])
    }),
)

test('a new process reports the end of a database outage that no process has outlived', () =>
  onSharedDatabase(async db => {
    const texts = recordAlerts()
    const scheduler = await db.node()
    await scheduler.call(api => api.alerts.set('ops', { command: 'notify' }))
    await db.sleep(40_000)
    scheduler.host.connection.interrupt('refused')
    await db.sleep(90_000)
    scheduler.host.exit()
    const next = await db.node()
    await db.sleep(180_000)
    // A quick restart after a crash is no outage.
    next.host.exit()
    await db.node()
    await db.sleep(180_000)
    expect(texts).toEqual([
      expect.stringContaining('the database is unreachable'),
      expect.stringContaining('Resolved: the database is reachable'),
    ])
  }))

test('a slow restart after a crash does not suppress the alert about the next database outage', () =>
  onSharedDatabase(async db => {
    const texts = recordAlerts()
    const scheduler = await db.node()
    await scheduler.call(api => api.alerts.set('ops', { command: 'notify' }))
    scheduler.host.exit()
    await db.sleep(40_000)
    const next = await db.node()
    await db.sleep(15_000)
    next.host.connection.interrupt('refused')
    await db.sleep(90_000)
    expect(texts).toEqual([expect.stringContaining('the database is unreachable')])
  }))

test.each([
  ['disconnected', 5000],
  ['disconnected', 25_000],
  ['suspended', 5000],
  ['suspended', 25_000],
])('a standby that was %s for %i ms starts no run that has finished elsewhere', (how, stallMs) =>
  onSharedDatabase(async db => {
    const [scheduler, { host }] = [await db.node(), await db.node()]
    await db.sleep(5000)
    if (how === 'suspended') host.process.stop(true)
    else host.connection.interrupt('silent')
    await db.sleep(100)
    for (const payload of [0, 1, 2, 3])
      await scheduler.schedule({ name: 'work', tenant: 'acme', inOrder: true, payload })
    await db.sleep(stallMs)
    if (how === 'suspended') host.process.stop(false)
    else host.connection.restore()
    await db.sleep(30_000)
    expect(db.ran).toEqual([0, 1, 2, 3])
  }),
)

test.each([1200, 2100, 2600])(
  "a standby's calls outlast an outage of %i ms that affects only the scheduler",
  outageMs =>
    onSharedDatabase(async db => {
      const scheduler = await db.node()
      const standby = await db.node()
      await standby.schedule({ id: 'old', name: 'work', after: '1h' })
      scheduler.host.connection.interrupt('refused')
      const own = scheduler.schedule({ id: 'own', name: 'work', after: '1h' }).catch(() => undefined)
      await db.sleep(200)
      const outcomes = standby.call(api =>
        Promise.all([
          api.schedule({ id: 'new', name: 'work', after: '1h' }).then(({ status }) => status),
          api.cancel('new'),
          api.cancel('old'),
        ]),
      )
      await db.sleep(outageMs - 200)
      scheduler.host.connection.restore()
      expect(await outcomes).toEqual(['created', true, true])
      await own
    }),
)
