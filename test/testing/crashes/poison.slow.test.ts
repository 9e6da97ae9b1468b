/** A poison handler, which kills its process, must not take down the whole mesh or fail other runs. */

import { describe, expect, test } from 'vitest'
import type { TestMesh } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'
import { deadlyMesh, lastRunOf, POISON } from './deadly-mesh.ts'

const IDS = ['a', 'b', 'c', 'd', 'e', 'f']
const GUARANTEES = ['at-least-once', 'exactly-once'] as const

async function crashAfter(mesh: TestMesh, uptime: string): Promise<void> {
  await mesh.advance(uptime)
  mesh.crash(0)
  await mesh.restart(0)
}

async function meshWithJobs(duration: string, guarantee: (typeof GUARANTEES)[number]): Promise<TestMesh> {
  const mesh: TestMesh = await meshOf({ handlers: { job: () => mesh.sleep(duration) } })
  await mesh.node.schedule(IDS.map(id => ({ id, name: 'job', retry: 2, guarantee })))
  return mesh
}

describe.each(GUARANTEES)('healthy %s runs', guarantee => {
  test('restart together after each of eight crashes that are an hour apart', async () => {
    const mesh = await meshWithJobs('1d', guarantee)
    for (let i = 0; i < 8; i++) {
      await crashAfter(mesh, '1h')
      await mesh.advance('100ms')
      expect(mesh.ran({ outcome: 'running' })).toHaveLength(IDS.length)
    }
    expect(Object.keys((await lastRunOf(mesh, 'a'))?.error ?? {})).toEqual(['name', 'message', 'code'])
  })

  test('outlast a crash loop, and are tried again within ten minutes', async () => {
    const mesh = await meshWithJobs('55s', guarantee)
    for (let i = 0; i < 15; i++) await crashAfter(mesh, '50s')
    expect(mesh.ran({ task: 'a' })).toHaveLength(3)
    for (let i = 0; i < 110; i++) await crashAfter(mesh, '50s')
    await mesh.advance('12m')
    expect(mesh.ran({ outcome: 'completed' })).toHaveLength(IDS.length)
  })

  test('keep their retries when attempts are lost', async () => {
    const job = async (): Promise<void> => {
      await mesh.sleep('5m')
      throw new Error('failed')
    }
    const mesh: TestMesh = await meshOf({ handlers: { job } })
    await mesh.node.schedule({ name: 'job', retry: 3, guarantee })
    for (const uptime of ['2m', '7m', '2m']) await crashAfter(mesh, uptime)
    await mesh.advance('1h')
    expect(mesh.runs.map(({ outcome }) => outcome)).toEqual([
      'lost',
      'failed',
      'lost',
      'lost',
      'failed',
      'failed',
    ])
  })
})

