/** Two generations of a parent share their children, so the surviving generation asks for the children's results. */

import { expect, onTestFinished, test, vi } from 'vitest'
import { ChildTasks } from '../../../../src/engine/runs/steps/children.ts'
import { BEGAN_AT, MeshFixture } from '../fixture.ts'
import { idsOf } from '../strict/strict-fixture.ts'

const IDS = idsOf('batch', 8)

test('a parent ends although its other generation has already retried the failed child', async () => {
  const bed = new MeshFixture(2, { routed: true, replicas: 2 })
  bed.handle('parent', async run => {
    await run.sleep(run.payload as number)
    await run.all([{ name: 'child', retry: false }])
  })
  bed.handle('child', () => Promise.reject(new Error('broken')))
  await bed.found()
  bed.switch.partition([bed.nodes[0]!.host], [bed.nodes[1]!.host])
  await bed.advance(50_000)
  const task = { name: 'parent', at: BEGAN_AT + bed.now, retry: { max: 3, kind: 'fixed', base: 1 } } as const
  for (const { api, number } of bed.nodes) {
    await bed.done(api.schedule(IDS.map(id => ({ ...task, id, payload: 1 + number * 40_000 }))), 20_000)
    await bed.advance(2000)
  }
  bed.switch.heal()
  await bed.advance(140_000)
  for (const id of IDS)
    expect(await bed.call(node => node.result(id))).toMatchObject({
      state: 'failed',
      error: { message: expect.stringContaining('broken') },
    })
  await bed.stop()
})

test.each(['failed', 'completed'])(
  'a parent learns that its child has %s although the earlier generation consumed the notice',
  async state => {
    // Stands in for an owner that still has the earlier generation, and finishes that generation with the notice.
    const { ended } = ChildTasks.prototype
    const spy = vi.spyOn(ChildTasks.prototype, 'ended').mockImplementation(function (
      this: ChildTasks,
      target,
      notice,
    ) {
      return notice.parent.life < target.life || ended.call(this, target, notice)
    })
    onTestFinished(() => spy.mockRestore())
    const bed = new MeshFixture(2, { routed: true, replicas: 2 })
    bed.handle('parent', async run => {
      await run.sleep(run.payload as number)
      await run.all([{ name: 'child', retry: false }])
    })
    bed.handle('child', async run => {
      // Ends one second after the later generation has asked for the result.
      await run.sleep(43_000)
      if (state === 'failed') throw new Error('broken')
    })
    await bed.found()
    bed.switch.partition([bed.nodes[0]!.host], [bed.nodes[1]!.host])
    await bed.advance(50_000)
    const task = { id: 'batch', name: 'parent', at: BEGAN_AT + bed.now, retry: false } as const
    for (const { api, number } of bed.nodes) {
      await bed.done(api.schedule({ ...task, payload: 1 + number * 40_000 }), 20_000)
      await bed.advance(2000)
    }
    bed.switch.heal()
    await bed.advance(140_000)
    expect(await bed.call(node => node.result('batch'))).toMatchObject({ state })
    await bed.stop()
  },
)
