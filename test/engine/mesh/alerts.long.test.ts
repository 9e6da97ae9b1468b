/** A mesh sends one alert per incident, regardless of which nodes observe it or crash. */

import { afterEach, expect, test } from 'vitest'
import { watchAlerts } from '../../../src/adapters/alerts/node-alerts.ts'
import type { LocalNode } from '../../../src/api/local-node.ts'
import { type AlertOptions, parseAlertOptions } from '../../../src/engine/alerts/options.ts'
import { CarillonError } from '../../../src/errors.ts'
import type { Alert, AlertMessage } from '../../../src/model/task/monitoring/alert.ts'
import { readCalendar } from '../../../src/model/task/schedule/calendars/read.ts'
import type { Store } from '../../../src/ports/store.ts'
import { type FixtureNode, MeshFixture } from './fixture.ts'

let bed: MeshFixture
const sent: Array<AlertMessage & { readonly by: number }> = []

afterEach(async () => {
  bed.switch.heal()
  await bed.stop()
  sent.length = 0
})

type Deliver = (node: FixtureNode, message: AlertMessage) => Promise<void>

const noting: Deliver = async (node, message) => {
  sent.push({ ...message, by: node.number })
}

/** Starts the alert monitor, as the engine thread does. */
function watch(node: FixtureNode, deliver = noting): void {
  watchAlerts(node.engine, {
    clock: bed.clock,
    deliver: (_: Alert, message) => deliver(node, message),
    log: () => undefined,
  })
}

async function founded(options: AlertOptions, deliver?: Deliver): Promise<void> {
  await bed.found()
  for (const node of bed.nodes) watch(node, deliver)
  await setAlert(options)
  await bed.advance(45_000)
}

async function setAlert(options: AlertOptions): Promise<void> {
  const { settings } = (bed.nodes[0] as FixtureNode).api as unknown as LocalNode
  await bed.done(
    settings.update('alerts', 'ops', () => JSON.parse(JSON.stringify(parseAlertOptions(options)))),
  )
}

const kinds = (): string[] => sent.map(({ kind }) => kind)

test('a handler that fails on every node causes one alert, and another after an hour', async () => {
  bed = new MeshFixture(3, { routed: true })
  bed.handle('bad', () => {
    throw new Error('no')
  })
  await founded({ url: 'http://127.0.0.1/x', on: ['failed'] })
  const fail = () =>
    bed.call(node => node.schedule(Array.from({ length: 30 }, () => ({ name: 'bad', retry: false }))))
  await fail()
  await bed.advance(30_000)
  expect(sent).toMatchObject([{ kind: 'failed', subject: 'bad', text: expect.stringContaining('no') }])
  await fail()
  await bed.advance(30_000)
  expect(sent).toHaveLength(1)
  await bed.advance(3_600_000)
  await fail()
  await bed.advance(30_000)
  expect(sent).toHaveLength(2)
})

test('another node sends the alert if the sender crashes', async () => {
  bed = new MeshFixture(3, { routed: true })
  bed.handle('bad', () => {
    throw new Error('no')
  })
  let first: FixtureNode | undefined
  await founded({ url: 'http://127.0.0.1/x', on: ['failed'] }, async (node, message) => {
    if (first !== undefined) return noting(node, message)
    first = node
    node.crash()
    return new Promise(() => undefined)
  })
  await bed.call(node => node.schedule({ name: 'bad', retry: false }))
  await bed.advance(30_000)
  expect([first !== undefined, sent]).toEqual([true, []])
  await bed.advance(600_000)
  expect(sent).toMatchObject([{ kind: 'failed', subject: 'bad', text: expect.stringContaining('no') }])
})

test('an alert that one node is not allowed to send is sent by another', async () => {
  bed = new MeshFixture(3, { routed: true })
  bed.handle('bad', () => {
    throw new Error('no')
  })
  const refused: number[] = []
  await founded({ command: 'page-ops', on: ['failed'] }, async (node, message) => {
    // Reject delivery on the task owner and on the first node that tries.
    if (node.number !== 0 && refused.some(each => each !== node.number)) return noting(node, message)
    refused.push(node.number)
    throw Object.assign(new Error('not allowed on this node'), { retryable: false })
  })
  const id = Array.from({ length: 100 }, (_, i) => `t${i}`).find(id => bed.ownerOf(id).number === 0)
  const fail = (): Promise<unknown> => bed.call(node => node.schedule({ id, name: 'bad', retry: false }))
  await fail()
  await bed.advance(60_000)
  expect(sent).toMatchObject([{ kind: 'failed', subject: 'bad' }])
  expect(refused).not.toContain(sent[0]?.by)
  await bed.advance(3_600_000)
  expect(sent).toHaveLength(1)
  await fail()
  await bed.advance(60_000)
  expect(sent).toHaveLength(2)
})

