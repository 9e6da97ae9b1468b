/** A strict attempt that outlives its epoch hands its steps and its outcome to the next holder. */

import { describe, expect, test } from 'vitest'
import { rangeOf } from '../../../../src/lib/hash.ts'
import { RANGES } from '../fixture.ts'
import { AT_MOST_ONCE, EXACTLY_ONCE, idsOf, StrictFixture } from './strict-fixture.ts'

const IDS = idsOf('order', 12)
const EFFECTS = ['charge', 'pack', 'label', 'invoice', 'thank']
const STEP_MS = 3000
const GRACE_MS = 10_000
/** Larger than one part of a report. */
const LARGE = 300_000

/** Starts runs with steps, children, messages and a follow-up. Resolves while each run is in its first step. */
async function startOrders(replicas: number) {
  const effects: string[] = []
  const bed = await StrictFixture.start(
    {
      order: async (run, node) => {
        const perform = (name: string) =>
          node.sleep(STEP_MS).then(() => effects.push(`${run.taskId} ${name}`))
        const task = (name: string) => ({ name: 'effect', payload: `${run.taskId} ${name}` })
        await run.step('charge', () => perform('charge'))
        const first = await run.waitFor('note')
        await run.all([
          { ...task('pack'), ...EXACTLY_ONCE },
          { ...task('label'), ...AT_MOST_ONCE },
        ])
        await run.step('invoice', () => perform('invoice'))
        const second = await run.waitFor('note')
        run.schedule({ ...task('thank'), ...AT_MOST_ONCE })
        return { notes: [first, second], attempt: run.attempt }
      },
      effect: run => void effects.push(run.payload as string),
    },
    { replicas },
  )
  const send = (note: string) => bed.done(Promise.all(IDS.map(id => bed.api.send(id, 'note', note))), 30_000)
  await bed.done(bed.api.schedule(IDS.map(id => ({ id, name: 'order', ...EXACTLY_ONCE }))), 10_000)
  await bed.until(() => bed.entered.length === IDS.length)
  await send('first')
  const expectEachEffectOnce = async (): Promise<void> => {
    await send('second')
    for (const id of IDS) expect(await bed.resultOf(id)).toEqual({ notes: ['first', 'second'], attempt: 1 })
    await bed.advance(5000)
    expect(effects.sort()).toEqual(IDS.flatMap(id => EFFECTS.map(name => `${id} ${name}`)).sort())
    expect(await bed.storedIds()).toEqual(await bed.storedIds('receipt'))
  }
  return { bed, expectEachEffectOnce }
}

async function restartTogether(bed: StrictFixture): Promise<void> {
  await bed.done(Promise.all(bed.nodes.map(({ engine }) => engine.stop(GRACE_MS))), 60_000)
  for (const node of bed.nodes) await node.stop()
  for (const node of bed.nodes) await bed.restart(node)
  await bed.settled()
}

describe.each([3, 1])('with a replica count of %i', replicas => {
  test('a rolling restart repeats no step, child or message', async () => {
    const { bed, expectEachEffectOnce } = await startOrders(replicas)
    for (const node of bed.nodes) {
      await node.stop(GRACE_MS)
      await bed.restart(node)
      await bed.settled()
    }
    await expectEachEffectOnce()
  })

  test('a simultaneous stop repeats no step, child or message', async () => {
    const { bed, expectEachEffectOnce } = await startOrders(replicas)
    await restartTogether(bed)
    await expectEachEffectOnce()
  })

  test('a joining node takes over ranges with running attempts', async () => {
    const { bed, expectEachEffectOnce } = await startOrders(replicas)
    const joining = bed.add()
    await bed.restart(joining)
    await bed.until(() => IDS.some(id => bed.actingFor(rangeOf(id, RANGES)).includes(joining)), STEP_MS)
    await expectEachEffectOnce()
  })

  test('an at-most-once attempt that ends during a simultaneous stop keeps its result', async () => {
    const bed = await StrictFixture.start(
      { work: (run, node) => node.sleep(2000 + 3000 * node.number).then(() => run.taskId) },
      { replicas },
    )
    await bed.done(bed.api.schedule(IDS.map(id => ({ id, name: 'work', ...AT_MOST_ONCE }))), 10_000)
    await bed.until(() => bed.entered.length === IDS.length)
    await restartTogether(bed)
    for (const id of IDS) expect(await bed.resultOf(id)).toBe(id)
    expect(bed.entered).toHaveLength(IDS.length)
  })
})

