/** Tests the alerts for `doneBy` deadlines and for unusually long runs. Virtual time starts at 00:00 UTC. */

import { afterEach, beforeEach, describe, expect, test } from 'vitest'
import { watchAlerts } from '../../../src/adapters/alerts/node-alerts.ts'
import type { LocalNode } from '../../../src/api/local-node.ts'
import type { Engine } from '../../../src/engine/engine.ts'
import type { Node, TaskOptions } from '../../../src/index.ts'
import type { Clock } from '../../../src/ports/clock.ts'
import { NodeFixture, SHORT_SEGMENTS } from '../../node/fixture.ts'
import { MeshFixture } from '../mesh/fixture.ts'

const MINUTE = 60_000
let sent: string[]

beforeEach(() => {
  sent = []
})

function watch(engine: Engine, clock: Clock): void {
  watchAlerts(engine, {
    clock,
    deliver: async (_, { text }) => void sent.push(text),
    log: line => sent.push(line),
  })
}

function setAlert(node: Node): Promise<unknown> {
  const alert = { command: 'true', on: ['late', 'never-ran'], lateMs: 60 * MINUTE }
  return (node as unknown as LocalNode).settings.update('alerts', 'ops', () => alert)
}

describe('a standalone node', () => {
  let bed: NodeFixture
  const schedule = (...tasks: TaskOptions[]) => bed.done(bed.node.schedule(tasks))

  async function start(): Promise<void> {
    await bed.start()
    watch(bed.engine, bed.clock)
  }

  beforeEach(async () => {
    bed = new NodeFixture(SHORT_SEGMENTS)
    bed.handle('job', run => bed.sleep(run.payload as number))
    bed.handle('fail', () => Promise.reject(new Error('down')))
    bed.handle('approval', run => run.waitFor('approved'))
    await start()
    await bed.done(setAlert(bed.node))
  })
  afterEach(() => bed.stop())

  test('alerts long before the deadline if the queue is too long', async () => {
    bed.node.handle('slow', () => bed.sleep(MINUTE), { concurrency: 1 })
    await schedule(...Array.from({ length: 20 }, () => ({ name: 'slow' })))
    await schedule({ id: 'report', name: 'slow', doneBy: '00:15' })
    await bed.until(2 * MINUTE)
    expect(sent).toEqual([
      expect.stringMatching(
        /^report is expected to miss its deadline of 00:15 UTC: the run is number 19 .* 6 min late$/,
      ),
    ])
  })

  test('stays silent for runs that are on time, paused or cancelled', async () => {
    const task = { name: 'job', payload: MINUTE, after: '1m', doneBy: '00:03' }
    await schedule(task, { ...task, id: 'paused' }, { ...task, id: 'cancelled' })
    await bed.done(Promise.all([bed.node.pause('paused'), bed.node.cancel('cancelled')]))
    await bed.until(5 * MINUTE)
    expect(sent).toEqual([])
    expect(bed.engine.events.deadlines.checkAt.size).toBe(0)
  })

  test.each<[string, TaskOptions]>([
    ['is expected to miss', { name: 'fail', retry: { kind: 'fixed', base: '1h' }, doneBy: '00:30' }],
    ['ended as failed', { name: 'fail', retry: false, doneBy: '00:30' }],
    ['finished 2 s late', { name: 'job', after: '55s', payload: 7000, doneBy: '00:01' }],
    ['is still running', { name: 'job', cron: '1 0 * * *', payload: 10 * MINUTE, doneBy: '00:02' }],
  ])('reports a run that %s', async (text, task) => {
    await schedule({ id: 'a', ...task })
    await bed.until(3 * MINUTE)
    expect(sent).toEqual([expect.stringContaining(text)])
  })

  test('alerts if an indirect dependency will be too late', async () => {
    await schedule(
      { id: 'extract', name: 'fail', cron: '1 0 * * *', retry: { kind: 'fixed', base: '1h' } },
      { id: 'load', name: 'job', when: { all: ['extract'] } },
      { id: 'report', name: 'job', when: { all: ['load'] }, doneBy: '00:30' },
    )
    await bed.until(3 * MINUTE)
    expect(sent).toEqual([expect.stringMatching(/^report is expected to miss .* waiting for extract/)])
  })

  describe.each([undefined, 'day'] as const)('with per: %s', per => {
    const scheduleReport = (rates: Partial<TaskOptions>) =>
      schedule(
        { id: 'report', name: 'job', payload: 1, when: { all: ['orders', 'load'], per }, doneBy: '00:02' },
        { id: 'load', name: 'job', payload: 1, when: { all: ['rates'] } },
        { id: 'orders', name: 'job', payload: 1, after: '30s' },
        { id: 'rates', name: 'job', payload: 1, ...rates },
      )

    test.each(['cancel', 'pause', 'skip'] as const)(
      'alerts at the deadline after %s() of a dependency',
      async call => {
        await scheduleReport({ cron: '1 0 * * *' })
        await bed.done<unknown>(bed.node[call]('rates'))
        await bed.until(1.9 * MINUTE)
        expect(sent).toEqual([])
        await bed.until(3 * MINUTE)
        expect(sent).toEqual([expect.stringMatching(/^report missed .* waiting for rates/)])
      },
    )

    test('alerts if a dependency does not exist', async () => {
      await scheduleReport({ id: 'misspelt' })
      await bed.until(3 * MINUTE)
      expect(sent).toEqual([expect.stringContaining('waiting for rates')])
    })

    test.each([{ cron: '1 0 * * *' }, { after: '1m' }, { cron: '1 0 20 * *' }])(
      'stays silent for a dependency with %j',
      async rates => {
        await scheduleReport(rates)
        await bed.until(3 * MINUTE)
        expect(sent).toEqual([])
      },
    )
  })

  test('finds a suspended workflow on disk after a restart', async () => {
    await schedule({ id: 'order', name: 'approval', doneBy: '00:05' })
    await bed.until(MINUTE)
    for (let i = 0; i < 100; i++) await schedule({ name: 'job', after: '1d' })
    await bed.stop()
    await bed.start()
    expect(bed.engine.events.deadlines.checkAt.size).toBe(0)
    watch(bed.engine, bed.clock)
    await bed.until(6 * MINUTE)
    expect(sent).toEqual(['order missed its deadline of 00:05 UTC: the run is still waiting'])
  })

  test('compares a long run with the history from before a restart', async () => {
    await schedule(...Array.from({ length: 5 }, () => ({ name: 'job', payload: 2000 })))
    await bed.until(MINUTE)
    await bed.stop()
    await start()
    await schedule({ name: 'job', payload: 30 * MINUTE })
    await bed.until(3 * MINUTE)
    expect(sent).toEqual([expect.stringContaining('a run usually takes 2 s')])
  })

  test('accepts a run of the usual length after many quick failures', async () => {
    bed.node.handle('sync', run => (run.payload ? bed.sleep(90_000) : Promise.reject(new Error('down'))))
    await schedule(
      ...Array.from({ length: 80 }, (_, i) => ({ name: 'sync', payload: i < 3, retry: false as const })),
    )
    await bed.until(2 * MINUTE)
    await schedule({ name: 'sync', payload: true })
    await bed.until(4 * MINUTE)
    expect(sent).toEqual([])
  })

  test('accepts a long run if the handler often has long runs', async () => {
    await schedule(...Array.from({ length: 50 }, (_, i) => ({ name: 'job', payload: i < 45 ? 10 : 50_000 })))
    await bed.until(MINUTE)
    await schedule({ name: 'job', payload: 2 * MINUTE })
    await bed.until(4 * MINUTE)
    expect(sent).toEqual([])
  })
})

test.each(['at-least-once', 'exactly-once'] as const)(
  'a mesh reports the deadline of an %s task once after its owner crashes',
  async guarantee => {
    const bed = new MeshFixture(3, { routed: true })
    bed.handle('approval', run => run.waitFor('approved'))
    await bed.found()
    await bed.call(setAlert)
    for (const { engine } of bed.nodes) watch(engine, bed.clock)
    await bed.call(node => node.schedule({ id: 'order', name: 'approval', guarantee, doneBy: '00:01' }))
    await bed.advance(25_000)
    bed.ownerOf('order').crash()
    await bed.advance(90_000)
    await bed.stop()
    expect(sent).toEqual(['order missed its deadline of 00:01 UTC: the run is still waiting'])
  },
)
