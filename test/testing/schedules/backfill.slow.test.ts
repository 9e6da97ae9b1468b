/** Tests which occurrences a backfill runs, their order, and that each runs once. */

import { describe, expect, test } from 'vitest'
import type { Run } from '../../../src/index.ts'
import type { TestMesh } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'

const DAY = 86_400_000
const startAt = '2030-04-10T12:00:00Z'
const WEEK = { since: '2030-03-28', until: '2030-04-03' }
const NIGHTLY = { id: 'nightly', name: 'work', cron: '0 3 * * *', tz: 'Europe/Paris' }
/** The clocks go forward on the 31st. */
const INSTANTS = ['03-28T02', '03-29T02', '03-30T02', '03-31T01', '04-01T01', '04-02T01', '04-03T01'].map(
  hour => Date.parse(`2030-${hour}:00:00Z`),
)
const work = (): void => undefined
const slow = (run: Run): Promise<void> => run.sleep('1m')

function backfilled(mesh: TestMesh, outcome = 'completed'): number[] {
  return mesh.runs.filter(run => run.backfilled && run.outcome === outcome).map(run => run.scheduledAt)
}

describe.each([1, 3])('a backfill on %i nodes', nodes => {
  test('runs whole days in the time zone of the task, and marks the runs as backfilled', async () => {
    const seen: unknown[] = []
    const work = ({ taskId, backfilled, payload, tenant }: Run): void =>
      void seen.push({ taskId, backfilled, payload, tenant })
    const mesh = await meshOf({ nodes, startAt, handlers: { work } })
    const late = { misfire: 'skip', startWithin: '1m', overlap: 'skip' } as const
    await mesh.node.schedule({ ...NIGHTLY, ...late, payload: { é: 1 }, tenant: 'ann' })
    const plan = await mesh.node.backfill('nightly', { ...WEEK, dryRun: true })
    await mesh.advance('1s')
    expect(mesh.runs).toEqual([])
    expect(await mesh.node.backfill('nightly', WEEK)).toEqual(plan)
    expect(plan.instants.map(({ at, state }) => [at, state])).toEqual(INSTANTS.map(at => [at, 'new']))
    await mesh.advance('1d')
    expect(backfilled(mesh)).toEqual(INSTANTS)
    const same = { taskId: 'nightly', payload: { é: 1 }, tenant: 'ann' }
    expect(seen).toEqual([
      ...INSTANTS.map(() => ({ ...same, backfilled: true })),
      { ...same, backfilled: false },
    ])
    const past = await Array.fromAsync(mesh.node.runs({ tag: 'backfill:nightly' }))
    expect(past.map(run => [run.backfillOf, run.latenessMs])).toEqual(
      INSTANTS.map(() => ['nightly', undefined]),
    )
    expect((await mesh.node.status()).counters.late).toBe(0)
    const { reasons } = await mesh.node.explain('nightly', INSTANTS[2])
    expect(reasons.at(-1)).toEqual({
      code: 'backfilled',
      text: expect.stringMatching(/which is completed\.$/),
    })
  })

  test('runs only new occurrences when repeated, unless its key differs', async () => {
    const mesh = await meshOf({ nodes, startAt, handlers: { work } })
    await mesh.node.schedule(NIGHTLY)
    const ask = (node: TestMesh['node']): Promise<unknown> =>
      node.backfill('nightly', { ...WEEK, until: '2030-03-30' })
    await Promise.all(mesh.nodes.map(ask))
    await mesh.advance('1s')
    await mesh.node.schedule({ ...NIGHTLY, payload: 2 })
    await mesh.node.pause('nightly')
    await mesh.crash(0)
    await mesh.restart(0)
    await mesh.advance(nodes === 1 ? '100d' : '1m')
    const again = await mesh.nodes.at(-1)?.backfill('nightly', WEEK)
    expect(again?.instants.map(({ state }) => state).join()).toBe(
      'completed,completed,completed,new,new,new,new',
    )
    await mesh.advance('1s')
    expect(backfilled(mesh)).toEqual(INSTANTS)
    await mesh.node.backfill('nightly', { ...WEEK, key: 'fixed' })
    await mesh.advance('1s')
    expect(backfilled(mesh)).toEqual([...INSTANTS, ...INSTANTS])
  })

  test.each([1, 3])('runs %i at a time, oldest first, even across a crash', async concurrency => {
    const mesh = await meshOf({ nodes, startAt, handlers: { work: slow } })
    await mesh.node.schedule(NIGHTLY)
    await mesh.node.backfill('nightly', { ...WEEK, concurrency })
    await mesh.advance('30s')
    expect(backfilled(mesh, 'waiting')).toEqual(INSTANTS.slice(0, concurrency))
    for (let node = 0; node < nodes; node++) await mesh.crash(node)
    for (let node = 0; node < nodes; node++) await mesh.restart(node)
    await mesh.advance('10s')
    expect(new Set(mesh.runs.map(run => run.scheduledAt)).size).toBe(concurrency)
    await mesh.advance('10m')
    expect(backfilled(mesh).sort()).toEqual(INSTANTS)
    const spans = INSTANTS.map(at => mesh.runs.filter(run => run.scheduledAt === at).map(run => run.at))
    const during = (at: number): number =>
      spans.filter(span => Math.min(...span) <= at && at < Math.max(...span)).length
    expect(Math.max(...spans.flat().map(during))).toBe(concurrency)
    expect(spans.map(span => span[0])).toEqual(spans.map(span => span[0]).sort())
  })
})