describe('a detached attempt', () => {
  const TASK = { id: 't', name: 'work', ...EXACTLY_ONCE } as const

  async function detach(bed: StrictFixture): Promise<void> {
    await bed.done(bed.api.schedule(TASK), 10_000)
    await bed.until(() => bed.entered.length === 1)
    bed.renewEpoch('t')
    await bed.advance(500)
  }

  test('stores a large step result, whose chunks are removed with the run', async () => {
    let calls = 0
    const bed = await StrictFixture.start({
      work: async (run, node) => {
        const text = await run.step('load', () =>
          node.sleep(STEP_MS).then(() => String(++calls).repeat(LARGE)),
        )
        await run.sleep('10s')
        return text === '1'.repeat(LARGE)
      },
    })
    await detach(bed)
    expect(await bed.resultOf('t')).toBe(true)
    await bed.advance(2000)
    expect(await bed.storedIds()).toEqual([])
  })

  test('is aborted by a cancel', async () => {
    let signal: AbortSignal | undefined
    const bed = await StrictFixture.start({
      work: (run, node) => {
        signal = run.signal
        return node.sleep(STEP_MS)
      },
    })
    await detach(bed)
    expect(signal?.aborted).toBe(false)
    await bed.done(bed.api.cancel('t'))
    await bed.advance(100)
    expect(signal?.aborted).toBe(true)
  })

  test('continues when its one-shot task is moved to another time', async () => {
    const aborted: boolean[] = []
    const bed = await StrictFixture.start({
      work: (run, node) => node.sleep(STEP_MS).then(() => aborted.push(run.signal.aborted)),
    })
    await detach(bed)
    await bed.done(bed.api.schedule({ ...TASK, payload: 'other', after: '1h' }))
    await bed.advance(STEP_MS)
    expect(aborted).toEqual([false])
  })
})

test('a child that ends while the only replica of its parent is down still reaches the parent', async () => {
  const children = Array.from({ length: 8 }, () => ({ name: 'child', ...EXACTLY_ONCE }))
  const bed = await StrictFixture.start(
    { parent: async run => (await run.all(children)).length, child: (_, node) => node.sleep(2000) },
    { replicas: 1 },
  )
  const owner = bed.ownerOf('t')
  await bed.done(bed.api.schedule({ id: 't', name: 'parent', ...EXACTLY_ONCE }), 10_000)
  await bed.advance(1000)
  await owner.stop()
  await bed.advance(10_000)
  await bed.restart(owner)
  await bed.settled()
  expect(await bed.resultOf('t')).toBe(children.length)
})

test('a detached child continues when its entry in the outbox of the parent is removed', async () => {
  const bed = await StrictFixture.start({
    parent: run => run.all(IDS.map(payload => ({ name: 'child', payload, ...EXACTLY_ONCE }))),
    child: (run, node) => node.sleep(20_000).then(() => run.payload),
  })
  await bed.done(bed.api.schedule({ id: 'parent', name: 'parent' }))
  await bed.until(() => bed.entered.length > IDS.length)
  for (const { task } of bed.entered) bed.renewEpoch(task)
  // Replicas skip the changes of an outbox entry if all of them have its removal in time.
  const [crashed] = bed.othersThan(bed.ownerOf('parent'))
  const surviving = bed.entered.slice(1).filter(({ task }) => bed.ownerOf(task) !== crashed)
  crashed.crash()
  expect(await bed.resultOf('parent')).toEqual(IDS)
  for (const { task } of surviving) expect(bed.attemptsOf(task)).toEqual([1])
})
