/** A strict change that is not committed has no effect, and a committed one takes effect exactly once. */

import { describe, expect, test } from 'vitest'
import { rangeOf } from '../../../src/lib/hash.ts'
import type { EpochHolder } from '../../../src/protocols/consensus/epoch-holder.ts'
import { BEGAN_AT, type FixtureNode, RANGES } from './fixture.ts'
import {
  AT_MOST_ONCE,
  EXACTLY_ONCE,
  type FixtureHandlers,
  idsOf,
  StrictFixture,
} from './strict/strict-fixture.ts'

const TASK = { id: 't', name: 'work', ...EXACTLY_ONCE } as const
const NEIGHBOR = idsOf('n', 200).find(id => rangeOf(id, RANGES) === rangeOf('t', RANGES)) as string
/** Long enough for the majority to take over an isolated node's ranges, ms. */
const TAKEOVER_MS = 20_000

/** Starts a mesh in which `owner` holds the epoch of the task's range. */
async function start(handlers: FixtureHandlers) {
  const bed = await StrictFixture.start(handlers)
  await bed.done(bed.api.schedule({ ...TASK, id: NEIGHBOR, after: '1 day' }), 10_000)
  const owner = bed.ownerOf('t')
  return { bed, owner, other: bed.othersThan(owner)[0] }
}

/** Isolates the owner during the task's first attempt. */
async function isolateDuringAttempt(handlers: FixtureHandlers) {
  const started = await start(handlers)
  const { bed, owner } = started
  await bed.done(owner.api.schedule(TASK))
  await bed.until(() => bed.entered.length === 1)
  bed.isolate(owner)
  return started
}

describe.each([
  ['before it detects the partition', 200],
  ['after it has detected the partition', 15_000],
])('an isolated owner finishes its work %s', (_, firstMs) => {
  const durationOf = (attempt: number): number => (attempt === 1 ? firstMs : 100)

  test.each(['at-least-once', 'at-most-once'] as const)(
    'only the %s follow-ups of the committed completion run',
    async guarantee => {
      const paid: unknown[] = []
      const { bed } = await isolateDuringAttempt({
        work: async (run, node) => {
          await node.sleep(durationOf(run.attempt))
          // This many follow-ups reach both the run's own range and other ranges.
          for (let i = 0; i < 40; i++) run.schedule({ name: 'pay', payload: run.attempt, guarantee })
          return run.attempt
        },
        pay: run => void paid.push(run.payload),
      })
      await bed.advance(TAKEOVER_MS)
      await bed.heal()
      expect(await bed.resultOf('t')).toBe(2)
      expect(paid).toEqual(Array(40).fill(2))
      expect(await bed.storedIds('intent')).toEqual([])
      expect(await bed.storedIds('report')).toEqual([])
    },
  )

  test('a committed step keeps its result', async () => {
    const invoiced: number[] = []
    const { bed } = await isolateDuringAttempt({
      work: async (run, node) => {
        const charge = await run.step('charge', () =>
          node.sleep(durationOf(run.attempt)).then(() => run.attempt),
        )
        await run.step('invoice', () => invoiced.push(charge))
        await run.sleep('40s')
        return charge
      },
    })
    await bed.advance(TAKEOVER_MS)
    await bed.heal()
    expect(await bed.resultOf('t')).toBe(2)
    expect(invoiced).toEqual([2])
  })

  test('every node lists only the committed completion', async () => {
    const { bed } = await isolateDuringAttempt({
      work: (run, node) => node.sleep(durationOf(run.attempt)).then(() => run.attempt),
    })
    await bed.advance(TAKEOVER_MS)
    await bed.heal()
    for (const { api } of bed.nodes) {
      expect(await bed.done(api.result('t'))).toMatchObject({ result: 2 })
      expect(await bed.done(api.runs('t'))).toMatchObject([{ result: 2 }])
      expect(await bed.done(Array.fromAsync(api.runs({ name: 'work', state: 'completed' })))).toMatchObject([
        { attempt: 2 },
      ])
    }
  })

  test('`when` does not fire for a run that the majority has cancelled', async () => {
    const { bed, owner, other } = await start({
      work: (run, node) => node.sleep(run.attempt === 1 ? firstMs : 60_000),
      publish: () => undefined,
    })
    await bed.done(bed.api.schedule({ id: 'next', name: 'publish', when: { all: ['t'] }, ...EXACTLY_ONCE }))
    await bed.advance(1000)
    await bed.done(bed.api.schedule(TASK))
    await bed.until(() => bed.entered.length === 1)
    bed.isolate(owner)
    await bed.advance(TAKEOVER_MS)
    expect(await bed.done(other.api.cancel('t'))).toBe(true)
    await bed.heal()
    expect(bed.attemptsOf('next')).toEqual([])
  })
})

