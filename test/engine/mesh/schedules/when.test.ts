/** Tests the stored markers that track the dependencies of `when` tasks in a mesh. */

import { afterEach, expect, onTestFinished, test, vi } from 'vitest'
import { DEFAULT_OPTIONS } from '../../../../src/engine/config.ts'
import { FollowUps } from '../../../../src/engine/requests/schedule/follow-ups.ts'
import { type FixtureNode, MeshFixture, type MeshFixtureOptions, RANGES } from '../fixture.ts'

let bed: MeshFixture

afterEach(() => bed.stop())

async function founded(size: number, options: MeshFixtureOptions = {}): Promise<void> {
  bed = new MeshFixture(size, { routed: true, ...options })
  bed.handle('work')
  await bed.found()
}

async function complete(...ids: string[]): Promise<void> {
  await bed.call(node => node.schedule(ids.map(id => ({ id, name: 'work' }))))
  await bed.advance(5000)
}

async function marks(): Promise<number> {
  let count = 0
  for (let range = 0; range < RANGES; range++) {
    const { records } = await bed.done((bed.nodes[0] as FixtureNode).engine.mesh!.ranges.inspect(range))
    count += [...records.keys()].filter(id => id.startsWith('~when/')).length
  }
  return count
}

const reports = (): number => bed.entered.filter(({ task }) => task.startsWith('report')).length

test('markers do not accumulate across runs and replacements, and are removed with their task', async () => {
  await founded(3, { endedKeepMs: 1000 })
  const report = { id: 'report', name: 'work', when: { all: ['load', 'rates'] } }
  for (let payload = 0; payload < 4; payload++) {
    await bed.call(node => node.schedule({ ...report, payload }))
    await complete('load', 'rates')
    await complete('load')
  }
  await bed.advance(60_000)
  // There are two subscription markers, one marker of consumed completions and one pending completion.
  expect([reports(), await marks()]).toEqual([4, 4])
  await bed.call(node => node.schedule({ ...report, id: 'report-once', max: 1 }))
  await bed.call(node => node.cancel('report'))
  await complete('load', 'rates')
  await bed.advance(60_000)
  expect([reports(), await marks()]).toEqual([5, 0])
  await bed.expectConverged()
})

test('a restarted node loads all markers even if the due loader is full', async () => {
  const dueLoader = { ...DEFAULT_OPTIONS.dueLoader, loadedMax: 8, pageMax: 2 }
  await founded(1, { segmentChangesMax: 4, engine: { dueLoader } })
  const ids = Array.from({ length: 40 }, (_, i) => `load${i}`)
  await bed.call(node =>
    node.schedule(ids.map(id => ({ id: `report-${id}`, name: 'work', when: { all: [id] } }))),
  )
  await bed.call(node => node.schedule(Array.from({ length: 200 }, () => ({ name: 'work', after: '20s' }))))
  const node = bed.nodes[0] as FixtureNode
  await node.stop()
  await bed.restart(node)
  await complete(...ids)
  expect(reports()).toBe(40)
  await bed.advance(60_000)
  expect(bed.entered).toHaveLength(280)
})

test('nodes that join later receive the subscriptions and completions', async () => {
  await founded(1, { segmentChangesMax: 4 })
  await bed.call(node => node.schedule({ id: 'report', name: 'work', when: { all: ['load', 'rates'] } }))
  await complete('load')
  for (let i = 0; i < 2; i++) await bed.restart(bed.add())
  await bed.advance(60_000)
  await bed.nodes[0]?.stop()
  await bed.settled()
  await complete('rates')
  expect(reports()).toBe(1)
})

test('a completion that is delivered again, long after its run, does not count twice', async () => {
  await founded(3, { endedKeepMs: 1000, segmentChangesMax: 4 })
  const accept = vi.spyOn(FollowUps.prototype, 'acceptFollowUp')
  onTestFinished(() => accept.mockRestore())
  await bed.call(node => node.schedule({ id: 'report', name: 'work', when: { all: ['load', 'rates'] } }))
  accept.mockClear()
  await complete('load')
  const [[mark], owner] = [accept.mock.calls[0] as [Uint8Array], accept.mock.contexts[0] as FollowUps]
  await complete('rates')
  // Finish other tasks to displace the completion's ID from the recent results.
  for (let i = 0; i < 4; i++) {
    await bed.advance(120_000)
    await complete(...Array.from({ length: 40 }, (_, n) => `other-${i}-${n}`))
  }
  await bed.done(owner.acceptFollowUp(mark))
  await complete('rates')
  expect(reports()).toBe(1)
  await complete('load')
  expect(reports()).toBe(2)
})

test('a late completion does not count for a task that was cancelled and recreated', async () => {
  await founded(3)
  const report = { id: 'report', name: 'work', when: { all: ['load', 'rates'] } }
  await bed.call(node => node.schedule(report))
  const { acceptFollowUp } = FollowUps.prototype
  const accept = vi.spyOn(FollowUps.prototype, 'acceptFollowUp')
  onTestFinished(() => accept.mockRestore())
  accept.mockImplementation(async function (this: FollowUps, mark) {
    return Buffer.from(mark).includes('"completed"') ? undefined : acceptFollowUp.call(this, mark)
  })
  await complete('load')
  const [[mark], owner] = [accept.mock.calls[0] as [Uint8Array], accept.mock.contexts[0] as FollowUps]
  await bed.call(node => node.cancel('report'))
  await bed.call(node => node.schedule(report))
  accept.mockRestore()
  await bed.done(owner.acceptFollowUp(mark))
  await complete('rates')
  expect(reports()).toBe(0)
  await complete('load')
  expect(reports()).toBe(1)
})
