/** The places where strict changes meet records that are written without a commit. */

import { expect, test, vi } from 'vitest'
import { ResultChunks } from '../../../../src/engine/runs/steps/result-chunks.ts'
import { ByteWriter } from '../../../../src/lib/bytes.ts'
import { rangeOf } from '../../../../src/lib/hash.ts'
import { CALLER_BYTES, writeDefinition } from '../../../../src/model/task/definition.ts'
import { policyText } from '../../../../src/model/task/policy/policy.ts'
import { RANGES } from '../fixture.ts'
import { EXACTLY_ONCE, idsOf, StrictFixture } from './strict-fixture.ts'

const TASK = { id: 't', name: 'work', ...EXACTLY_ONCE } as const
/** Larger than one part of a report, and than a step result that stays in its record. */
const LARGE = 'x'.repeat(300_000)

/** The task's definition, encoded as an import sends it. */
function definitionOf(guarantee: 'at-least-once' | 'exactly-once', now: number): string {
  const out = new ByteWriter()
  const input = {
    id: 't',
    name: 'work',
    isGenerated: false,
    ifAbsent: false,
    keyTtlMs: 0,
    madeAt: now,
    schedule: { kind: 'at', at: Math.floor(now) },
    policyText: policyText({ guarantee }),
    payload: undefined,
  } as const
  writeDefinition(out, input, new Uint8Array(CALLER_BYTES), 0)
  return Buffer.from(out.view()).toString('base64')
}

test.each([
  ['at-least-once', 'exactly-once'],
  ['exactly-once', 'at-least-once'],
] as const)('importing a dead %s task as %s does not revive it', async (before, guarantee) => {
  const bed = await StrictFixture.start({
    work: async run => {
      await run.step('first', () => 1)
      throw new Error('broken')
    },
  })
  await bed.done(bed.api.schedule({ ...TASK, guarantee: before, retry: { max: 1 } }), 10_000)
  await bed.advance(1000)
  const definition = definitionOf(guarantee, bed.clock.now())
  const request = {
    id: 't',
    definition,
    caller: '01'.repeat(CALLER_BYTES),
    n: 1,
    mark: 0,
    madeAt: bed.clock.now(),
  }
  const restoring = new Promise(resolve => {
    const respond = (_: number, outcome: unknown) => resolve(outcome)
    bed
      .ownerOf('t')
      .engine.requests.router.internalCall(
        { answer: respond, answerText: (_, json) => resolve(JSON.parse(json)), refuse: respond },
        1,
        { method: 'restore', ...request },
      )
  })
  expect(await bed.done(restoring)).toMatchObject({ status: 'known' })
  expect(await bed.done(bed.api.task('t'))).toMatchObject({ state: 'dead' })
})

test('an attempt is repeated if its node is lost while it replicates a report of several parts', async () => {
  const bed = await StrictFixture.start({
    work: async (run, node) => {
      await run.step('load', () => node.sleep(1000).then(() => LARGE.repeat(3)))
      return run.attempt
    },
  })
  const owner = bed.ownerOf('t')
  await bed.done(bed.api.schedule(TASK), 10_000)
  await bed.until(() => bed.entered.length === 1)
  bed.renewEpoch('t')
  await bed.advance(500)
  const versions = () =>
    bed.othersThan(owner).map(({ engine }) => engine.mesh?.ranges.replica(rangeOf('t', RANGES))?.applied)
  const before = versions()
  await bed.until(() => versions().some((version, i) => version !== before[i]))
  bed.isolate(owner)
  owner.crash({ powerCut: true })
  await bed.advance(100)
  expect(await bed.storedIds('report')).not.toEqual([])
  expect(await bed.resultOf('t')).toBe(2)
  expect(await bed.storedIds('report')).toEqual([])
})

test('a step that a detached attempt finishes after a cancel is compensated', async () => {
  const undone: string[] = []
  const bed = await StrictFixture.start({
    work: async (run, node) => {
      await run.step('reserve', () => 1, { undo: () => void undone.push('reserve') })
      await run.step('charge', () => node.sleep(3000), { undo: () => void undone.push('charge') })
    },
  })
  await bed.done(bed.api.schedule(TASK), 10_000)
  await bed.advance(500)
  bed.renewEpoch('t')
  await bed.advance(500)
  await bed.done(bed.api.cancel('t'))
  await bed.until(() => undone.includes('reserve'), 90_000)
  expect(undone).toEqual(['charge', 'reserve'])
})

test('result chunks are removed although the first proposal to remove them is discarded', async () => {
  const bed = await StrictFixture.start({ work: async run => void (await run.step('load', () => LARGE)) })
  const { sweep } = ResultChunks.prototype
  using swept = vi.spyOn(ResultChunks.prototype, 'sweep').mockImplementationOnce(async function (
    this: ResultChunks,
    ...args
  ) {
    const isDone = await sweep.apply(this, args)
    bed.renewEpoch('t')
    return isDone
  })
  await bed.done(bed.api.schedule({ ...TASK, every: '1 day' }), 10_000)
  await bed.done(bed.api.trigger('t'))
  await bed.advance(5000)
  expect(swept).toHaveBeenCalled()
  expect(await bed.storedIds()).toEqual(['t'])
})

test.each([50, 150])('a step that ends %i ms into the commit of a cancel is compensated', async ms => {
  const undone: string[] = []
  const bed = await StrictFixture.start({
    work: async (run, node) => {
      await run.step('charge', () => node.sleep(1000), { undo: () => void undone.push('charge') })
      await run.sleep('1h')
    },
  })
  const { api } = bed.ownerOf('t')
  await bed.done(api.schedule(TASK), 10_000)
  await bed.until(() => bed.entered.length === 1)
  bed.slowLinks()
  await bed.advance(1000 - ms)
  const cancelling = api.cancel('t')
  await bed.advance(ms - 10)
  // This change opens a second proposal behind the cancel.
  const neighbour = idsOf('n', 500).find(id => rangeOf(id, RANGES) === rangeOf('t', RANGES))
  await bed.done(Promise.all([cancelling, api.schedule({ ...TASK, id: neighbour, after: '1d' })]), 10_000)
  await bed.advance(5000)
  expect(undone).toEqual(['charge'])
})