describe.each(GUARANTEES)('an %s run that kills its node', guarantee => {
  test.each([0, 50, 4000, 45_000])(
    'after %i ms fails after three crashes, and the other runs complete',
    async afterMs => {
      const { mesh, crashes, supervise } = await deadlyMesh(1, afterMs)
      await mesh.node.schedule([
        ...IDS.map(id => ({ id, name: 'slow', guarantee, after: '1s', retry: false })),
        { id: 'deadly', name: 'deadly', guarantee, after: '1s', retry: 100 },
      ])
      await supervise(600_000)
      expect(crashes).toHaveLength(3)
      expect(await lastRunOf(mesh, 'deadly')).toMatchObject(POISON)
      for (const id of IDS) expect(await lastRunOf(mesh, id)).toMatchObject({ state: 'completed' })
    },
  )

  test('fails after three crashes even if each restart takes an hour', async () => {
    const { mesh, crashes, supervise } = await deadlyMesh(1, 0)
    await mesh.node.schedule({ name: 'deadly', guarantee, after: '1s' })
    await supervise(6 * 3_600_000, '1h')
    expect(crashes).toHaveLength(3)
  })

  test('as soon as it wakes from a sleep fails as poison', async () => {
    const { mesh, supervise } = await deadlyMesh(1, 0)
    await mesh.node.schedule({ id: 'deadly', name: 'deadly', guarantee, payload: 'sleeps' })
    await supervise(600_000)
    expect(await lastRunOf(mesh, 'deadly')).toMatchObject(POISON)
  })

  test.each(['in a step', 'reserves'])('is rolled back once, without another crash (%s)', async payload => {
    const { mesh, crashes, supervise, undone } = await deadlyMesh(1, 0)
    await mesh.node.schedule({ id: 'deadly', name: 'deadly', guarantee, payload })
    await supervise(600_000)
    expect(await lastRunOf(mesh, 'deadly')).toMatchObject(POISON)
    expect([undone, crashes.length]).toEqual([['deadly'], 3])
  })

  test('in a step pauses its schedule after two rollbacks', async () => {
    const { mesh, supervise, undone } = await deadlyMesh(1, 0)
    await mesh.node.schedule({ id: 'deadly', name: 'deadly', guarantee, payload: 'in a step', every: '10m' })
    await supervise(3_600_000)
    expect([undone, (await mesh.node.task('deadly'))?.state]).toEqual([['deadly', 'deadly'], 'paused'])
  })

  test('before its steps keeps them for a retry, because the rollback crashes too', async () => {
    const { mesh, crashes, supervise, undone } = await deadlyMesh(1, 0)
    await mesh.node.schedule({ id: 'deadly', name: 'deadly', guarantee, payload: 'in each replay' })
    await supervise(600_000)
    expect(await lastRunOf(mesh, 'deadly')).toMatchObject(POISON)
    expect([undone, crashes.length]).toEqual([[], 6])
    mesh.node.handle('deadly', run => run.step('reserve', () => 'repeated'))
    expect(await mesh.until(mesh.node.result(await mesh.node.retry('deadly')))).toMatchObject({ result: 1 })
  })

  test('in an undo function leaves its rollback to a cleanup task', async () => {
    const { mesh, supervise, undone } = await deadlyMesh(1, 0)
    await mesh.node.schedule({ id: 'deadly', name: 'deadly', guarantee, payload: 'in an undo' })
    await supervise(900_000)
    const { rollbackTask = '' } = (await lastRunOf(mesh, 'deadly')) ?? {}
    expect(await lastRunOf(mesh, rollbackTask)).toMatchObject(POISON)
    expect(undone).toEqual([])
  })

  test('before its steps stays a dead letter after the rollback of its parent', async () => {
    const { mesh, supervise, undone } = await deadlyMesh(1, 0)
    await mesh.node.schedule({ id: 'parent', name: 'saga', payload: guarantee, guarantee })
    await supervise(600_000)
    expect(await lastRunOf(mesh, 'parent')).toMatchObject({ state: 'failed' })
    expect(undone).toEqual(['saga'])
    await mesh.node.cancel('parent')
    await mesh.advance('5s')
    expect(await Array.fromAsync(mesh.node.tasks({ state: 'dead' }))).toMatchObject([{ name: 'deadly' }])
  })

  test('after five minutes fails after ten crashes', async () => {
    const { mesh, crashes, supervise } = await deadlyMesh(1, 300_000)
    await mesh.node.schedule({ id: 'deadly', name: 'deadly', guarantee, retry: false })
    await supervise(2 * 3_600_000)
    expect(crashes).toHaveLength(10)
    expect(await lastRunOf(mesh, 'deadly')).toMatchObject({ state: 'failed', error: { name: 'AttemptLost' } })
  })

  test('is stopped even if there are too many such runs to isolate in ten minutes', async () => {
    const { mesh, supervise } = await deadlyMesh(1, 50)
    const ids = Array.from({ length: 25 }, (_, i) => `deadly-${i}`)
    await mesh.node.schedule(
      ids.map((id, i) => ({ id, name: 'deadly', guarantee, after: 1000 + i * 30_000 })),
    )
    await supervise(3_600_000)
    for (const id of ids) expect(await lastRunOf(mesh, id)).toMatchObject(POISON)
  })
})

describe.each(GUARANTEES)('a recurring %s task', guarantee => {
  test.each(['skip', 'allow', 'queue-one', 'cancel-old'] as const)(
    'with overlap %s pauses after two poison runs, and a retry resumes it',
    async overlap => {
      const { mesh, crashes, supervise } = await deadlyMesh(1, 0)
      await mesh.node.schedule({ id: 'deadly', name: 'deadly', guarantee, every: '10s', overlap })
      await supervise(900_000)
      expect(crashes).toHaveLength(5)
      expect((await mesh.node.task('deadly'))?.state).toBe('paused')
      mesh.node.handle('deadly', () => 'fixed')
      await mesh.node.retry('deadly')
      await mesh.advance('35s')
      expect(await mesh.node.result(mesh.runs[4]?.id as string)).toMatchObject({ result: 'fixed' })
      expect((await mesh.node.task('deadly'))?.state).toBe('scheduled')
      expect(mesh.ran({ outcome: 'completed' }).length).toBeGreaterThan(3)
    },
  )

  test('keeps its schedule while a healthy run is quarantined', async () => {
    const mesh: TestMesh = await meshOf({ handlers: { job: () => mesh.sleep('4s') } })
    await mesh.node.schedule({ id: 'a', name: 'job', guarantee, cron: '5/10 * * * * *', overlap: 'allow' })
    for (const uptime of ['6s', '1s']) await crashAfter(mesh, uptime)
    await mesh.advance('53s')
    const [{ id }] = mesh.runs
    const completed = () => mesh.ran({ outcome: 'completed' }).map(run => run.id)
    expect(completed()).toHaveLength(5)
    expect(completed()).not.toContain(id)
    await mesh.advance('20s')
    expect(completed()).toHaveLength(8)
    expect(completed()).toContain(id)
  })

  test('does not pause if a run completes between its poison runs', async () => {
    const { mesh, crashes, supervise } = await deadlyMesh(1, 0)
    await mesh.node.schedule({
      id: 'deadly',
      name: 'deadly',
      guarantee,
      cron: '10 * * * *',
      payload: 'in even hours',
    })
    await supervise(6 * 3_600_000)
    expect(crashes).toHaveLength(9)
    expect(mesh.ran({ outcome: 'completed' })).toHaveLength(3)
  })
})