test('a replica reports a task that its owner does not start', async () => {
  bed = new MeshFixture(3, { routed: true })
  await bed.found()
  for (const node of bed.nodes) if (node !== bed.ownerOf('backup')) watch(node)
  await setAlert({ url: 'http://127.0.0.1/x', on: ['never-ran'] })
  await bed.advance(45_000)
  await bed.call(node =>
    node.schedule({ id: 'backup', name: 'nobody', every: '1d', start: bed.clock.now() + 1000 }),
  )
  await bed.advance(120_000)
  expect(sent).toEqual([])
  await bed.advance(300_000)
  expect(sent).toMatchObject([{ kind: 'never-ran', subject: 'backup' }])
})

test('a full outage causes one alert that counts the runs caught up', async () => {
  bed = new MeshFixture(3, { routed: true })
  bed.handle('work')
  await founded({ url: 'http://127.0.0.1/x' })
  const due = { at: bed.clock.now() + 600_000 }
  await bed.call(node => node.schedule(Array.from({ length: 20 }, () => ({ name: 'work', ...due }))))
  for (const node of bed.nodes) node.crash()
  await bed.clock.advanceBy(3_600_000)
  for (const node of bed.nodes) await bed.restart(node)
  for (const node of bed.nodes) watch(node)
  await bed.advance(300_000)
  expect(kinds()).toEqual(['outage'])
  expect(sent[0]?.text).toMatch(/all 3 nodes were down: 20 runs were caught up, up to \d+ min late/)
})

test('each side of a partition reports missing replicas at most once', async () => {
  bed = new MeshFixture(3, { routed: true })
  await founded({ url: 'http://127.0.0.1/x', on: ['copies'] })
  const [one, ...others] = bed.nodes as [FixtureNode, ...FixtureNode[]]
  bed.switch.partition(
    [one.host],
    others.map(({ host }) => host),
  )
  await bed.advance(900_000)
  expect(sent.filter(({ by }) => by !== one.number)).toHaveLength(1)
  expect(sent.filter(({ by }) => by === one.number).length).toBeLessThanOrEqual(1)
})

test('failures with a common cause produce one alert and one resolution', async () => {
  bed = new MeshFixture(3, { routed: true })
  let isDown = false
  bed.handle('sync', () => {
    if (isDown) throw new Error('connect ECONNREFUSED')
  })
  await founded({ url: 'http://127.0.0.1/x' })
  const tasks = Array.from(
    { length: 13 },
    (_, i) => ({ id: `sync-${i}`, name: 'sync', every: '10s', retry: false }) as const,
  )
  await bed.call(node => node.schedule(tasks))
  await bed.advance(20_000)
  isDown = true
  await bed.advance(60_000)
  expect(sent).toMatchObject([{ kind: 'failed' }])
  expect(sent[0]?.incidents).toHaveLength(13)
  expect(sent[0]?.text).toMatch(
    /^sync-\d+, sync-\d+, sync-\d+ and 10 more failed permanently .*: connect ECONNREFUSED$/,
  )
  isDown = false
  await bed.advance(120_000)
  expect(sent.slice(1)).toMatchObject([
    { kind: 'failed', isOver: true, text: expect.stringMatching(/^Resolved: .*succeeded again$/) },
  ])
  isDown = true
  await bed.advance(360_000)
  expect(sent.slice(2).map(({ isOver, incidents }) => [isOver, incidents?.length])).toEqual([[undefined, 13]])
})

test('a new alert reports earlier failures unless the task has since succeeded', async () => {
  bed = new MeshFixture(3, { routed: true })
  let isDown = true
  bed.handle('sync', run => {
    if (isDown || run.taskId === 'once') throw new Error('refused')
  })
  await bed.found()
  for (const node of bed.nodes) watch(node)
  await bed.call(node => node.schedule({ id: 'well', name: 'sync', every: '5s', retry: false }))
  await bed.advance(6000)
  isDown = false
  await bed.call(node => node.schedule({ id: 'once', name: 'sync', retry: false }))
  await bed.advance(20_000)
  await setAlert({ url: 'http://127.0.0.1/x' })
  await bed.advance(60_000)
  expect(sent).toMatchObject([
    { kind: 'failed', subject: 'sync', text: 'sync failed permanently after 1 attempt: refused' },
  ])
})

