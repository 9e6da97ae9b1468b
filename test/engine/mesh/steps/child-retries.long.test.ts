/** A parent retries a failed child while the owner of one of them has not yet seen the latest change. */

import { expect, onTestFinished, test } from 'vitest'
import { EXACTLY_ONCE, idsOf, StrictFixture } from '../strict/strict-fixture.ts'

const ONE_ATTEMPT = { retry: { max: 1 } } as const

/** Acts as an operator who retries the task as soon as it has failed. */
async function retryFailures(node, id, times) {
  while (times > 0) {
    const run = await node.api.result(id).catch(() => node.sleep(100))
    if (run?.state === 'completed') return
    if (run !== undefined)
      await node.api.retry(id).then(
        () => times--,
        () => node.sleep(100),
      )
  }
}

test.each([0, 100, 200, 300, 400, 500, 600])(
  'a strict child that a user retried is not executed again by its parent (%i ms)',
  async workMs => {
    const charged: string[] = []
    const bed = await StrictFixture.start({
      parent: run => run.all([{ name: 'child', ...EXACTLY_ONCE, ...ONE_ATTEMPT }]),
      child: async (run, node) => {
        await run.step('charge', () => void charged.push(run.taskId))
        if (run.attempt === 1) throw new Error('broken')
        await node.sleep(workMs)
      },
    })
    await bed.done(bed.api.schedule({ id: 't', name: 'parent', ...EXACTLY_ONCE, ...ONE_ATTEMPT }), 10_000)
    await bed.advance(2000)
    bed.slowLinks()
    await bed.done(Promise.all([bed.api.retry(charged[0] as string), bed.api.retry('t')]), 10_000)
    await bed.resultOf('t')
    await bed.advance(5000)
    expect(charged).toHaveLength(1)
  },
)

test.each([0, 1, 2])('all children are retried while node %i returns from a partition', async number => {
  const bed = await StrictFixture.start({
    parent: run => run.all([{ name: 'child', payload: run.payload, ...ONE_ATTEMPT }]),
    child: async (run, node) => {
      if (run.attempt > 2) return
      if (run.attempt === 1) await node.sleep(run.payload as number)
      throw new Error('broken')
    },
  })
  const isolated = bed.nodes[number]!
  bed.isolate(isolated)
  await bed.advance(20_000)
  const tasks = Array.from({ length: 80 }, (_, i) => ({
    id: `t${i}`,
    name: 'parent',
    payload: 500 + 50 * i,
  }))
  await bed.done(bed.othersThan(isolated)[0].api.schedule(tasks), 10_000)
  for (const { id } of tasks) void retryFailures(bed.othersThan(isolated)[0], id, 2)
  await bed.advance(100)
  bed.switch.heal()
  // The node receives the changes of one former owner later than the notices of the other.
  bed.switch.disturb([bed.othersThan(isolated)[0].host], [isolated.host], { slower: 3000 })
  await bed.advance(15_000)
  await bed.heal()
  for (const { id } of tasks) await bed.resultOf(id)
})

test.each([
  ['completion', 'first'],
  ['cancel', 'replacement'],
])('the %s of a child at an isolated node reaches a parent that is retrying it', async (end, result) => {
  let child = ''
  let attempt = 0
  const bed = await StrictFixture.start({
    parent: run => run.all([{ name: 'child', retry: { max: 2 } }]),
    child: async (run, node) => {
      child ||= run.taskId
      if (run.taskId !== child) return 'replacement'
      attempt = run.attempt
      if (attempt === 2) throw new Error('broken')
      await node.sleep(attempt === 1 ? 3000 : 100_000)
      return 'first'
    },
  })
  await bed.done(bed.api.schedule({ id: 't', name: 'parent' }), 10_000)
  await bed.advance(1000)
  const isolated = bed.ownerOf(child)
  void retryFailures(bed.othersThan(isolated)[0], 't', 2)
  bed.isolate(isolated)
  if (end === 'cancel')
    await expect(bed.done(isolated.api.cancel(child), 30_000)).rejects.toMatchObject({ code: 'NOT_DURABLE' })
  await bed.advance(25_000)
  expect(attempt).toBe(3)
  await bed.heal()
  await bed.advance(5000)
  expect(await bed.resultOf('t')).toEqual([result])
})

