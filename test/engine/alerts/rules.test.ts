import { beforeEach, expect, test } from 'vitest'
import {
  type AlertQueue,
  markSent,
  withIncidents,
  withResolved,
  withSent,
} from '../../../src/engine/alerts/queue.ts'
import {
  AlertRules,
  canConfirmResolved,
  type Incident,
  type NodeObservation,
  outageOf,
} from '../../../src/engine/alerts/rules.ts'
import { RunTotals } from '../../../src/engine/events/events.ts'
import { DEFAULT_ALERT } from '../../../src/model/task/monitoring/alert.ts'
import type { StatusView } from '../../../src/model/task/views.ts'

const STARTED = 1e12
let now: number
let totals: RunTotals
let rules: AlertRules

beforeEach(() => {
  now = STARTED + 3_600_000
  totals = new RunTotals()
  rules = new AlertRules(() => now)
})

function statusOf(fields: object = {}): StatusView {
  return {
    ...{ startedAt: STARTED, ready: true, freeBytes: 2 ** 40, withoutWorker: [], mesh: null },
    ...{ tasks: { dead: 0 }, runs: { queued: 0, running: 0 }, latenessMs: { max: 0 } },
    counters: { missed: 0, late: 0 },
    ...fields,
  } as unknown as StatusView
}

const observed = (fields?: object): NodeObservation => ({
  status: statusOf(fields),
  node: 'node-b',
  totals,
  now,
})

/** Returns the incidents of one check and marks them as reported. */
function look(fields?: object, alert: object = {}): Incident[] {
  const seen = observed(fields)
  const incidents = rules.incidents({ ...DEFAULT_ALERT, ...alert }, seen)
  rules.acknowledge(seen)
  return incidents
}

const task = (id: string, handler: string, recurring = false) => ({ id, handler, recurring })

test('discarded dead letters are reported with their total, even while runs keep failing', () => {
  rules.deadLettersDiscarded(40, 100)
  rules.failed(task('a', 'sync'), 1, 'down')
  expect(look()).toMatchObject([
    { kind: 'failed' },
    { kind: 'dead', text: expect.stringContaining(' 40 dead') },
  ])
  rules.deadLettersDiscarded(2, 100)
  now += DEFAULT_ALERT.againMs
  expect(look()).toMatchObject([{ text: expect.stringContaining('42 dead letters were discarded') }])
  expect(look({}, { on: ['failed'] })).toEqual([])
  now += DEFAULT_ALERT.againMs
  expect(look()).toEqual([])
})

test('a blocked event loop is sent once, to the alerts that cover its handler', () => {
  const block = {
    kind: 'blocked',
    worker: 'web:7',
    at: now - 9000,
    ms: 8000,
    handler: 'report',
    text: 'Blocked',
    runs: [],
  }
  const fields = { now, incidents: [block] }
  expect(look(fields)).toMatchObject([{ kind: 'process', text: 'Blocked (process web:7)' }])
  expect(look(fields, { handlers: ['mail'] })).toEqual([])
  expect(look(fields, { on: ['failed'] })).toEqual([])
  const sent = markSent(withIncidents({}, look(fields), now, 60_000), now)
  expect(withIncidents(sent, look(fields), now + 120_000, 60_000)).toEqual(sent)
})

test('failures are grouped by task for recurring tasks, and by handler otherwise', () => {
  rules.failed(task('backup', 'command', true), 1, 'disk full')
  rules.failed(task('report', 'command', true), 1, 'no host')
  for (let i = 0; i < 50; i++) rules.failed(task(`order-${i}`, 'mail'), 5, 'refused')
  expect(look().map(({ subject }) => subject)).toEqual(['backup', 'report', 'mail'])
  expect(look()).toEqual([])
})

test('an open circuit breaker is an incident, but a rate limit pause is not', () => {
  const limits = [
    { name: 'mail', paused: 'open', circuitOpen: true },
    { name: 'sync', paused: '429' },
  ]
  expect(look({ limits })).toMatchObject([{ kind: 'failed', handler: 'mail' }])
})