test('a rolling restart causes no alert', async () => {
  bed = new MeshFixture(3, { routed: true })
  bed.handle('work')
  await founded({ url: 'http://127.0.0.1/x' })
  await bed.call(node => node.schedule({ id: 'often', name: 'work', every: '1s' }))
  for (const node of bed.nodes) {
    await node.stop()
    await bed.advance(5000)
    await bed.restart(node)
    watch(node)
    await bed.settled()
    await bed.advance(10_000)
  }
  await bed.advance(300_000)
  expect(sent).toEqual([])
})

test('a full disk causes an alert and then a resolution', async () => {
  bed = new MeshFixture(3, { routed: true })
  bed.handle('work')
  await founded({ url: 'http://127.0.0.1/x' })
  await bed.call(node => node.schedule({ id: 'often', name: 'work', every: '1s' }))
  const [, full] = bed.nodes as [FixtureNode, FixtureNode]
  full.fillDisk(true)
  await bed.advance(90_000)
  expect(sent).toMatchObject([{ kind: 'disk', subject: full.host.name }])
  expect(sent[0]?.text).toContain('is rejecting new tasks: ')
  full.fillDisk(false)
  await bed.advance(120_000)
  expect(sent.slice(1)).toMatchObject([{ kind: 'disk', isOver: true }])
})

test('full disks on all nodes cause one alert and one resolution', async () => {
  bed = new MeshFixture(3, { routed: true })
  bed.handle('work')
  await founded({ url: 'http://127.0.0.1/x' })
  await bed.call(node => node.schedule({ id: 'often', name: 'work', every: '1s' }))
  for (const node of bed.nodes) node.fillDisk(true)
  await bed.advance(50_000)
  expect(sent).toMatchObject([{ kind: 'disk' }])
  for (const node of bed.nodes) node.fillDisk(false)
  await bed.advance(90_000)
  expect(sent.slice(1)).toMatchObject([{ kind: 'disk', isOver: true }])
})

const ALL = { url: 'http://127.0.0.1/x' } as const

async function restartAll(): Promise<void> {
  for (const node of bed.up) await node.stop()
  for (const node of bed.nodes) await bed.restart(node)
  for (const node of bed.nodes) watch(node)
  await bed.settled()
}

/** Returns the kind of each sent alert, with "over" appended for a resolution. */
const told = (): string[] => sent.map(({ kind, isOver }) => (isOver === true ? `${kind} over` : kind))

test('an alert for a hung run is resolved by a successful run, not by a mesh restart', async () => {
  bed = new MeshFixture(3, { routed: true })
  let hangs = false
  bed.handle('backup', () => (hangs ? new Promise(() => undefined) : undefined))
  await founded({ ...ALL, on: ['never-ran'] })
  await bed.call(node => node.schedule({ id: 'nightly', name: 'backup', every: '20s' }))
  await bed.advance(60_000)
  hangs = true
  await bed.advance(180_000)
  expect(told()).toEqual(['never-ran'])
  await restartAll()
  await bed.advance(50_000)
  expect(told()).toEqual(['never-ran'])
  hangs = false
  await restartAll()
  await bed.advance(120_000)
  expect(told()).toEqual(['never-ran', 'never-ran over'])
  await bed.advance(600_000)
  expect(sent).toHaveLength(2)
})

test('each reported storage outage is resolved once, even across a mesh restart', async () => {
  bed = new MeshFixture(3, { routed: true })
  bed.handle('work')
  await founded({ ...ALL, on: ['disk'] })
  await bed.call(node => node.schedule({ id: 'often', name: 'work', every: '5s' }))
  const outage = async (ms: number): Promise<void> => {
    for (const node of bed.nodes) node.fillDisk(true)
    await bed.advance(ms)
    for (const node of bed.nodes) node.fillDisk(false)
  }
  await outage(15_000)
  await bed.advance(120_000)
  expect(told()).toEqual([])
  for (const each of [1, 2, 3]) {
    await outage(60_000)
    expect(told().slice(2 * each - 2)).toEqual(['disk'])
    await bed.advance(8000)
    if (each > 1) await restartAll()
    await bed.advance(100_000)
    expect(told().slice(2 * each - 1)).toEqual(['disk over'])
    await bed.advance(300_000)
    expect(sent).toHaveLength(2 * each)
  }
})

