/** Tests `when.per` and `when.any`. */

import { describe, expect, test } from 'vitest'
import type { Run } from '../../../src/index.ts'
import { periodStart } from '../../../src/model/task/schedule/period.ts'
import { PENDING_COMPLETIONS_MAX, PeriodPairing } from '../../../src/model/task/schedule/when-periods.ts'
import { zoneOf } from '../../../src/model/task/schedule/zone.ts'
import type { TestMesh } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'

const tz = 'Europe/Paris'
const REPORT = { id: 'report', name: 'work', when: { all: ['load', 'rates'], per: 'day' }, tz } as const
const work = (): void => {}
const periodsRun = (mesh: TestMesh): string[] =>
  mesh.ran({ task: 'report' }).map(run => new Date(run.scheduledAt).toISOString().slice(5, 13))

async function complete(mesh: TestMesh, day: number, ...ids: string[]): Promise<void> {
  await mesh.node.schedule(ids.map(id => ({ id, name: 'work', at: Date.UTC(2020, 0, day, 12) })))
  await mesh.advance('1s')
}

test.each([
  ['hour', tz, '2030-10-27T00:30Z', '2030-10-27T00:00Z'],
  ['hour', tz, '2030-10-27T01:30Z', '2030-10-27T01:00Z'],
  ['hour', 'Asia/Kathmandu', '2030-01-01T00:10Z', '2029-12-31T23:15Z'],
  ['day', tz, '2030-10-27T22:59Z', '2030-10-26T22:00Z'],
  ['day', 'America/Sao_Paulo', '2018-11-04T15:00Z', '2018-11-04T03:00Z'],
  ['week', tz, '2030-03-31T21:59Z', '2030-03-24T23:00Z'],
  ['week', tz, '2030-03-31T22:00Z', '2030-03-31T22:00Z'],
  ['month', tz, '2030-03-31T21:59Z', '2030-02-28T23:00Z'],
] as const)('the %s in %s that contains %s starts at %s', (per, zone, at, start) => {
  expect(periodStart(Date.parse(at), per, zoneOf(zone))).toBe(Date.parse(start))
})

test('the least recent unpaired completion is dropped at the limit', () => {
  const all = Array.from({ length: PENDING_COMPLETIONS_MAX + 1 }, (_, at) => ({
    from: 'load',
    at,
    scheduledAt: -at * 3_600_000,
  }))
  expect(new PeriodPairing(all, 'hour', zoneOf('UTC')).surplus).toEqual([all[0]])
})

test.each(['retry', 'backfill'])(
  'a failed night does not shift later nights, and runs after a %s',
  async repair => {
    let failed: string | undefined
    const rates = ({ id }: { id: string }): void => {
      if (failed !== undefined) return
      failed = id
      throw new Error('no data')
    }
    const mesh = await meshOf({ startAt: '2030-03-29T22:00Z', handlers: { work, rates } })
    await mesh.node.schedule([
      REPORT,
      { id: 'rates', name: 'rates', cron: '30 0 * * *', tz, retry: false },
      { id: 'load', name: 'work', cron: '59 59 23 * * *', tz, jitter: '20m', start: '2030-03-30T12:00Z' },
    ])
    await mesh.advanceTo('2030-04-02T12:00Z')
    expect(periodsRun(mesh)).toEqual(['03-30T23', '03-31T22'])
    expect((await mesh.node.task('report'))?.waitsFor).toEqual(['load'])
    expect((await mesh.node.explain('report')).reasons).toContainEqual({
      code: 'period',
      text: expect.stringContaining('rates has not completed for the day that starts at 2030-03-29T23:00'),
    })
    if (repair === 'retry') await mesh.node.retry(failed ?? '')
    else await mesh.node.backfill('rates', { since: '2030-03-29T23:00Z', until: '2030-03-31T12:00Z' })
    await mesh.advance('1m')
    expect(periodsRun(mesh)).toEqual(['03-30T23', '03-31T22', '03-29T23'])
  },
)

describe.each([
  [1, 'at-least-once'],
  [3, 'at-least-once'],
  [3, 'exactly-once'],
] as const)('on %i nodes, %s', (nodes, guarantee) => {
  test('each period runs once across a crash and a pause, and counts toward max', async () => {
    const mesh = await meshOf({ nodes, handlers: { work } })
    await mesh.node.schedule({ ...REPORT, guarantee, overlap: 'skip', max: 3 })
    await complete(mesh, 9, 'load', 'rates')
    await complete(mesh, 3, 'load')
    mesh.crash(0)
    await mesh.restart(0)
    await complete(mesh, 9, 'load', 'rates')
    await mesh.node.pause('report')
    for (const day of [5, 4]) await complete(mesh, day, 'load', 'rates')
    await complete(mesh, 3, 'rates')
    await mesh.node.resume('report')
    await mesh.advance('10s')
    expect(periodsRun(mesh)).toEqual(['01-08T23', '01-02T23', '01-03T23'])
  })

  test.each([
    [undefined, 3],
    ['day', 2],
  ] as const)('any dependency starts a run, with per: %s', async (per, runs) => {
    const mesh = await meshOf({ nodes, handlers: { work } })
    await mesh.node.schedule({ id: 'report', name: 'work', guarantee, when: { any: ['load', 'rates'], per } })
    await complete(mesh, 1, 'load')
    await complete(mesh, 1, 'rates')
    await complete(mesh, 2, 'rates')
    expect(periodsRun(mesh)).toHaveLength(runs)
    expect((await mesh.node.explain('report')).reasons[0]?.text).toContain('until load or rates has')
  })
})

test.each([0, 1])('an unfinished period on side %i of a partition survives a later period', async side => {
  const finished: number[] = []
  const report = ({ scheduledAt, attempt }: Run): void => {
    const day = new Date(scheduledAt).getUTCDate()
    if (day === 1 && attempt === 1) throw new Error('busy')
    finished.push(day)
  }
  const mesh = await meshOf({ nodes: 2, handlers: { work, report } })
  const retry = { kind: 'fixed', base: '2m', max: 2 } as const
  await mesh.node.schedule({ id: 'report', name: 'report', when: { any: ['0', '1'], per: 'day' }, retry })
  await mesh.advance('2s')
  mesh.partition([0], [1])
  await mesh.advance('40s')
  for (const [i, node] of mesh.nodes.entries())
    await node.schedule({ id: `${i}`, name: 'work', at: Date.UTC(2020, 0, i === side ? 1 : 2) })
  await mesh.advance('5s')
  expect(periodsRun(mesh).sort()).toEqual(['01-01T00', '01-02T00'])
  mesh.heal()
  await mesh.advance('4m')
  expect(finished).toEqual([2, 1])
  expect((await mesh.node.task('report'))?.open).toEqual([])
})

test('a run for an earlier period is reported as neither manual nor late', async () => {
  const mesh = await meshOf({ handlers: { work } })
  await mesh.node.schedule(REPORT)
  await mesh.advance('1h')
  for (const day of [9, 3]) await complete(mesh, day, 'load', 'rates')
  const runs = await mesh.node.runs('report')
  expect(runs.map(run => run.manual)).toEqual([false, false])
  for (const { id } of runs)
    expect((await mesh.node.explain(id)).reasons.map(({ code }) => code)).not.toContain('late')
})
