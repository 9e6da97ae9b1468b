/** A bug in the commit protocol stops the node before it applies or acknowledges a change. */

import { expect, test, vi } from 'vitest'
import { Drafts } from '../../../../src/engine/store/strict/drafts.ts'
import { EpochHolder } from '../../../../src/protocols/consensus/epoch-holder.ts'
import { EpochService } from '../../../../src/protocols/consensus/epoch-service.ts'
import { EXACTLY_ONCE, StrictFixture } from './strict-fixture.ts'

const { ask } = EpochService.prototype
const { open } = Drafts.prototype
const { commit } = EpochHolder.prototype

test.each([
  {
    bug: 'an epoch that was not requested',
    message: /"acquire" request for epoch 1 of range \d+ with epoch 7/,
    inject: () =>
      vi.spyOn(EpochService.prototype, 'ask').mockImplementationOnce(function (steps, done) {
        ask.call(this, steps, results => done(results.map(result => ({ ...result, epoch: 7 }))))
      }),
  },
  {
    bug: 'a wrong change number',
    message: /starts at change 2, but the next unused number is 1/,
    inject: () =>
      vi.spyOn(Drafts.prototype, 'open').mockImplementationOnce(function (range, epoch, actor, n) {
        return open.call(this, range, epoch, actor, n + 1)
      }),
  },
  {
    bug: 'a change that joins a proposal after its submission',
    message: /changes 1 to 2 .* without a Raft commit/,
    inject: owner =>
      vi.spyOn(EpochHolder.prototype, 'commit').mockImplementationOnce(function (request) {
        const { drafts } = owner.engine.mesh.ranges.replication.replica(request.range).parts.host.records
        const { definitions } = drafts.in(request.range).sealedProposals[0]
        definitions.push(definitions[0])
        commit.call(this, request)
      }),
  },
])('$bug stops the node', async ({ inject, message }) => {
  const bed = await StrictFixture.start({ work: () => undefined })
  const owner = bed.ownerOf('t')
  using _ = inject(owner)
  const outcome = owner.api
    .schedule({ id: 't', name: 'work', after: '1h', ...EXACTLY_ONCE })
    .catch(error => error)
  await bed.until(() => bed.failures.length > 0, 10_000)
  expect(String(bed.failures.splice(0))).toMatch(message)
  expect(await bed.done(outcome)).toMatchObject({ code: 'ENGINE_STOPPED' })
})