test('a retried child keeps its steps although all of its replicas were unreachable', async () => {
  const charged: string[] = []
  const bed = new StrictFixture(4, { routed: true, replicas: 2 })
  bed.handle('parent', run =>
    run.all(idsOf('item', 40).map(payload => ({ name: 'child', payload, ...ONE_ATTEMPT }))),
  )
  let isBroken = true
  bed.handle('child', async run => {
    await run.step('charge', () => void charged.push(run.payload as string))
    if (isBroken) throw new Error('broken')
  })
  await bed.found()
  await bed.done(bed.api.schedule({ id: 't', name: 'parent', ...ONE_ATTEMPT }), 10_000)
  await bed.advance(5000)
  expect(charged).toHaveLength(40)

  // The other two nodes become the temporary owners of children that they have never stored.
  const owner = bed.ownerOf('t')
  const [peer, ...unreachable] = bed.nodes.filter(node => node !== owner)
  bed.switch.partition(
    [owner.host, peer!.host],
    unreachable.map(({ host }) => host),
  )
  await bed.advance(50_000)
  isBroken = false
  await bed.done(owner.api.retry('t'), 20_000)
  await bed.advance(10_000)
  await bed.heal()
  await bed.resultOf('t')
  expect(charged).toHaveLength(40)
  await bed.stop()
})

test('an expired child is replaced without waiting for a crashed node if all nodes store every range', async () => {
  let isBroken = true
  const bed = await StrictFixture.start(
    {
      parent: run => run.all(idsOf('item', 20).map(payload => ({ name: 'child', payload, ...ONE_ATTEMPT }))),
      child: () => (isBroken ? Promise.reject(new Error('broken')) : undefined),
    },
    { history: { deadMax: 2 } },
  )
  await bed.done(bed.api.schedule({ id: 't', name: 'parent', ...ONE_ATTEMPT }), 10_000)
  await bed.advance(90_000)
  bed.nodes[2]!.crash()
  await bed.advance(10_000)
  isBroken = false
  await bed.done(bed.api.retry('t'), 10_000)
  expect(await bed.done(bed.api.result('t'), 2000)).toMatchObject({ state: 'completed' })
})

test.each([
  { created: 'before', end: 'completion', result: 'first' },
  { created: 'during', end: 'completion', result: 'first' },
  { created: 'during', end: 'failure', result: 'retried' },
])(
  'a parent continues if a merge replaces its retry with a reported $end of a child created $created a partition',
  async ({ created, end, result }) => {
    const bed = new StrictFixture(2, { routed: true, replicas: 2 })
    onTestFinished(() => bed.stop())
    const [reporter, retrier] = bed.nodes
    const [parentAfter, after] = created === 'before' ? ['0s', '60s'] : ['60s', '0s']
    let isHealed = false
    bed.handle('parent', async (run, node) => {
      // The children that are created later win the merge.
      if (node === reporter && !isHealed) await node.sleep(2000)
      return run.all(['flaky', 'slow'].map(name => ({ name, after, ...ONE_ATTEMPT })))
    })
    bed.handle('flaky', async (run, node) => {
      if (isHealed) return 'retried'
      if (node === reporter && end === 'completion') return 'first'
      if (run.attempt === 1) throw new Error('broken')
      await node.sleep(1_000_000)
    })
    // The reporter's copy of the parent receives the first outcome, and still waits for this child at the merge.
    bed.handle('slow', (_, node) => (node === reporter ? node.sleep(60_000) : undefined))
    await bed.found()
    await bed.done(bed.api.schedule({ id: 't', name: 'parent', after: parentAfter }), 10_000)
    void retryFailures(retrier, 't', 1)
    await bed.advance(5000)
    bed.isolate(reporter!)
    await bed.advance(75_000)
    expect(bed.entered).toContainEqual(
      expect.objectContaining({ node: retrier!.number, task: 't', attempt: 2 }),
    )
    isHealed = true
    await bed.heal()
    expect(await bed.resultOf('t')).toEqual([result, null])
  },
)
