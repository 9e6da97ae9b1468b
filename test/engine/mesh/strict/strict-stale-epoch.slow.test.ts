/**
 * An owner of strict tasks loses its epoch to an interim owner and later acquires a new one. Changes that it did not
 * commit must have no effect.
 */

import { afterEach, expect, test } from 'vitest'
import type { Run } from '../../../../src/api/handlers/run.ts'
import { rangeOf } from '../../../../src/lib/hash.ts'
import { BEGAN_AT, type FixtureNode, MeshFixture, type MeshFixtureOptions, RANGES } from '../fixture.ts'

const RANGE = rangeOf('t', RANGES)
/** Other task IDs in the same range. */
const BESIDE = Array.from({ length: 400 }, (_, i) => `t${i}`).filter(id => rangeOf(id, RANGES) === RANGE)
const TASK = { name: 'work', id: 't', at: BEGAN_AT, guarantee: 'exactly-once' } as const

let bed: MeshFixture

afterEach(async () => {
  bed.switch.heal()
  await bed.stop()
})

const hostsBut = (node: FixtureNode) => bed.nodes.filter(each => each !== node).map(({ host }) => host)

function actsFor({ engine }: FixtureNode, id: string): boolean {
  const task = { range: rangeOf(id, RANGES), definition: { policy: { guarantee: 'exactly-once' } } } as const
  return engine.mesh?.ranges.owners.ownsTask(task) === true
}

async function heal(): Promise<void> {
  bed.switch.heal()
  await bed.settled()
  await bed.advance(30_000)
}

/** Adds a worker whose handler takes `ms` and returns the attempt number. */
function serve(node: FixtureNode, ms: number): void {
  const work = async (run: Run): Promise<number> => {
    await node.sleep(ms)
    return run.attempt
  }
  node.addWorker(`worker-${node.number}`, { work })
}

/**
 * Starts attempt 1 of an exactly-once run on its owner, the only node with the handler. `told` collects the results
 * from run events.
 */
async function begun(ms: number, options: MeshFixtureOptions = {}) {
  bed = new MeshFixture(3, { routed: true, ...options })
  await bed.found()
  const told: unknown[] = []
  for (const { api } of bed.nodes) api.on('run', ({ run }) => void told.push(run.result))
  const owner = bed.ownerOf('t')
  serve(owner, ms)
  const task = await bed.done(owner.api.schedule(TASK))
  await bed.advance(1000)
  return { owner, others: bed.nodes.filter(node => node !== owner), task, told }
}

test('a completion on an isolated owner emits no event', async () => {
  const { owner, others, told } = await begun(2000)
  for (const node of others) serve(node, 2000)
  bed.isolate(owner)
  await bed.advance(40_000)
  await heal()
  expect(bed.ownerOf('t')).toBe(owner)
  expect(told).toEqual([2])
})

test('a completion on an isolated owner does not resolve result() there', async () => {
  const { owner, others, task } = await begun(2000)
  for (const node of others) serve(node, 2000)
  const result = task.result()
  bed.isolate(owner)
  await bed.advance(40_000)
  await heal()
  expect(await bed.done(result)).toBe(2)
})

test('a completion is reported late if no other node has acquired the epoch', async () => {
  const { owner, others, task, told } = await begun(2000)
  const result = task.result()
  for (const node of others) node.crash()
  // A suspended node releases its ranges when it resumes, so it needs a new epoch.
  owner.pause(true)
  await bed.advance(10_000)
  owner.pause(false)
  await bed.advance(20_000)
  for (const node of others) await bed.restart(node)
  await heal()
  expect(told).toEqual([1])
  expect(await bed.done(result)).toBe(1)
})

/**
 * Lets a second node acquire the epoch, then isolates it. The owner reconnects to the third node without learning of
 * that epoch. Returns the third node.
 */
async function takenUnnoticed(owner: FixtureNode, id = 't'): Promise<FixtureNode> {
  const others = bed.nodes.filter(node => node !== owner)
  const acts = (node: FixtureNode): boolean => actsFor(node, id)
  bed.isolate(owner)
  await bed.clock.runUntil(() => others.some(acts), 15_000)
  const second = others.find(acts) as FixtureNode
  const third = others.find(node => node !== second) as FixtureNode
  third.crash()
  bed.switch.heal()
  bed.isolate(second)
  await bed.restart(third)
  await bed.advance(15_000)
  return third
}

test('a claim under a stale epoch does not invoke the handler', async () => {
  bed = new MeshFixture(3, { routed: true })
  bed.handle('work', (_, node: FixtureNode) => node.sleep(40_000))
  await bed.found()
  const owner = bed.ownerOf('t')
  // Stagger the tasks so that Raft rejects the first claim while later claims are still replicating.
  const at = BEGAN_AT + bed.now + 40_000
  const tasks = BESIDE.map(
    (id, i) => ({ name: 'work', id, at: at + 50 * i, guarantee: 'at-most-once' }) as const,
  )
  await bed.done(owner.api.schedule(tasks))
  await takenUnnoticed(owner)
  bed.switch.disturb([owner.host], hostsBut(owner), { slower: 1000 })
  await bed.advance(30_000)
  await heal()
  expect(bed.entered.map(({ task }) => task).sort()).toEqual(BESIDE.toSorted())
})

