/** An exactly-once saga is cancelled during its first step, and the owner loses its epoch before that step commits. */

import { expect, test, vi } from 'vitest'
import { Execution } from '../../../../src/engine/assembly/execution.ts'
import { parseReport, type StepReport } from '../../../../src/engine/runs/steps/step-report.ts'
import { encodeReport } from '../../../../src/engine/runs/strict/report.ts'
import { writeStagedItem } from '../../../../src/engine/store/strict/staged-records.ts'
import { runIdOf } from '../../../../src/model/task/ids/ids.ts'
import { decodeSteps, encodeSteps } from '../../../../src/model/wire/steps.ts'
import { EpochHolder } from '../../../../src/protocols/consensus/epoch-holder.ts'
import { EXACTLY_ONCE, idsOf, StrictFixture } from '../strict/strict-fixture.ts'

/** Starts a saga whose two parallel steps end in about 500 and 600 ms. */
async function booking() {
  const undone: string[] = []
  const bed = await StrictFixture.start({
    trip: async (run, node) => {
      const book = (key: string, ms: number) =>
        run.step(key, () => node.sleep(ms), { undo: () => void undone.push(key) })
      await Promise.all([book('car', 1000), book('hotel', 1100)])
    },
  })
  await bed.done(bed.api.schedule({ id: 't', name: 'trip', ...EXACTLY_ONCE }), 10_000)
  await bed.advance(500)
  return { bed, undone, owner: bed.ownerOf('t') }
}

test.each(['keeps running', 'restarts'])(
  'the steps are compensated after a partition if the former owner %s',
  async fate => {
    const { bed, undone, owner } = await booking()
    await bed.done(owner.api.cancel('t'))
    bed.isolate(owner)
    await bed.advance(30_000)
    if (fate === 'restarts') {
      owner.crash()
      bed.switch.heal()
      await bed.restart(owner)
    }
    await bed.heal()
    await bed.until(() => undone.includes('car'), 70_000)
    expect(undone).toEqual(['hotel', 'car'])
    expect(await bed.storedIds('report')).toEqual([])
  },
)

test('the steps are compensated if a former owner with version 0.5.0 has left only its attempt report', async () => {
  const { bed, undone, owner } = await booking()
  using calls = vi.spyOn(Execution.prototype, 'askOwner').mockResolvedValue({ isDone: true })
  await bed.done(owner.api.cancel('t'))
  bed.isolate(owner)
  await bed.advance(30_000)
  await bed.heal()
  const request = calls.mock.lastCall?.[0] as StepReport
  calls.mockRestore()
  expect(await bed.storedIds()).toEqual([])

  const { life, firstLife, instant } = parseReport(request, 0).of
  // That version reports each step separately, and only the first report has the cleanup's definition.
  const message = decodeSteps(Buffer.from(request.steps, 'base64'))
  const reports = [false, true].map(isHotel => {
    const entries = message.entries.filter(({ key }) => key.includes('hotel') === isHotel)
    return encodeReport({
      ...{ task: 't', handler: 'trip', run: runIdOf('t', life, firstLife, instant) },
      ...{ attempt: 1, fence: 1, enteredAt: 0, by: undefined, notes: undefined },
      event: { kind: 'steps', bytes: encodeSteps({ ...message, entries }) },
      cleanUp: isHotel ? undefined : { life, instant, definition: Buffer.from(request.cleanUp, 'base64') },
    })
  })
  const { store, commitLog, requestTurnEnd } = bed.othersThan(bed.ownerOf('t'))[0].engine.execution.lifecycle
    .context
  const range = store.rangeOf('t')
  const stage = async (staged: readonly Uint8Array[]): Promise<void> => {
    commitLog().atomically(store.changeTargetIn(range, false), () => {
      for (const [i, bytes] of staged.entries())
        writeStagedItem(store, range, { kind: 'report', key: `${staged.length}${i}`, bytes }, bed.now)
    })
    requestTurnEnd()
    await bed.advance(70_000)
  }
  await stage(reports)
  expect(undone).toEqual(['hotel', 'car'])
})

test('the steps are compensated if the next tenure publishes the cancel', async () => {
  const { bed, undone, owner } = await booking()
  const { commit } = EpochHolder.prototype
  // Raft commits the cancel, but its response and all later proposals are lost.
  using commits = vi
    .spyOn(EpochHolder.prototype, 'commit')
    .mockImplementation(() => undefined)
    .mockImplementationOnce(function (this: EpochHolder, request) {
      commit.call(this, { ...request, committed: () => undefined })
    })
  const cancelling = owner.api.cancel('t')
  await bed.advance(1000)
  commits.mockRestore()
  bed.renewEpoch('t')
  expect(await bed.done(cancelling, 10_000)).toBe(true)
  await bed.until(() => undone.includes('car'), 70_000)
  expect(undone).toEqual(['hotel', 'car'])
})

test.each(['exactly-once', 'at-least-once'] as const)(
  'the step of an %s saga is compensated if the next owner joined after the cancel',
  async guarantee => {
    const undone: string[] = []
    const bed = await StrictFixture.start({
      trip: (run, node) =>
        run.step('car', () => node.sleep(20_000), { undo: () => void undone.push(run.taskId) }),
    })
    const ids = idsOf('t', 16)
    await bed.done(bed.api.schedule(ids.map(id => ({ id, name: 'trip', guarantee }))), 10_000)
    await bed.advance(500)
    await bed.done(Promise.all(ids.map(id => bed.api.cancel(id))))
    await bed.advance(4000)
    const joined = bed.add()
    await bed.restart(joined)
    await bed.advance(100_000)
    expect(ids.some(id => bed.ownerOf(id) === joined)).toBe(true)
    expect(undone.toSorted()).toEqual(ids.toSorted())
  },
)