test('a failed backfill run does not block later runs, and only retry() repeats it', async () => {
  let isBroken = true
  const work = (run: Run): void => {
    if (isBroken && run.scheduledAt === INSTANTS[1]) throw new Error('no data')
  }
  const mesh = await meshOf({ startAt, handlers: { work } })
  await mesh.node.schedule({ ...NIGHTLY, retry: false })
  await mesh.node.pause('nightly')
  await mesh.node.backfill('nightly', WEEK)
  await mesh.advance('60d')
  isBroken = false
  const { instants } = await mesh.node.backfill('nightly', WEEK)
  await mesh.advance('1s')
  expect(backfilled(mesh)).toEqual(INSTANTS.toSpliced(1, 1))
  expect(instants[1]?.state).toBe('dead')
  await mesh.node.retry(instants[1]?.id ?? '')
  await mesh.advance('1s')
  expect(backfilled(mesh).sort()).toEqual(INSTANTS)
})

test('the next backfill runs cancelled occurrences', async () => {
  const mesh = await meshOf({ startAt, handlers: { work: slow } })
  await mesh.node.schedule(NIGHTLY)
  const { instants } = await mesh.node.backfill('nightly', WEEK)
  for (const { id } of instants.slice(2)) await mesh.node.cancel(id)
  await mesh.advance('1h')
  expect(backfilled(mesh)).toEqual(INSTANTS.slice(0, 2))
  await mesh.node.backfill('nightly', WEEK)
  await mesh.advance('1h')
  expect(backfilled(mesh)).toEqual(INSTANTS)
})

test('a large exactly-once backfill runs in order and excludes future occurrences', async () => {
  const mesh = await meshOf({ startAt, handlers: { work } })
  await mesh.node.schedule({ id: 'often', name: 'work', every: '1m', guarantee: 'exactly-once' })
  const now = mesh.now
  const { instants } = await mesh.node.backfill('often', { since: '1d', until: now + DAY, concurrency: 4 })
  expect([instants.length, instants.at(-1)?.at]).toEqual([1441, now])
  await mesh.advance('30s')
  expect(backfilled(mesh)).toEqual(instants.map(({ at }) => at))
})

test.each([
  ['nightly', {}, 'since', /the start of the backfill/],
  ['nightly', { since: '2030-02-30' }, 'since', /no such day/],
  ['nightly', { since: '2031-01-01' }, 'since', /in the past/],
  ['nightly', { since: '2030-04-02', until: '2030-04-01' }, 'until', /not before `since`/],
  ['nightly', { from: '2030-04-01' }, 'from', /since/],
  ['nightly', { ...WEEK, concurrency: 0 }, 'concurrency', /1 to 1000/],
  ['nightly', { ...WEEK, key: 'a/b' }, 'key', /letters/],
  ['once', WEEK, 'id', /is not recurring/],
  ['rests', WEEK, 'id', /end of each run/],
])('a backfill of %s with %o is rejected', async (id, options, field, message) => {
  const mesh = await meshOf({ startAt, handlers: { work } })
  await mesh.node.schedule([
    NIGHTLY,
    { id: 'once', name: 'work', after: '1h' },
    { id: 'rests', name: 'work', every: '1h', from: 'completion' },
  ])
  await expect(mesh.node.backfill(id, options as typeof WEEK)).rejects.toMatchObject({
    ...{ code: 'INVALID', field },
    message: expect.stringMatching(message),
  })
})

test('a backfill rejects an unknown task, and suggests an end time if the range is too large', async () => {
  const mesh = await meshOf({ startAt, handlers: { work } })
  await expect(mesh.node.backfill('nightly', WEEK)).rejects.toMatchObject({ code: 'NOT_FOUND' })
  await mesh.node.schedule({ id: 'often', name: 'work', every: '1m' })
  await expect(mesh.node.backfill('often', WEEK)).rejects.toMatchObject({
    code: 'TOO_MANY',
    message: expect.stringContaining('End this backfill at 2030-04-03T22:39:00.000Z'),
  })
  expect(mesh.runs).toEqual([])
})
