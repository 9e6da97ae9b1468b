/** Tests how the overview finds failing and upcoming tasks beyond its first page, in virtual time. */

import { expect, onTestFinished, test, vi } from 'vitest'
import { scanTasks, TaskScan } from '../../dashboard/overview/task-scan.ts'
import type { ClientCalls } from '../../src/api/client-calls.ts'
import { meshOf } from '../testing/meshes.ts'

const HOUR = 3_600_000

test.each([1, 3])('the scan finds every failing task and the earliest tasks (%i nodes)', async nodes => {
  const mesh = await meshOf({ nodes, handlers: { fail: () => Promise.reject(new Error('down')) } })
  const times = <T>(length: number, make: (i: number) => T): T[] => Array.from({ length }, (_, i) => make(i))
  const failingIds = times(5, i => `cron${i}`)
  await mesh.node.schedule([
    ...times(2500, i => ({ id: `later${i}`, name: 'mail', after: HOUR + i * 1000 })),
    ...times(100, () => ({ name: 'unhandled' })),
    ...failingIds.map(id => ({ id, name: 'fail', cron: '0 0 1 7 *', retry: false as const })),
  ])
  for (const id of failingIds) await mesh.node.trigger(id)
  await mesh.advance('5s')

  // `valueOf()` returns the node behind the kit's proxy.
  const node = mesh.node.valueOf() as ClientCalls
  const names: string[] = []
  const { failing, upcoming } = await scanTasks(async (horizon, after) => {
    const page = await mesh.until(node.taskPage({ horizon }, { after, limit: 500 }))
    names.push(...page.tasks.map(({ name }) => name))
    return { items: page.tasks, after: page.after }
  }, mesh.now)
  expect(failing.map(({ id }) => id).sort()).toEqual(failingIds)
  expect(upcoming.map(({ id }) => id)).toEqual(times(1000, i => `later${i}`))
  expect(names).not.toContain('unhandled')
  expect(names.length).toBeLessThan(2500)
})

test('a slow scan is not repeated until its pause has ended, or the user has changed a task', async () => {
  let now = 0
  const clock = vi.spyOn(Date, 'now').mockImplementation(() => now)
  onTestFinished(() => clock.mockRestore())
  const list = vi.fn(async () => {
    now += 1000
    return { items: [], after: null }
  })
  const scan = new TaskScan()
  const scansAt = async (at: number): Promise<number> => {
    now = at
    await scan.load(list, new AbortController().signal)
    return list.mock.calls.length
  }
  expect([await scansAt(0), await scansAt(10_000), await scansAt(11_000)]).toEqual([1, 1, 2])
  scan.endPause()
  expect(await scansAt(13_000)).toBe(3)
})
