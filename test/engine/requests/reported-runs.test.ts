/** What the engine reports about corrected runs, rollbacks and failure groups. The CLI and the dashboard show it unchanged. */

import { expect, onTestFinished, test, vi } from 'vitest'
import type { Run } from '../../../src/index.ts'
import { Buckets } from '../../../src/lib/histogram.ts'
import { failureGroupOf } from '../../../src/model/task/failures/failed-run.ts'
import { failureText } from '../../../src/model/task/failures/failure-groups.ts'
import { createTestMesh } from '../../../testing/index.ts'

async function start(nodes = 1) {
  const bank = { isDown: false }
  const refund = (): void => {
    if (bank.isDown) throw new Error('the bank is down')
  }
  const mesh = await createTestMesh({
    nodes,
    handlers: {
      job: (run: Run) => {
        run.log(`got ${run.payload}`)
        if (run.payload === 'bad') throw new Error('no')
      },
      call: (run: Run) => {
        throw new TypeError('fetch failed', { cause: Object.assign(new Error('x'), { code: run.payload }) })
      },
      order: async (run: Run) => {
        await run.step('charge', () => 1, { undo: refund })
        if (run.payload === 'bad') throw new Error('out of stock')
        await run.sleep('1h')
      },
    },
  })
  onTestFinished(() => mesh.close())
  return { mesh, node: mesh.node, bank }
}

test.each([1, 3])(
  'a retry with a new payload has its own log, attempts and lateness on %i nodes',
  async nodes => {
    const { mesh, node } = await start(nodes)
    await node.schedule({ id: 't', name: 'job', payload: 'bad', retry: false })
    await mesh.advance('1m')
    const [failed] = await node.runs('t')
    const histograms = vi.spyOn(Buckets.prototype, 'record')
    onTestFinished(() => histograms.mockRestore())
    const corrected = await node.retry('t', { payload: 'good' })
    await mesh.advance('1m')
    expect((await node.logs('t')).map(({ run, line }) => [run, line])).toEqual([
      [failed?.id, 'got bad'],
      [corrected, 'got good'],
    ])
    expect((await node.logs(corrected)).map(({ line }) => line)).toEqual(['got good'])
    const { attempts, run } = await node.explain(corrected)
    expect(attempts.map(({ end }) => end)).toEqual(['completed'])
    expect(run).toMatchObject({ scheduledAt: failed?.scheduledAt })
    expect(run?.latenessMs).toBeLessThan(1000)
    expect(Math.max(...histograms.mock.calls.map(([ms]) => ms)) / 1000).toBeCloseTo(0, 0)
  },
)

test('a cancelled workflow reports the steps that its clean-up task has undone', async () => {
  const { mesh, node } = await start()
  await node.schedule({ id: 't', name: 'order' })
  await mesh.advance('1m')
  await node.cancel('t')
  await mesh.advance('1m')
  const { cleanUp, reasons } = await node.explain('t')
  expect(cleanUp?.steps).toContainEqual(expect.objectContaining({ kind: 'undo', state: 'completed' }))
  expect(reasons.find(({ code }) => code === 'cleaned-up')?.text).toMatch(/now undone: "charge"\.$/)
  expect((await node.explain(cleanUp?.task ?? '')).reasons.map(({ code }) => code)).toContain('cleaned-up')
})

test('a failed rollback is reported as finished once its clean-up task has succeeded', async () => {
  const { mesh, node, bank } = await start()
  const codes = async (): Promise<string[]> => (await node.explain('t')).reasons.map(({ code }) => code)
  bank.isDown = true
  await node.schedule({ id: 't', name: 'order', payload: 'bad', retry: false })
  await mesh.advance('1m')
  expect(await codes()).toEqual(['failed', 'cleaning-up'])
  bank.isDown = false
  await mesh.advance('20m')
  expect(await codes()).toEqual(['failed', 'cleaned-up'])
})

test('errors with different causes form separate groups, which select their own runs', async () => {
  const { mesh, node } = await start()
  for (const id of ['ENOTFOUND', 'ECONNREFUSED'])
    await node.schedule({ id, name: 'call', payload: id, retry: false })
  await mesh.advance('1m')
  const group = failureGroupOf(await node.runs('ENOTFOUND').then(([run]) => run as never))
  expect(failureText(group)).toBe('fetch failed (code ENOTFOUND)')
  expect((await node.runs({ failure: group.id }).page()).runs).toMatchObject([{ task: 'ENOTFOUND' }])
  expect((await node.searchRuns({ failure: group.id })).runs).toMatchObject([{ task: 'ENOTFOUND' }])
})

test.each([
  ['retry', { state: 'retrying', attempt: 2 }],
  ['cancel', { state: 'cancelled', attempt: 1 }],
] as const)('a bulk %s of retrying tasks changes only the given group', async (action, expected) => {
  const { mesh, node } = await start()
  const retry = { kind: 'fixed', base: '1h' } as const
  for (const id of ['ENOTFOUND', 'ECONNREFUSED'])
    await node.schedule({ id, name: 'call', payload: id, retry })
  await mesh.advance('1m')
  const { id: failure } = failureGroupOf(await node.runs('ENOTFOUND').then(([run]) => run as never))
  const filter = { queueState: 'retrying', failure } as const
  expect(await Array.fromAsync(node.tasks(filter), ({ id }) => id)).toEqual(['ENOTFOUND'])
  await node.bulk.start(action, filter)
  await mesh.advance('1m')
  expect(await node.runs('ENOTFOUND')).toMatchObject([expected])
  expect(await node.runs('ECONNREFUSED')).toMatchObject([{ state: 'retrying', attempt: 1 }])
})