test('an alert ignores handlers and incident kinds that it does not list', () => {
  rules.failed(task('1', 'mail'), 1, '')
  rules.failed(task('2', 'report'), 1, '')
  expect(look({ ready: false }, { handlers: ['mail'], on: ['failed'] })).toMatchObject([{ subject: 'mail' }])
})

test('late runs are counted per check, except while the node catches up after startup', () => {
  totals.of('mail').lag.record(90_000)
  expect(look()).toMatchObject([{ kind: 'late', subject: 'mail' }])
  expect(look()).toEqual([])
  totals.of('mail').lag.record(30_000)
  expect(look()).toEqual([])
  totals.of('mail').lag.record(90_000)
  expect(look({ startedAt: now - 60_000 })).toEqual([])
})

test('dead tasks are reported once their number has grown by the threshold', () => {
  expect(look({ tasks: { dead: 100 } })).toEqual([])
  expect(look({ tasks: { dead: 105 } })).toEqual([])
  expect(look({ tasks: { dead: 110 } })).toMatchObject([{ kind: 'dead' }])
})

test('an overdue task is reported only while it is still observed as overdue', () => {
  const dueAt = now
  rules.overdue(task('backup', 'command', true), dueAt)
  now += 200_000
  rules.overdue(task('backup', 'command', true), dueAt)
  expect(look()).toEqual([])
  now += 200_000
  expect(look()).toMatchObject([{ kind: 'never-ran', subject: 'backup' }])
  expect(look()).toEqual([])
})

test('a standalone node reports a handler without a worker after a delay', () => {
  const withoutWorker = [{ name: 'mail', waiting: 2 }]
  expect(look({ withoutWorker })).toEqual([])
  now += 400_000
  expect(look({ withoutWorker })).toMatchObject([{ kind: 'never-ran', subject: 'mail' }])
})

test('clock skew is reported by the skewed node, and by only one node of a pair', () => {
  const mesh = (...skews: Array<[node: string, skewMs: number]>) => ({
    mesh: {
      ranges: { belowReplicas: 0, of: 256 },
      stores: [['node-b', 0] as const, ...skews].map(([node, skewMs]) => ({ node, skewMs, state: 'live' })),
    },
  })
  expect(look(mesh(['node-a', 5000], ['node-c', 5000]))).toMatchObject([{ kind: 'clock', subject: 'node-b' }])
  expect(look(mesh(['node-a', 5000], ['node-c', 10]))).toEqual([])
  expect(look(mesh(['node-a', 5000]))).toEqual([])
  expect(look(mesh(['node-c', 5000]))).toMatchObject([{ kind: 'clock' }])
})

test('low disk space is reported on every check', () => {
  expect(look({ freeBytes: 1000 })).toMatchObject([{ kind: 'disk' }])
  expect(look({ freeBytes: 1000 })).toHaveLength(1)
  expect(look({ ready: false })).toMatchObject([{ kind: 'disk' }])
})

test('a store that is smaller than the free space threshold is reported only when it fills up', () => {
  const incidentsAt = (freeMiB: number) =>
    rules.incidents(DEFAULT_ALERT, {
      ...observed({ freeBytes: freeMiB * 2 ** 20 }),
      storageBytes: 64 * 2 ** 20,
    })
  expect(incidentsAt(63)).toEqual([])
  expect(incidentsAt(39)).toMatchObject([{ kind: 'disk' }])
})

test('an unreachable database is one mesh-wide incident, distinct from low disk space', () => {
  const silent = {
    ready: false,
    refusal: 'New tasks are rejected until storage recovers: db:5432 is silent',
  }
  const cutOff = { ...observed({ ...silent, freeBytes: 2 ** 40 }), isCutOff: true }
  expect(rules.incidents(DEFAULT_ALERT, cutOff)).toMatchObject([
    { subject: '', text: 'the database is unreachable, so new tasks are rejected: db:5432 is silent' },
  ])
  const [full] = rules.incidents(DEFAULT_ALERT, { ...observed(silent), nameOf: () => 'pluto' })
  expect(full?.text).toBe('pluto is rejecting new tasks: db:5432 is silent')
})