test('an attempt that outlasts its epoch wins over an uncommitted interim claim', async () => {
  const { owner, others, told } = await begun(50_000)
  for (const node of others) serve(node, 2000)
  await takenUnnoticed(owner)
  // This call makes the owner detect its stale epoch and acquire the next one.
  const later = { name: 'work', id: BESIDE[0] as string, after: '1h', guarantee: 'exactly-once' } as const
  await bed.done(owner.api.schedule(later), 20_000)
  await bed.advance(30_000)
  expect(told).toEqual([1])
  await heal()
  await bed.advance(60_000)
  expect(told).toEqual([1])
})

/** Finishes attempt 1 under a stale epoch. The interim owner has tried to claim the run and is still isolated. */
async function endedUnnoticed() {
  const { owner, others, task, told } = await begun(30_000)
  for (const node of others) serve(node, 2000)
  await takenUnnoticed(owner)
  await bed.advance(20_000)
  return { owner, task, told }
}

test('an acknowledged completion wins over an interim claim', async () => {
  const { task, told } = await endedUnnoticed()
  expect(await bed.done(task.result(), 20_000)).toBe(1)
  await heal()
  await bed.advance(60_000)
  expect(told).toEqual([1])
  expect(await bed.done(task.result())).toBe(1)
  expect((await bed.call(node => node.runs('t'))).map(({ result }) => result)).toEqual([1])
  await bed.expectConverged()
})

test('an acknowledged completion of a keyed task wins after its owner restarts', async () => {
  bed = new MeshFixture(3, { routed: true })
  await bed.found()
  const given = { name: 'work', key: 'k', guarantee: 'exactly-once' } as const
  const { id } = await bed.call(node => node.schedule(given))
  const result = () => bed.call(async node => (await node.schedule(given)).result())
  const owner = bed.ownerOf(id)
  serve(owner, 30_000)
  await bed.advance(1000)
  for (const node of bed.nodes) if (node !== owner) serve(node, 2000)
  await takenUnnoticed(owner, id)
  await bed.advance(20_000)
  owner.crash()
  await bed.restart(owner)
  await bed.advance(15_000)
  const task = await bed.done(owner.api.schedule(given), 20_000)
  expect(await bed.done(task.result(), 20_000)).toBe(1)
  await heal()
  await bed.advance(60_000)
  expect(await result()).toBe(1)
  await bed.expectConverged()
})

test('an acknowledged completion wins after its record was flushed to the index', async () => {
  const { owner, others, told } = await begun(30_000, { segmentChangesMax: 4 })
  for (const node of others) serve(node, 2000)
  await takenUnnoticed(owner)
  await bed.advance(20_000)
  // Write enough changes to move the completion out of the journal.
  for (let i = 0; i < 20; i++) await bed.done(owner.api.schedule({ name: 'other', after: '1h' }), 20_000)
  await bed.advance(15_000)
  await owner.stop()
  await bed.restart(owner)
  await bed.advance(15_000)
  // The old task handle is closed, so point a new handle at the same ID.
  const asking = await bed.done(owner.api.schedule({ name: 'other', after: '1h' }), 20_000)
  const task = Object.assign(asking, { id: 't' })
  expect(await bed.done(task.result(), 20_000)).toBe(1)
  await heal()
  await bed.advance(60_000)
  expect(told).toEqual([1])
  expect(await bed.done(task.result())).toBe(1)
})

test('an outcome that arrives between two epochs is committed in the next one', async () => {
  const { owner, others, task, told } = await begun(70_000)
  for (const node of others) serve(node, 2000)
  const third = await takenUnnoticed(owner)
  await bed.done(owner.api.schedule({ ...TASK, id: BESIDE[0] as string, name: 'other' }), 20_000)
  // Without a majority, the owner cannot acquire an epoch when it resumes.
  third.crash()
  owner.pause(true)
  await bed.advance(10_000)
  owner.pause(false)
  await bed.advance(60_000)
  await bed.restart(third)
  await bed.advance(30_000)
  expect(await bed.done(task.result(), 20_000)).toBe(1)
  await heal()
  await bed.advance(60_000)
  expect(told).toEqual([1])
})

test('an acknowledged cancel wins over a completion on the isolated owner', async () => {
  const { owner, task } = await begun(5000)
  // The freeze keeps the next owner from claiming the run.
  await bed.done(owner.api.freeze({ for: '1h', wait: false }))
  bed.isolate(owner)
  await bed.advance(30_000)
  const other = bed.actingFor(RANGE).find(node => node !== owner) as FixtureNode
  expect(await bed.done(other.api.cancel('t'))).toBe(true)
  await heal()
  await expect(bed.done(task.result())).rejects.toMatchObject({ code: 'RUN_CANCELLED' })
})