test('a database outage that isolates all nodes is reported once and resolved after a mesh restart', async () => {
  let isAway = false
  const unlessAway = <T>(act: () => Promise<T>): Promise<T> =>
    isAway ? Promise.reject(new CarillonError('STORE_UNREACHABLE', 'the server does not answer')) : act()
  const through = (store: Store): Store => ({
    durable: true,
    open: () => store.open(),
    write: (ops, options) => unlessAway(() => store.write(ops, options)),
    get: key => unlessAway(() => store.get(key)),
    getMany: keys => unlessAway(() => store.getMany(keys)),
    cursor: options => {
      const cursor = store.cursor(options)
      return { next: max => unlessAway(() => cursor.next(max)), close: () => cursor.close() }
    },
    clear: range => unlessAway(() => store.clear(range)),
    reopen: () => unlessAway(async () => undefined),
    space: () => store.space(),
    close: () => store.close(),
  })
  bed = new MeshFixture(3, { routed: true, replicas: 1, isAdoptable: true, through })
  await founded(ALL)
  isAway = true
  const hosts = bed.nodes.map(({ host }) => host)
  for (const [at, host] of hosts.entries()) bed.switch.partition([host], hosts.slice(at + 1))
  await bed.advance(90_000)
  expect(told()).toEqual(['disk'])
  isAway = false
  bed.switch.heal()
  await bed.settled()
  await bed.advance(5000)
  await restartAll()
  await bed.advance(90_000)
  expect(told()).toEqual(['disk', 'disk over'])
})

test('another node sends the resolution if the sender of the alert has crashed', async () => {
  bed = new MeshFixture(3, { routed: true })
  let isDown = true
  bed.handle('sync', () => {
    if (isDown) throw new Error('refused')
  })
  await founded({ ...ALL, on: ['failed'] })
  await bed.call(node => node.schedule({ id: 'often', name: 'sync', every: '10s', retry: false }))
  await bed.advance(40_000)
  expect(told()).toEqual(['failed'])
  bed.nodes[sent[0]?.by as number]?.crash()
  isDown = false
  await bed.advance(120_000)
  expect(told()).toEqual(['failed', 'failed over'])
  expect(sent[1]?.by).not.toBe(sent[0]?.by)
})

test('a recovered receiver gets the pending alerts in order, except for conditions that have cleared', async () => {
  bed = new MeshFixture(3, { routed: true })
  let isAway = true
  let isDown = true
  bed.handle('sync', () => {
    if (isDown) throw new Error('refused')
  })
  await founded(ALL, async (node, message) => {
    if (isAway) throw new Error('no answer')
    await noting(node, message)
  })
  await bed.call(node => node.schedule({ id: 'often', name: 'sync', every: '10s', retry: false }))
  bed.nodes[1]?.fillDisk(true)
  await bed.advance(200_000)
  bed.nodes[1]?.fillDisk(false)
  isDown = false
  await bed.advance(200_000)
  isAway = false
  await bed.advance(600_000)
  expect(told()).toEqual(['failed', 'failed over'])
})

test('a slow graceful shutdown causes no alert', async () => {
  bed = new MeshFixture(3, { routed: true })
  bed.handle('long', run => new Promise(resolve => run.signal.addEventListener('abort', resolve)))
  await founded(ALL)
  await bed.call(node => node.schedule(Array.from({ length: 9 }, () => ({ name: 'long' }))))
  for (const node of bed.nodes) {
    const closed = node.api.close({ graceMs: 40_000 })
    await bed.advance(45_000)
    await closed
    node.isUp = false
    await bed.restart(node)
    watch(node)
    await bed.settled()
  }
  await bed.advance(300_000)
  expect(sent).toEqual([])
})

test('an alert sent during shutdown is not sent again', async () => {
  bed = new MeshFixture(3, { routed: true })
  bed.handle('bad', () => {
    throw new Error('no')
  })
  bed.handle('long', run => new Promise(resolve => run.signal.addEventListener('abort', resolve)))
  let first: FixtureNode | undefined
  await founded({ command: 'page-ops', on: ['failed'] }, async (node, message) => {
    if (first === undefined && node !== bed.ownerOf('~/alerts-told'))
      throw Object.assign(new Error('not allowed on this node'), { retryable: false })
    await noting(node, message)
    if (first !== undefined) return
    first = node
    node.api.close({ graceMs: 20_000 }).catch(() => undefined)
    await node.sleep(10)
  })
  await bed.call(node => node.schedule(Array.from({ length: 9 }, () => ({ name: 'long' }))))
  await bed.call(node => node.schedule({ name: 'bad', retry: false }))
  await bed.advance(120_000)
  if (first !== undefined) first.isUp = false
  await bed.advance(300_000)
  expect(told()).toEqual(['failed'])
})

