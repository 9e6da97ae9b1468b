import { setImmediate } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { expect, test } from 'vitest'
import { EpochWorld } from './world.ts'

function startRead(world: EpochWorld, id: string): WeakRef<object> {
  const steps = [{ kind: 'look', range: 1, epoch: 0 }] as const
  world.ask(id, steps, () => undefined)
  return new WeakRef(steps)
}

test('a deposed leader releases the reads that it could not confirm', async () => {
  const world = new EpochWorld(4, 3)
  await world.start()
  await world.clock.advanceBy(20_000)
  const leader = world.leader as string
  for (const { id } of world.up) world.cuts.add(`${leader}>${id}`).add(`${id}>${leader}`)
  const read = startRead(world, leader)
  await world.clock.advanceBy(20_000)
  world.cuts.clear()
  await world.clock.advanceBy(20_000)
  // A WeakRef keeps its target alive until the end of the turn.
  await setImmediate()
  setFlagsFromString('--expose-gc')
  runInNewContext('gc')()
  expect(read.deref()).toBeUndefined()
  expect(world.answered).toBe(1)
})
