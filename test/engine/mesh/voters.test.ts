/** The Raft voters follow the mesh's members. voters.long.test.ts has the longer sequences. */

import { afterEach, expect, test } from 'vitest'
import type { FixtureNode } from './fixture.ts'
import { VoterFixture } from './voter-fixture.ts'

let bed: VoterFixture

afterEach(() => bed.stop())

async function found(size: number): Promise<void> {
  bed = new VoterFixture(size)
  await bed.found()
  await bed.expectStrictTasksRun()
}

test.each(['drainTogether', 'stopTogether'] as const)(
  'the only voter hands over its vote (%s)',
  async end => {
    await found(2)
    await bed[end](bed.leader)
    expect(bed.voters).toEqual(bed.up)
    await bed.expectStrictTasksRun()
  },
)

test('any two of three members suffice, even after one member was gone', async () => {
  await found(3)
  const absent = bed.leader
  await absent.stop()
  await bed.advance(70_000)
  bed.leader.crash()
  await bed.restart(absent)
  await bed.expectStrictTasksRun()
})

test('limits and settings work after most nodes have stopped', async () => {
  await found(5)
  while (bed.up.length > 2) {
    await bed.leader.stop()
    await bed.advance(3000)
  }
  expect(await bed.nodesThatRunLimitedTasks()).not.toEqual([])
  await bed.advance(60_000)
  expect((bed.up[0] as FixtureNode).engine.mesh?.inSmallerPart()).toBeUndefined()
})
