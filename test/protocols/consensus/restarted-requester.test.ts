import { expect, test } from 'vitest'
import { EpochWorld, startOf } from './world.ts'

test("a restarted member ignores the response to its previous process's request", async () => {
  const world = new EpochWorld(4, 3)
  await world.start()
  await world.clock.advanceBy(20_000)
  const { leader } = world
  const followers = world.up.map(({ id }) => id).filter(id => id !== leader)
  const [id] = followers
  const granted: number[] = []
  const acquire = (range: number) =>
    world.ask(
      id,
      [{ kind: 'acquire', range, after: 0, holder: startOf(id, world.of(id).boot) }],
      ([result]) => granted.push(result.range),
    )

  // The leader appends the first request, but can commit it only after the restart.
  for (const follower of followers) world.cuts.add(`${leader}>${follower}`)
  acquire(1)
  await world.clock.advanceBy(20)
  world.crash(id)
  await Promise.all([world.boot(id), world.clock.advanceBy(50)])
  acquire(2)
  world.cuts.clear()
  await world.clock.advanceBy(10_000)
  expect(granted).toEqual([2])
})
