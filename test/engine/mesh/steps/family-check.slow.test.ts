/** Parents and children find each other again after a partition. */

import { expect, onTestFinished, test, vi } from 'vitest'
import { Execution } from '../../../../src/engine/assembly/execution.ts'
import { ChildTasks } from '../../../../src/engine/runs/steps/children.ts'
import { TaskStore } from '../../../../src/engine/store/task-store.ts'
import { NonRetryableError } from '../../../../src/index.ts'
import { rangeOf } from '../../../../src/lib/hash.ts'
import { type MeshFixtureOptions, RANGES } from '../fixture.ts'
import { type FixtureHandlers, idsOf, StrictFixture } from '../strict/strict-fixture.ts'

async function start(size: number, handlers: FixtureHandlers, options: MeshFixtureOptions = {}) {
  const bed = new StrictFixture(size, { routed: true, replicas: 2, ...options })
  onTestFinished(() => bed.stop())
  for (const [name, act] of Object.entries(handlers)) bed.handle(name, act)
  await bed.found()
  return bed
}

async function openChildren(bed: StrictFixture): Promise<unknown[]> {
  const list = await bed.done(Array.fromAsync(bed.api.tasks({ name: 'child' })))
  return list.map(({ payload }) => payload)
}

async function restartAll(bed: StrictFixture): Promise<void> {
  for (const node of bed.nodes) {
    await node.stop()
    await bed.restart(node)
    await bed.settled()
  }
}

const sleepers = (count: number, payload: string) =>
  Array.from({ length: count }, () => ({ name: 'child', payload, after: '1d' }))

test.each([
  ['completes', {}],
  ['fails', {}],
  ['restarts', {}],
  ['completes without a retained result', { history: { completedMs: 1000 } }],
])('only detached children continue if the other side %s', async (end, options) => {
  const bed = await start(
    2,
    {
      parent: async (run, node) => {
        if (run.payload === 'restarted') return run.waitFor('never')
        if (node.number === 1)
          return Promise.all([
            run.all(sleepers(2, 'attached')),
            run.all(sleepers(1, 'detached'), { detached: true }),
          ])
        if (end === 'fails') throw new NonRetryableError('broken')
        return end === 'restarts' ? run.restart('restarted') : undefined
      },
    },
    options,
  )
  await bed.done(bed.api.schedule({ id: 't', name: 'parent', after: '50s' }))
  await bed.advance(1000)
  bed.isolate(bed.nodes[1]!)
  await bed.advance(60_000)
  await bed.heal()
  await bed.advance(75_000)
  expect(await openChildren(bed)).toEqual(['detached'])
})

test('the children of a forgotten parent end although all nodes restart before the check', async () => {
  // The run history keeps only a sample of a busy handler's completions.
  using _ = vi.spyOn(Execution.prototype, 'runsAtReplicas').mockResolvedValue({ runs: [], isWhole: true })
  const parent: FixtureHandlers[string] = (run, node) => node.number === 1 && run.all(sleepers(4, 'attached'))
  const bed = await start(2, { parent }, { history: { completedMs: 1000 }, endedKeepMs: 5000 })
  await bed.done(bed.api.schedule({ id: 't', name: 'parent', after: '50s' }))
  await bed.advance(1000)
  bed.isolate(bed.nodes[1]!)
  await bed.advance(180_000)
  await bed.heal()
  expect(await openChildren(bed)).toHaveLength(4)
  await restartAll(bed)
  await bed.advance(180_000)
  expect(await openChildren(bed)).toEqual([])
})

test('the children of a parent end soon if the parent of the other side replaces it', async () => {
  const bed = await start(2, { parent: run => run.all(sleepers(1, run.payload as string)) })
  bed.isolate(bed.nodes[1]!)
  await bed.advance(50_000)
  for (const { api, number } of bed.nodes) {
    await bed.done(api.schedule({ id: 't', name: 'parent', payload: `side ${number}` }))
    await bed.advance(2000)
  }
  await bed.heal()
  expect(await openChildren(bed)).toEqual(['side 1'])
})

test('stored children survive a partition that hides their parents, and end with those parents', async () => {
  const bed = await start(4, { parent: run => run.all(sleepers(3, run.taskId)) }, { segmentChangesMax: 4 })
  const ids = idsOf('t', 10)
  await bed.done(bed.api.schedule(ids.map(id => ({ id, name: 'parent' }))))
  await bed.advance(2000)
  const hosts = bed.nodes.map(({ host }) => host)
  bed.switch.partition(hosts.slice(0, 2), hosts.slice(2))
  await bed.advance(130_000)
  await bed.heal()
  expect(await openChildren(bed)).toHaveLength(30)

  using _ = vi.spyOn(ChildTasks.prototype, 'cancelNoticesOf').mockReturnValue([])
  await bed.done(Promise.all(ids.slice(1).map(id => bed.api.cancel(id))))
  await bed.advance(70_000)
  expect(await openChildren(bed)).toEqual(['t-0', 't-0', 't-0'])
})

test('a stored parent asks for its lost outcomes after a restart, behind several pages of tasks', async () => {
  const children = Array.from({ length: 30 }, (_, payload) => ({ name: 'child', payload }))
  const bed = await start(
    2,
    { parent: run => run.all(children), child: run => run.payload },
    { segmentChangesMax: 50 },
  )
  await bed.advance(80_000)
  using lost = vi.spyOn(ChildTasks.prototype, 'endNoticesOf').mockReturnValue([])
  await bed.done(bed.api.schedule({ id: 't', name: 'parent' }))
  await bed.advance(3000)
  const neighbours = idsOf('a', 6000).filter(id => rangeOf(id, RANGES) === rangeOf('t', RANGES))
  await bed.done(bed.api.schedule(neighbours.map(id => ({ id, name: 'other', after: '1d' }))))
  await bed.advance(3000)
  lost.mockRestore()
  using page = vi.spyOn(TaskStore.prototype, 'page')
  await restartAll(bed)
  expect(await bed.resultOf('t')).toEqual(children.map(({ payload }) => payload))
  expect(page.mock.calls.length).toBeGreaterThan(1)
})

test('a child that a user has retried outlives its failed parent', async () => {
  const bed = await start(2, {
    parent: run => run.all([{ name: 'child', payload: 'retried', retry: false }]),
    child: run => (run.attempt <= 2 ? Promise.reject(new Error('broken')) : run.waitFor('never')),
  })
  await bed.done(bed.api.schedule({ id: 't', name: 'parent', retry: { max: 2, kind: 'fixed', base: 1 } }))
  await bed.advance(3000)
  await bed.done(bed.api.retry(bed.entered.find(({ task }) => task !== 't')!.task))
  await bed.advance(90_000)
  expect(await openChildren(bed)).toEqual(['retried'])
})

test('a mesh without child tasks reads no stored task', async () => {
  const bed = await start(2, {}, { segmentChangesMax: 4 })
  await bed.done(bed.api.schedule(sleepers(30, 'plain')))
  using page = vi.spyOn(TaskStore.prototype, 'page')
  await restartAll(bed)
  await bed.advance(20_000)
  expect(page).not.toHaveBeenCalled()
})
