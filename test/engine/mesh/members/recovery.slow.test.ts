/** `recover` abandons only the commits that no member stores, and reports the nodes on which it could not finish. */

import { expect, test, vi } from 'vitest'
import { VirtualClock } from '../../../../sim/virtual-clock.ts'
import { IntentStore } from '../../../../src/engine/mesh/ranges/intents.ts'
import { recover } from '../../../../src/engine/mesh/recovery.ts'
import { rangeOf } from '../../../../src/lib/hash.ts'
import { EpochHolder } from '../../../../src/protocols/consensus/epoch-holder.ts'
import { Activation } from '../../../../src/protocols/replication/range/activation.ts'
import type { RangeReplica } from '../../../../src/protocols/replication/range/range-replica.ts'
import { Rejoin } from '../../../../src/protocols/replication/range/rejoin.ts'
import { settledWithin } from '../../../support/settled.ts'
import { type FixtureNode, RANGES } from '../fixture.ts'
import { EXACTLY_ONCE, idsOf, StrictFixture } from '../strict/strict-fixture.ts'

const RANGE = rangeOf('kept', RANGES)
const LOST_ID = idsOf('lost', 200).find(id => rangeOf(id, RANGES) === RANGE) as string
const task = (id: string) => ({ id, name: 'work', after: 100_000, ...EXACTLY_ONCE })
const recoverOn = (bed: StrictFixture, node: FixtureNode) =>
  bed.done(node.api.recover({ acceptDuplicates: true }), 30_000)

/**
 * Commits two tasks, and crashes the owner and one replica. The survivor has both Raft commits. It stores the first task
 * only as an intent, and nothing of the second task.
 */
async function loseSecondCommit() {
  const bed = await StrictFixture.start({ work: () => 'done' })
  await bed.done(bed.api.schedule(task('first')), 10_000)
  await bed.advance(2000)
  const owner = bed.ownerOf('kept')
  const [survivor, other] = bed.othersThan(owner)
  const replica = survivor.engine.mesh?.ranges.replica(RANGE) as RangeReplica
  const { commit } = EpochHolder.prototype
  using deaf = vi.spyOn(replica.messageQueue, 'receive')
  using _ = vi.spyOn(EpochHolder.prototype, 'commit').mockImplementationOnce(function (
    this: EpochHolder,
    request,
  ) {
    const committed = (): void => {
      deaf.mockReturnValue()
      request.committed()
    }
    commit.call(this, { ...request, committed })
  })
  for (const id of ['kept', LOST_ID]) await bed.done(owner.api.schedule(task(id)), 10_000)
  await bed.advance(200)
  for (const node of [owner, other]) node.crash()
  await bed.advance(15_000)
  return { bed, survivor, lost: [owner, other] }
}

test('recover() publishes a committed intent although a later commit is lost', async () => {
  const { bed, survivor, lost } = await loseSecondCommit()
  for (const node of lost) await bed.done(survivor.api.forget(node.host.name), 10_000)
  await recoverOn(bed, survivor)
  await bed.advance(100_000)
  expect([bed.attemptsOf('kept'), bed.attemptsOf(LOST_ID)]).toEqual([[1], []])
})

test('recover() abandons no commit of a member that has been gone for a day but is not removed', async () => {
  const { bed, survivor } = await loseSecondCommit()
  using _ = vi.spyOn(Activation.prototype, 'isGone').mockReturnValue(true)
  await recoverOn(bed, survivor)
  expect(survivor.engine.mesh?.ranges.strict?.hasLostCommits(RANGE)).toBe(true)
  await expect(recoverOn(bed, survivor)).rejects.toThrow('carillon forget')
})

test('a commit does not count as lost while its owner is catching up', async () => {
  const bed = await StrictFixture.start({ work: () => 'done' })
  await bed.done(bed.api.schedule(task('kept')), 10_000)
  const owner = bed.ownerOf('kept')
  const ranges = owner.engine.mesh?.ranges
  const replica = ranges?.replica(RANGE) as RangeReplica
  const hasLostCommits = () => ranges?.strict?.hasLostCommits(RANGE)
  using _ = vi.spyOn(IntentStore.prototype, 'catchUp').mockReturnValue(false)
  bed.renewEpoch('kept')
  await bed.advance(11_000)
  expect(hasLostCommits()).toBe(true)
  {
    using _ = vi.spyOn(Rejoin.prototype, 'isPending', 'get').mockReturnValue(true)
    expect(hasLostCommits()).toBe(false)
  }
  {
    using _ = vi.spyOn(replica.activeCopies, 'incoming', 'get').mockReturnValue({} as never)
    expect(hasLostCommits()).toBe(false)
  }
  const [actor = 0] = replica.applied.actors
  const ahead = replica.applied.advance(actor, replica.applied.of(actor) + 1)
  replica.peer(replica.others[0] as string).onReport(ahead, 0)
  expect(hasLostCommits()).toBe(false)
})

test.each([
  ['unreachable', [], /^Cannot recover yet: n1 did not respond/],
  ['unreachable', ['n2'], /^The recovery is incomplete: n1 did not respond/],
  ['rejected', [], /^Cannot recover yet: n1 rejected the request/],
  ['rejected', ['n2'], /^The recovery is incomplete: n1 rejected the request/],
])('recover() names an owner that is %s (lost voters: %j)', async (outcome, missed, message) => {
  const clock = new VirtualClock({ wallMs: 0 })
  const responses = { responses: new Map(), unreachable: [], rejected: [], [outcome]: ['n1'] }
  const parts = {
    clock,
    ranges: { voters: { recover: async () => missed } },
    others: { live: ['n1'], askAll: async () => responses },
  }
  const recovery = recover(parts as unknown as Parameters<typeof recover>[0])
  await expect(settledWithin(clock, recovery, 30_000)).rejects.toThrow(message)
})