test('a completion handed to the next owner wins over an interim claim', async () => {
  const { owner, others, task, told } = await begun(60_000)
  for (const node of others) serve(node, 2000)
  const third = await takenUnnoticed(owner)
  owner.engine.mesh?.ranges.stepDown(true)
  const result = task.result()
  await bed.advance(20_000)
  expect(actsFor(third, 't')).toBe(true)
  expect(await bed.done(result, 40_000)).toBe(1)
  await heal()
  await bed.advance(60_000)
  expect(told).toEqual([])
  expect(await bed.done(task.result())).toBe(1)
})

const CANCELLED = { code: 'RUN_CANCELLED' }

async function newestRun(node: FixtureNode) {
  const [run] = await bed.done(node.api.runs('t'))
  return run as NonNullable<typeof run>
}

test('an acknowledged cancel of a run wins over an interim claim', async () => {
  const { owner, others, task, told } = await begun(100_000)
  for (const node of others) serve(node, 2000)
  await takenUnnoticed(owner)
  const { id } = await newestRun(owner)
  expect(await bed.done(owner.api.cancel(id), 30_000)).toBe(true)
  await heal()
  expect(told).not.toContain(2)
  await expect(bed.done(task.result())).rejects.toMatchObject(CANCELLED)
  await bed.expectConverged()
})

test('a run is not repeated after cancel() has reported it as finished', async () => {
  const { owner, task, told } = await endedUnnoticed()
  expect(await bed.done(owner.api.cancel('t'), 30_000)).toBe(false)
  await heal()
  expect(told).toEqual([1])
  expect(await bed.done(task.result())).toBe(1)
})

/**
 * Calls cancel on the isolated owner after another node has started attempt 2, which takes `ms`. The call is retried
 * when the partition heals.
 */
async function cancelledInCut(what: 'task' | 'run', ms: number) {
  const { owner, others, task, told } = await begun(100_000)
  for (const node of others) serve(node, ms)
  const { id } = what === 'task' ? task : await newestRun(owner)
  bed.isolate(owner)
  await bed.advance(30_000)
  const answer = owner.api.cancel(id)
  await bed.advance(200)
  await heal()
  await bed.advance(60_000)
  return { answer: await bed.done(answer), task, told }
}

test.each(['task', 'run'] as const)(
  'cancelling a %s on the isolated owner returns false if the majority has completed it',
  async what => {
    const { answer, task } = await cancelledInCut(what, 500)
    expect(answer).toBe(false)
    expect(await bed.done(task.result())).toBe(2)
  },
)

test("a cancel sent to the isolated owner ends the interim owner's attempt after the partition", async () => {
  const { answer, task, told } = await cancelledInCut('run', 60_000)
  expect(answer).toBe(true)
  expect(told).not.toContain(2)
  await expect(bed.done(task.result())).rejects.toMatchObject(CANCELLED)
})

test('a cancel of an unclaimed run wins over a claim on the isolated owner', async () => {
  bed = new MeshFixture(3, { routed: true })
  await bed.found()
  const owner = bed.ownerOf('t')
  const other = bed.nodes.find(node => node !== owner) as FixtureNode
  await bed.done(other.api.schedule({ name: 'work', id: 't', every: '1h', guarantee: 'exactly-once' }))
  await bed.done(other.api.trigger('t'))
  await bed.advance(1000)
  bed.isolate(owner)
  const entered: string[] = []
  owner.addWorker('late', { work: (run: Run) => void entered.push(run.taskId) })
  await bed.advance(30_000)
  const { id } = await newestRun(other)
  expect(await bed.done(other.api.cancel(id))).toBe(true)
  await heal()
  expect(entered).toEqual([])
  expect(await newestRun(other)).toMatchObject({ id, state: 'cancelled', attempt: 0 })
  await bed.expectConverged()
})

test('result() reports RUN_CANCELLED from the moment a dead task is cancelled', async () => {
  bed = new MeshFixture(3, { routed: true })
  bed.handle('work', () => Promise.reject(new Error('no')))
  await bed.found()
  const { api } = bed.ownerOf('t')
  await bed.done(api.schedule({ ...TASK, retry: { max: 1 } }))
  await bed.advance(3000)
  const asking = Object.assign(await bed.done(api.schedule({ name: 'other', after: '1h' })), { id: 't' })
  await expect(bed.done(asking.result())).rejects.toMatchObject({ code: 'RUN_FAILED' })
  expect(await bed.done(api.cancel('t'))).toBe(true)
  await expect(bed.done(asking.result())).rejects.toMatchObject(CANCELLED)
  await bed.advance(5000)
  await expect(bed.done(asking.result())).rejects.toMatchObject(CANCELLED)
})