test('unsent messages stored by an earlier version are not sent unless they are still true', async () => {
  bed = new MeshFixture(3, { routed: true })
  bed.handle('backup', () => {
    throw new Error('refused')
  })
  await founded({ ...ALL, on: ['failed', 'never-ran'] })
  const { settings } = (bed.nodes[0] as FixtureNode).api as unknown as LocalNode
  const at = bed.clock.now() - 60_000
  const known = { at, from: at - 60_000, last: at, label: 'nightly', tries: 1 }
  const stored = {
    'never-ran nightly': { ...known, isOver: true, telling: 'nightly ran again, after 1 min' },
    'disk n1': { ...known, gathers: true, telling: 'n1 takes no new tasks' },
    'failed old': { at },
  }
  await bed.done(settings.update('alerts-told', 'ops', () => stored))
  await bed.advance(600_000)
  expect(sent).toEqual([])
})

test('rate-limited runs cause no lateness or outage alert, even after a mesh restart', async () => {
  bed = new MeshFixture(3, { routed: true })
  await founded(ALL)
  const serve = (): void => {
    for (const { api } of bed.nodes) api.handle('mail', () => undefined, { limit: { rate: '1/s' } })
  }
  serve()
  await bed.advance(2000)
  await bed.call(node => node.schedule(Array.from({ length: 500 }, () => ({ name: 'mail' }))))
  await bed.advance(180_000)
  await restartAll()
  serve()
  await bed.advance(400_000)
  expect(sent).toEqual([])
})

test('a freeze causes no alert, but a handler that is still missing afterwards does', async () => {
  bed = new MeshFixture(3, { routed: true })
  bed.handle('work')
  await founded({ url: 'http://127.0.0.1/x' })
  await bed.advance(120_000)
  const tasks = Array.from({ length: 20 }, (_, i) => ({ id: `t${i}`, name: 'work', every: '5m' }))
  await bed.call(node => node.schedule([...tasks, { name: 'work', after: '1m' }]))
  await bed.call(node => node.freeze({ for: '20m' }))
  await bed.call(node => node.schedule({ name: 'away' }))
  await bed.advance(24 * 60_000)
  expect([sent, bed.entered.length >= 21]).toEqual([[], true])
  await bed.advance(2 * 60_000)
  expect(sent).toMatchObject([{ kind: 'never-ran', subject: 'away' }])
})

test('a task is reported late when a dependency fails, unless that dependency completed earlier', async () => {
  bed = new MeshFixture(3, { routed: true })
  bed.handle('work')
  bed.handle('load', run => {
    if (run.payload === 'bad') throw new Error('no data')
  })
  await founded({ url: 'http://127.0.0.1/x', on: ['late'] })
  const load = async (id: string, payload: string): Promise<void> => {
    await bed.call(node => node.schedule({ id, name: 'load', payload, retry: false }))
    await bed.advance(60_000)
  }
  await bed.call(node => node.schedule({ id: 'report', name: 'work', when: { all: ['load', 'rates'] } }))
  await load('load', 'good')
  await load('load', 'bad')
  expect(sent).toEqual([])
  await load('rates', 'bad')
  expect(sent).toMatchObject([
    {
      kind: 'late',
      text: expect.stringContaining(
        'report is late because its dependency rates failed permanently: no data',
      ),
    },
  ])
})

test('a default alert reports once that a calendar ends within 60 days', async () => {
  bed = new MeshFixture(3, { routed: true })
  await founded({ url: 'http://127.0.0.1/x', again: '1m' })
  const { calendars } = (bed.nodes[0] as FixtureNode).api as unknown as LocalNode
  const inDays = (days: number): string =>
    new Date(bed.clock.now() + days * 86_400_000).toISOString().slice(0, 10)
  await bed.done(calendars.set('far', { dates: [inDays(62)] }, undefined, readCalendar))
  await bed.done(calendars.set('france', { dates: [inDays(58)] }, undefined, readCalendar))
  const last = inDays(58)
  await bed.advance(300_000)
  expect(sent).toMatchObject([
    { kind: 'calendar', subject: 'france', text: expect.stringContaining(`ends on ${last}`) },
  ])
  expect(sent[0]?.incidents).toHaveLength(1)
})
