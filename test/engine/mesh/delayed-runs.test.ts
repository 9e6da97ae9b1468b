/** A run that a stalled connection delivers after its cancellation or completion does not start. */

import { afterEach, expect, test } from 'vitest'
import { BEGAN_AT, type FixtureNode, MeshFixture } from './fixture.ts'

let bed: MeshFixture

afterEach(() => bed.stop())

/** Schedules a task whose owner lacks the handler, and isolates the worker's node while the owner forwards the run. */
async function stallRun(guarantee: 'at-most-once' | 'exactly-once'): Promise<FixtureNode> {
  bed = new MeshFixture(3)
  await bed.found()
  const owner = bed.ownerOf('a')
  const helper = bed.nodes.findLast(node => node !== owner) as FixtureNode
  bed.handle('work')
  helper.addWorker('helper', bed.handlersOf(helper))
  const dueAt = bed.now + 20_000
  await bed.call(node => node.schedule({ id: 'a', name: 'work', guarantee, at: BEGAN_AT + dueAt }))
  await bed.advance(dueAt - bed.now - 100)
  bed.isolate(helper)
  await bed.advance(500)
  expect(await bed.done(owner.api.runs('a'))).toMatchObject([{ state: 'running' }])
  expect(bed.entered).toEqual([])
  return owner
}

test.each(['at-most-once', 'exactly-once'] as const)(
  'a delayed %s run does not start after it was cancelled',
  async guarantee => {
    const owner = await stallRun(guarantee)
    expect(await bed.done(owner.api.cancel('a'))).toBe(true)
    bed.switch.heal()
    await bed.advance(10_000)
    expect(bed.entered).toEqual([])
    expect(bed.up.map(({ engine }) => engine.status.runs.running)).toEqual([0, 0, 0])
  },
)

test('a delayed at-most-once run starts if it is still wanted', async () => {
  const owner = await stallRun('at-most-once')
  bed.switch.heal()
  await bed.advance(10_000)
  expect(bed.entered).toMatchObject([{ task: 'a', attempt: 1 }])
  expect(await bed.done(owner.api.runs('a'))).toMatchObject([{ state: 'completed' }])
})

test.each([1000, 3000, 8000, 25_000])(
  'a node that was suspended for %i ms starts no forwarded run that has finished elsewhere',
  async stallMs => {
    bed = new MeshFixture(3)
    await bed.found()
    const owner = bed.ownerOf('a')
    const helper = bed.nodes.findLast(node => node !== owner) as FixtureNode
    bed.handle('work')
    helper.addWorker('helper', bed.handlersOf(helper))
    await bed.advance(1000)
    helper.pause(true)
    await bed.done(owner.api.schedule({ id: 'a', name: 'work' }))
    await bed.advance(100)
    expect(await bed.done(owner.api.runs('a'))).toMatchObject([{ state: 'running' }])
    owner.addWorker('other', bed.handlersOf(owner))
    // The run has reached the helper's socket, but the end of the link does not.
    bed.isolate(helper)
    await bed.advance(stallMs)
    helper.pause(false)
    await bed.advance(100)
    bed.switch.heal()
    await bed.advance(30_000)
    expect(bed.entered).toHaveLength(1)
    expect(await bed.done(owner.api.runs('a'))).toMatchObject([{ state: 'completed' }])
  },
)
