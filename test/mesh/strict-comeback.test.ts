/** An owner of strict tasks loses its epoch to another node, and takes the next one: what it wrote meanwhile does not count for that. */

import { afterEach, expect, test } from 'vitest'
import type { Run } from '../../src/api/handlers/run.ts'
import { rangeOf } from '../../src/lib/hash.ts'
import { BEGAN_AT, type BedNode, MeshBed, RANGES } from './bed.ts'

const RANGE = rangeOf('t', RANGES)
/** Other ids of that range. */
const BESIDE = Array.from({ length: 400 }, (_, i) => `t${i}`).filter(id => rangeOf(id, RANGES) === RANGE)

let bed: MeshBed

afterEach(async () => {
  bed.switch.heal()
  await bed.stop()
})

const hostsBut = (node: BedNode) => bed.nodes.filter(each => each !== node).map(({ host }) => host)

function cutOff(node: BedNode): void {
  bed.switch.partition([node.host], hostsBut(node))
}

async function heal(): Promise<void> {
  bed.switch.heal()
  await bed.settled()
  await bed.advance(30_000)
}

/** Gives the node a worker whose attempts take so long, and return their numbers. */
function serve(node: BedNode, ms: number): void {
  const work = async (run: Run): Promise<number> => {
    await node.sleep(ms)
    return run.attempt
  }
  node.addWorker(`worker-${node.number}`, { work })
}

/** Attempt 1 of an exactly-once run is under way at its owner, which alone has the handler. `told`: the results in events. */
async function begun(ms: number) {
  bed = new MeshBed(3, { routed: true })
  await bed.found()
  const told: unknown[] = []
  for (const { api } of bed.nodes) api.on('run', ({ run }) => void told.push(run.result))
  const owner = bed.ownerOf('t')
  serve(owner, ms)
  const task = await bed.done(owner.api.schedule({ name: 'work', id: 't', guarantee: 'exactly-once' }))
  await bed.advance(1000)
  return { owner, others: bed.nodes.filter(node => node !== owner), task, told }
}

test('the end that it wrote in the cut is no event', async () => {
  const { owner, others, told } = await begun(2000)
  for (const node of others) serve(node, 2000)
  cutOff(owner)
  await bed.advance(40_000)
  await heal()
  expect(bed.ownerOf('t')).toBe(owner)
  expect(told).toEqual([2])
})

test('the end that it wrote in the cut is no answer to a caller who waits there', async () => {
  const { owner, others, task } = await begun(2000)
  for (const node of others) serve(node, 2000)
  const result = task.result()
  cutOff(owner)
  await bed.advance(40_000)
  await heal()
  expect(await bed.done(result)).toBe(2)
})

test('an end is told late if no other node has taken the epoch', async () => {
  const { owner, others, task, told } = await begun(2000)
  const result = task.result()
  for (const node of others) node.crash()
  // It gives up its ranges as it wakes, and so takes a new epoch.
  owner.pause(true)
  await bed.advance(10_000)
  owner.pause(false)
  await bed.advance(20_000)
  for (const node of others) await bed.restart(node)
  await heal()
  expect(told).toEqual([1])
  expect(await bed.done(result)).toBe(1)
})

/** Another node takes the epoch, and nobody hears of it after that. The owner is with the third again, and believes that it holds its own. */
async function takenUnnoticed(owner: BedNode): Promise<void> {
  const others = bed.nodes.filter(node => node !== owner)
  const task = { range: RANGE, definition: { policy: { guarantee: 'exactly-once' } } } as const
  const acts = ({ engine }: BedNode): boolean => engine.mesh?.ranges.owners.ownsTask(task) === true
  cutOff(owner)
  await bed.clock.runUntil(() => others.some(acts), 15_000)
  const second = others.find(acts) as BedNode
  const third = others.find(node => node !== second) as BedNode
  third.crash()
  bed.switch.heal()
  cutOff(second)
  await bed.restart(third)
  await bed.advance(15_000)
}

test('a claim under the lost epoch enters no handler', async () => {
  bed = new MeshBed(3, { routed: true })
  bed.handle('work', (_, node: BedNode) => node.sleep(40_000))
  await bed.found()
  const owner = bed.ownerOf('t')
  // The mark of the first claim is refused while later ones wait for their copies.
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

test('an attempt that outlasts its epoch completes over a claim in between that never counted', async () => {
  const { owner, others, told } = await begun(50_000)
  for (const node of others) serve(node, 2000)
  await takenUnnoticed(owner)
  // By this call the owner finds out, and takes the next epoch.
  const later = { name: 'work', id: BESIDE[0] as string, after: '1h', guarantee: 'exactly-once' } as const
  await bed.done(owner.api.schedule(later), 20_000)
  await bed.advance(30_000)
  expect(told).toEqual([1])
  await heal()
  await bed.advance(60_000)
  expect(told).toEqual([1])
})