describe('an isolated owner', () => {
  test('does not undo a pause when it receives a retried creation', async () => {
    const { bed, owner, other } = await start({ work: () => undefined })
    const create = ({ api }: FixtureNode) =>
      bed.done(api.schedule({ ...TASK, every: '1h' }, { requestId: 'create' }), 60_000)
    bed.isolate(owner)
    await bed.advance(TAKEOVER_MS)
    await create(other)
    await bed.done(other.api.pause('t'))
    await expect(create(owner)).rejects.toMatchObject({ name: 'CarillonError' })
    await bed.heal()
    expect(await bed.done(owner.api.task('t'))).toMatchObject({ state: 'paused' })
  })

  test('does not start an at-most-once task again that the majority has run', async () => {
    const { bed, owner, other } = await start({ work: () => undefined })
    const task = { ...TASK, ...AT_MOST_ONCE, at: BEGAN_AT + bed.now + TAKEOVER_MS }
    bed.isolate(owner)
    await bed.advance(TAKEOVER_MS)
    await bed.done(other.api.schedule(task))
    await expect(bed.done(owner.api.schedule(task), 60_000)).rejects.toMatchObject({ name: 'CarillonError' })
    await bed.heal()
    expect(bed.attemptsOf('t')).toEqual([1])
  })

  test('does not end a run as missed that the majority has started', async () => {
    const { bed, owner, other } = await start({})
    other.addWorker('worker', { work: run => other.sleep(90_000).then(() => run.signal.aborted) })
    await bed.done(bed.api.schedule({ ...TASK, after: '30s', startWithin: '30s' }))
    await bed.advance(10_000)
    bed.isolate(owner)
    await bed.advance(55_000)
    await bed.heal()
    expect(await bed.resultOf('t')).toBe(false)
  })

  test('adds no run for a trigger that is retried at another node', async () => {
    const { bed, owner, other } = await start({ work: () => undefined })
    const trigger = ({ api }: FixtureNode) => bed.done(api.trigger(NEIGHBOR, { requestId: 'bonus' }), 60_000)
    bed.isolate(owner)
    await expect(trigger(owner)).rejects.toMatchObject({ name: 'CarillonError' })
    await bed.advance(10_000)
    await trigger(other)
    await bed.heal()
    expect(bed.attemptsOf(NEIGHBOR)).toEqual([1])
  })

  test('does not commit its discarded completion when it acquires a later epoch', async () => {
    const { bed, owner } = await isolateDuringAttempt({
      work: (run, node) => node.sleep(run.attempt === 1 ? 200 : 60_000).then(() => run.attempt),
    })
    await bed.advance(TAKEOVER_MS)
    await bed.heal()
    expect(bed.ownerOf('t')).toBe(owner)
    await bed.done(owner.api.pause(NEIGHBOR))
    bed.renewEpoch('t')
    expect(await bed.resultOf('t')).toBe(2)
    expect(bed.attemptsOf('t')).toEqual([1, 2])
  })
})

test('the first strict task makes its owner acquire the epochs of all its ranges', async () => {
  const { bed, owner } = await start({})
  await bed.advance(1000)
  const owned = new Set(
    idsOf('n', 200)
      .filter(id => bed.ownerOf(id) === owner)
      .map(id => rangeOf(id, RANGES)),
  )
  expect(owned.size).toBeGreaterThan(1)
  expect([...owned].filter(range => !owner.engine.mesh?.ranges.strict?.isHeld(range))).toEqual([])
})

/** Calls `answered` when Raft has accepted the node's next commit. The node learns of the commit only through `deliver`. */
function interceptCommit(node: FixtureNode, answered: (deliver: () => void) => void): void {
  const strict = node.engine.mesh?.ranges.strict as EpochHolder
  const commit = strict.commit.bind(strict)
  strict.commit = request => {
    strict.commit = commit
    commit({ ...request, committed: () => answered(request.committed) })
  }
}

describe('a committed proposal', () => {
  test('is published by the next owner although its proposer has timed out', async () => {
    const { bed, owner } = await start({ work: (run, node) => node.sleep(200).then(() => run.attempt) })
    await bed.done(bed.api.schedule(TASK))
    await bed.until(() => bed.entered.length === 1)
    interceptCommit(owner, () => undefined)
    await bed.advance(15_000)
    expect(await bed.storedIds('intent')).toHaveLength(1)
    owner.crash()
    expect(await bed.resultOf('t')).toBe(1)
    expect(bed.attemptsOf('t')).toEqual([1])
    expect(await bed.storedIds('intent')).toEqual([])
  })

  test('is published by the next owner from a compressed intent', async () => {
    const result = 'a large result '.repeat(2000)
    const { bed, owner } = await start({ work: (_, node) => node.sleep(200).then(() => result) })
    await bed.done(bed.api.schedule(TASK))
    await bed.until(() => bed.entered.length === 1)
    interceptCommit(owner, () => undefined)
    await bed.advance(1000)
    expect(await bed.storedIds('intent')).toEqual([expect.stringContaining('-br.')])
    owner.crash()
    expect(await bed.resultOf('t')).toBe(result)
    expect(bed.attemptsOf('t')).toEqual([1])
  })

  test('creates its task once although two owners publish it', async () => {
    const bed = await StrictFixture.start({ work: () => undefined }, { endedKeepMs: 5000 })
    const owner = bed.ownerOf('t')
    interceptCommit(owner, deliver => {
      bed.isolate(owner)
      deliver()
    })
    await bed.done(
      Promise.allSettled([owner.api.schedule({ ...TASK, ...AT_MOST_ONCE, after: '10s' })]),
      60_000,
    )
    await bed.advance(40_000)
    expect(bed.attemptsOf('t')).toEqual([1])
    // Only the isolated node still has the record.
    expect(await bed.storedIds()).toContain('t')
    await bed.heal()
    expect(bed.attemptsOf('t')).toEqual([1])
    expect(await bed.storedIds()).toEqual([])
  })
})