test('missing replicas are reported when a node stays down, but not during restarts', () => {
  const stores = [{ store: 'a', boot: 1, node: 'node-a', state: 'away' }]
  const missing = (): Incident[] =>
    look({ mesh: { ranges: { belowReplicas: 3, of: 256 }, stores } }).filter(({ kind }) => kind === 'copies')
  for (let boot = 1; boot < 9; boot++, now += 60_000) {
    stores[0] = { store: 'a', boot, node: 'node-a', state: 'away' }
    expect(missing()).toEqual([])
  }
  now += 60_000
  expect(missing()).toMatchObject([{ text: expect.stringContaining('been unreachable for 2 min') }])
})

test('only a node that can observe a condition reports it as resolved', () => {
  const store = { state: 'live', node: 'node-a', skewMs: null as number | null }
  const mesh = { ready: true, ranges: { belowReplicas: 0 }, stores: [store] }
  const well = (kind: 'disk' | 'clock' | 'copies', subject: string, fields: object = { mesh }) =>
    canConfirmResolved(kind, subject, observed(fields))
  expect([well('disk', 'node-b'), well('disk', 'node-a'), well('disk', '')]).toEqual([true, false, true])
  expect(canConfirmResolved('disk', '', { ...observed(), isCutOff: true })).toBe(false)
  expect([well('copies', ''), well('copies', '', { mesh: { ...mesh, ready: false } })]).toEqual([true, false])
  // Clocks have not been compared yet right after startup.
  expect(well('clock', 'node-b')).toBe(false)
  store.skewMs = 3
  expect([well('clock', 'node-b'), well('clock', 'node-a')]).toEqual([true, false])
})

test('runs delayed by a rate limit are not reported as late or never run', () => {
  const limits = [{ name: 'mail', rate: '100/m', running: 0, waiting: 9 }]
  totals.of('mail').lag.record(90_000)
  rules.overdue(task('1', 'mail'), now - 400_000)
  expect(look({ limits })).toEqual([])
  totals.of('mail').lag.record(90_000)
  expect(look().map(({ kind }) => kind)).toEqual(['never-ran', 'late'])
})

test('a database outage reported by several nodes is resolved once', async () => {
  const incident: Incident = { kind: 'disk', subject: '', label: 'the database', text: 'it is away' }
  const toldAt = (at: number): AlertQueue =>
    markSent(withIncidents({}, [incident], at, 3_600_000), at + 30_000)
  const [first, second] = [toldAt(now), toldAt(now + 5000)]
  const open = withSent(withSent({}, first), second)
  expect(Object.values(open)).toMatchObject([{ sent: now + 35_000 }])
  const over = { ...open, ...markSent(await withResolved(open, now + 60_000, () => true), now + 72_000) }
  expect(Object.values(over)).toMatchObject([{ isOver: true }])
  // The second node reconnects to the database only now.
  expect(withSent(over, second)).toEqual(over)
  const next = toldAt(now + 600_000)
  expect(Object.values(withSent(over, next))).toMatchObject([{ sent: now + 630_000 }])
  expect(withSent(over, next).disk).not.toHaveProperty('isOver')
})

test('no outage is reported if another node stayed up or the downtime was brief', () => {
  const back = { startedAt: now - 60_000, counters: { missed: 3, late: 4 }, latenessMs: { max: 1_800_000 } }
  const known = { ...back, upSince: now - 300_000 }
  expect(outageOf(observed(back), [statusOf(known)])).toBe('none')
  expect(outageOf(observed({ ...back, counters: { missed: 3, late: 0, missedMs: 5000 } }), [])).toBe('none')
})

test('an outage is reported only if all nodes were down, and only after catch-up', () => {
  const back = { startedAt: now - 60_000, counters: { missed: 3, late: 4 }, latenessMs: { max: 1_800_000 } }
  expect(outageOf(observed(back), [statusOf()])).toBe('none')
  expect(outageOf(observed({ ...back, runs: { queued: 9 } }), [])).toBeUndefined()
  expect(outageOf(observed({ ...back, startedAt: now - 1000 }), [])).toBeUndefined()
  expect(outageOf(observed({ startedAt: now - 60_000 }), [])).toBe('none')
  expect(outageOf(observed(back), [statusOf(back)])).toMatchObject({
    kind: 'outage',
    text: 'all 2 nodes were down: 8 runs were caught up, up to 30 min late; 6 occurrences were missed',
  })
})
