/** A rollback also compensates the steps that a cut-off node has completed. */

import { expect, onTestFinished, test, vi } from 'vitest'
import { Execution } from '../../../../src/engine/assembly/execution.ts'
import { Owners } from '../../../../src/engine/mesh/ranges/owners.ts'
import { LateRollbacks } from '../../../../src/engine/runs/steps/late-rollbacks.ts'
import { LATE_REPORT_KEYS, lateReportKey, META_KEY } from '../../../../src/engine/store/keys.ts'
import { encodeMeta } from '../../../../src/engine/store/meta.ts'
import { CarillonError, NonRetryableError, type Run } from '../../../../src/index.ts'
import type { FixtureNode } from '../fixture.ts'
import { EXACTLY_ONCE, type FixtureHandlers, idsOf, StrictFixture } from '../strict/strict-fixture.ts'

/** Starts the task `t`, and isolates its owner after a second. */
async function cutOff(
  size: number,
  order: FixtureHandlers[string],
  after = '0s',
  task = {},
  partitions = undefined,
) {
  const bed = new StrictFixture(size, { routed: true, partitions, replicas: Math.min(3, size) })
  onTestFinished(() => bed.stop())
  bed.handle('order', order)
  await bed.found()
  await bed.done(bed.api.schedule({ id: 't', name: 'order', after, ...task }))
  await bed.advance(1000)
  const isolated = bed.ownerOf('t')
  bed.isolate(isolated)
  return { bed, isolated, api: bed.othersThan(isolated)[0].api }
}

function ledger() {
  const undone: string[] = []
  const book = (run: Run, key: string, work: () => unknown = () => undefined, bytes = 300) => {
    const result = key.padEnd(bytes)
    const undo = (given: string) => void undone.push(given === result ? key : `${key} without its result`)
    return run.step(key, () => Promise.resolve(work()).then(() => result), { undo })
  }
  return { undone, book }
}

test.each([
  { size: 3, when: 'during the partition', packMs: 10_000, bytes: 300 },
  { size: 3, when: 'after the partition', packMs: 200_000, bytes: 300 },
  { size: 3, when: 'after a chunked result', packMs: 10_000, bytes: 1_100_000 },
  { size: 4, when: 'at a replaced replica', packMs: 10_000, bytes: 300 },
])('a step that ends $when is undone once', async ({ size, packMs, bytes }) => {
  const { undone, book } = ledger()
  const { bed, api } = await cutOff(size, async (run, node) => {
    try {
      await book(run, 'charge', undefined, bytes)
      const isFirst = run.attempt === 1
      await book(run, 'pack', () => (isFirst ? node.sleep(packMs) : node.sleep(30_000).then(outOfStock)))
      await run.waitFor('never')
    } finally {
      await run.step('unlock', () => void undone.push('unlock'), { always: true })
    }
  })
  await bed.advance(20_000)
  expect(await bed.done(api.cancel('t'))).toBe(true)
  await bed.advance(100_000)
  expect(undone).toEqual(['unlock', 'charge'])
  await bed.heal()
  await bed.advance(100_000)
  expect(undone).toEqual(['unlock', 'charge', 'pack'])
  expect(await bed.storedIds()).toEqual([])
})

test.each([true, false])(
  'a failed run undoes a late step and starts over (earlier step: %s)',
  async charges => {
    const { undone, book } = ledger()
    const packed: number[] = []
    const { bed, api } = await cutOff(3, async (run, node) => {
      if (charges) await book(run, 'charge')
      await book(run, 'pack', async () => {
        await (run.attempt === 2 ? outOfStock() : node.sleep(10_000))
        packed.push(run.attempt)
      })
      await run.step('ship', () => undefined)
    })
    await bed.advance(30_000)
    await bed.heal()
    expect(undone).toEqual(charges ? ['charge', 'pack'] : ['pack'])
    await bed.done(api.retry('t'))
    await bed.resultOf('t')
    expect(packed).toHaveLength(2)
  },
)

test('the steps of a completion that loses to a rollback are undone in reverse order', async () => {
  const { undone, book } = ledger()
  const { bed, api } = await cutOff(2, async run => {
    await book(run, 'charge')
    await run.sleep('60s')
    await book(run, 'pack')
    await book(run, 'ship')
  })
  await bed.advance(50_000)
  await bed.done(api.cancel('t'))
  await bed.advance(30_000)
  await bed.heal()
  expect(undone).toEqual(['charge', 'ship', 'pack'])
})

test('a run that starts on the cut-off node after its cancellation is rolled back', async () => {
  const { undone, book } = ledger()
  const order = (run: Run) => book(run, 'charge').then(() => run.waitFor('never'))
  const { bed, api } = await cutOff(3, order, '40s', {}, 'available')
  await bed.advance(20_000)
  await bed.done(api.cancel('t'))
  await bed.advance(40_000)
  await bed.heal()
  await bed.advance(70_000)
  expect(undone).toEqual(['charge'])
})

test('a step is undone although the cleanup that knew it loses the merge', async () => {
  const { undone, book } = ledger()
  const { bed, api, isolated } = await cutOff(3, async (run, node) => {
    await book(run, 'charge')
    await book(run, 'pack', () =>
      run.attempt === 1 ? node.sleep(1200) : node.sleep(30_000).then(outOfStock),
    )
    await run.waitFor('never')
  })
  await bed.advance(400)
  await expect(bed.done(isolated.api.cancel('t'), 30_000)).rejects.toMatchObject({ code: 'NOT_DURABLE' })
  await bed.done(api.cancel('t'))
  await bed.advance(40_000)
  await bed.heal()
  expect(undone).toEqual(['charge', 'pack'])
})

test.each([0, 1])(
  'a step is undone although it followed a result that loses the merge (node %i)',
  async number => {
    const { undone, book } = ledger()
    const { bed } = await cutOff(2, async (run, node) => {
      await run.sleep('60s')
      const isInStock = await run.step(
        'check',
        () => node.number === number && node.sleep(1000).then(() => true),
      )
      if (!isInStock) outOfStock()
      await book(run, 'ship')
      await run.waitFor('never')
    })
    await bed.advance(70_000)
    await bed.heal()
    expect(undone).toEqual(['ship'])
  },
)

/** The first attempt packs during the partition. Later attempts never finish that step. */
async function cutOffWhilePacking(task = {}, bytes = 300) {
  const { undone, book } = ledger()
  const order: FixtureHandlers[string] = async (run, node) => {
    await book(run, 'charge', undefined, bytes)
    await book(run, 'pack', () =>
      run.attempt === 1 ? node.sleep(2000) : node.sleep(45_000).then(outOfStock),
    )
    await run.waitFor('never')
  }
  return { undone, ...(await cutOff(3, order, '0s', task)) }
}

test.each(['cancellation', 'failure'])('a cut-off exactly-once step is undone long after a %s', async end => {
  const { bed, api, undone } = await cutOffWhilePacking(EXACTLY_ONCE)
  await bed.advance(20_000)
  if (end === 'cancellation') await bed.done(api.cancel('t'))
  await bed.advance(100_000)
  expect(undone).toEqual(['charge'])
  await bed.heal()
  await bed.advance(70_000)
  expect(undone).toEqual(['charge', 'pack'])
})

test('a cut-off step is undone after a chunked result, although the mesh has stopped waiting for its node', async () => {
  // The mesh stops waiting after 24 hours, which take too long to simulate.
  const spy = vi.spyOn(Owners.prototype, 'mayLackChanges').mockReturnValue(false)
  onTestFinished(() => spy.mockRestore())
  const { bed, api, undone } = await cutOffWhilePacking({}, 1_100_000)
  await bed.advance(20_000)
  await bed.done(api.cancel('t'))
  await bed.advance(200_000)
  await bed.heal()
  await bed.advance(70_000)
  expect(undone).toEqual(['charge', 'pack'])
})

test('a cut-off exactly-once step is undone after a chunked result', async () => {
  const { bed, api, undone } = await cutOffWhilePacking(EXACTLY_ONCE, 1_100_000)
  await bed.advance(20_000)
  await bed.done(api.cancel('t'))
  await bed.advance(100_000)
  await bed.heal()
  await bed.advance(70_000)
  expect(undone).toEqual(['charge', 'pack'])
})

test('the step of a superseded exactly-once attempt is undone if the run is cancelled after the partition', async () => {
  const { bed, api, undone } = await cutOffWhilePacking(EXACTLY_ONCE)
  await bed.advance(15_000)
  await bed.heal()
  expect(undone).toEqual([])
  await bed.done(api.cancel('t'))
  await bed.advance(100_000)
  expect(undone.toSorted()).toEqual(['charge', 'pack'])
})

test('a slow exactly-once step is undone by an owner that joined after the cancellation', async () => {
  const undone: string[] = []
  const bed = await StrictFixture.start({
    async order(run, node) {
      await run.step('check', () => undefined)
      await run.step('charge', () => node.sleep(90_000), { undo: () => void undone.push(run.taskId) })
    },
  })
  const ids = idsOf('t', 16)
  await bed.done(bed.api.schedule(ids.map(id => ({ id, name: 'order', ...EXACTLY_ONCE }))), 10_000)
  await bed.advance(500)
  await bed.done(Promise.all(ids.map(id => bed.api.cancel(id))))
  await bed.advance(4000)
  await bed.restart(bed.add())
  await bed.advance(160_000)
  expect(undone.toSorted()).toEqual(ids.toSorted())
})

/** Drops the owners' confirmations, so that every report is repeated. */
function repeatReports() {
  const { receive } = LateRollbacks.prototype
  return vi.spyOn(LateRollbacks.prototype, 'receive').mockImplementation(async function (
    this: LateRollbacks,
    request,
  ) {
    await receive.call(this, request)
    return false
  })
}

async function storedReportCount(bed: StrictFixture, { engine }: FixtureNode): Promise<number> {
  const cursor = engine.storage.store.shared.cursor(LATE_REPORT_KEYS)
  return (await bed.done(cursor.next(100).finally(() => cursor.close()))).length
}

test('an owner that joined after the cleanup does not undo a reported exactly-once step again', async () => {
  using _ = repeatReports()
  const undone: string[] = []
  const bed = await StrictFixture.start({
    async order(run, node) {
      await run.step('check', () => undefined)
      await run.step('charge', () => node.sleep(20_000), { undo: () => void undone.push(run.taskId) })
      await run.waitFor('never')
    },
  })
  const ids = idsOf('t', 16)
  await bed.done(bed.api.schedule(ids.map(id => ({ id, name: 'order', ...EXACTLY_ONCE }))), 10_000)
  await bed.advance(500)
  for (const id of ids) bed.renewEpoch(id)
  await bed.advance(25_000)
  await bed.done(Promise.all(ids.map(id => bed.api.cancel(id))))
  await bed.advance(5000)
  expect(undone.toSorted()).toEqual(ids.toSorted())
  await bed.restart(bed.add())
  await bed.advance(70_000)
  expect(undone.toSorted()).toEqual(ids.toSorted())
})

test('a repeated report does not undo the step of a long exactly-once workflow again', async () => {
  using _ = repeatReports()
  const { undone, book } = ledger()
  const order: FixtureHandlers[string] = async (run, node) => {
    await Promise.all(idsOf('check', 110).map(key => run.step(key, () => undefined)))
    await book(run, 'pack', () => node.sleep(run.attempt === 1 ? 2000 : 45_000))
    await run.waitFor('never')
  }
  const { bed, api } = await cutOff(3, order, '0s', EXACTLY_ONCE)
  await bed.advance(20_000)
  await bed.done(api.cancel('t'))
  await bed.advance(70_000)
  await bed.heal()
  await bed.advance(70_000)
  expect(undone).toEqual(['pack'])
})

test('a repeated report undoes nothing again after the results have expired and the task has moved again', async () => {
  using _ = repeatReports()
  const undone: string[] = []
  const order: FixtureHandlers[string] = async (run, node) => {
    await run.step('check', () => undefined)
    await run.step('charge', () => node.sleep(70_000), { undo: () => void undone.push(run.taskId) })
  }
  const bed = await StrictFixture.start({ order }, { history: { completedMs: 1000 }, endedKeepMs: 20_000 })
  const ids = idsOf('t', 8)
  await bed.done(bed.api.schedule(ids.map(id => ({ id, name: 'order' }))))
  await bed.advance(500)
  await bed.done(Promise.all(ids.map(id => bed.api.cancel(id))))
  for (const _ of [1, 2]) {
    await bed.restart(bed.add())
    await bed.advance(170_000)
    expect(undone.toSorted()).toEqual(ids)
  }
})

test('a new owner undoes only the late step of a long exactly-once rollback', async () => {
  const undone: string[] = []
  const bed = await StrictFixture.start({
    async order(run, node) {
      await Promise.all(idsOf('check', 30).map(key => run.step(key, () => undefined)))
      try {
        const undo = () => void undone.push(`refund ${run.taskId}`)
        await run.step('charge', () => node.sleep(150_000), { undo })
      } finally {
        await run.step('unlock', () => void undone.push(`unlock ${run.taskId}`), { always: true })
      }
    },
  })
  const ids = idsOf('t', 8)
  await bed.done(bed.api.schedule(ids.map(id => ({ id, name: 'order', ...EXACTLY_ONCE }))), 10_000)
  await bed.advance(500)
  for (const id of ids) bed.renewEpoch(id)
  await bed.advance(1000)
  await bed.done(Promise.all(ids.map(id => bed.api.cancel(id))))
  await bed.advance(80_000)
  expect(undone.toSorted()).toEqual(ids.map(id => `unlock ${id}`))
  const joined = bed.add()
  await bed.restart(joined)
  await bed.advance(150_000)
  expect(ids.some(id => bed.ownerOf(id) === joined)).toBe(true)
  expect(undone.toSorted()).toEqual(['refund', 'unlock'].flatMap(step => ids.map(id => `${step} ${id}`)))
})

test('a first step is undone although all nodes restart after the cancellation', async () => {
  const { undone, book } = ledger()
  const order = (run: Run) => book(run, 'charge').then(() => run.waitFor('never'))
  const { bed, api } = await cutOff(3, order, '40s', {}, 'available')
  await bed.advance(20_000)
  await bed.done(api.cancel('t'))
  await bed.advance(40_000)
  for (const node of bed.nodes) node.crash()
  bed.switch.heal()
  for (const node of bed.nodes) await bed.restart(node)
  await bed.advance(70_000)
  expect(undone).toEqual(['charge'])
})

test.each(['at-least-once', 'exactly-once'] as const)(
  'an %s step that ends after another node has taken over its run is undone',
  async guarantee => {
    const { undone, book } = ledger()
    const order: FixtureHandlers[string] = async (run, node) => {
      await book(run, 'charge')
      await book(run, 'pack', () => node.sleep(60_000).then(() => run.attempt === 1 || outOfStock()))
    }
    const { bed } = await cutOff(3, order, '0s', { guarantee })
    await bed.advance(20_000)
    await bed.heal()
    await bed.advance(100_000)
    expect(undone).toEqual(['charge', 'pack'])
  },
)

test.each([
  { end: 'is cancelled', expected: ['charge', 'pack'] },
  { end: 'fails', expected: ['charge', 'pack'] },
  { end: 'fails and is retried', expected: ['charge'] },
])('a recurring run that $end is known after 100 later runs', async ({ end, expected }) => {
  const { undone, book } = ledger()
  let firstRun: string | undefined
  let isRetried = false
  const order: FixtureHandlers[string] = async (run, node) => {
    firstRun ??= run.id
    if (run.id !== firstRun) return
    await book(run, 'charge')
    if (isRetried) return book(run, 'pack')
    const wait = () => (end === 'is cancelled' ? node.sleep(30_000).then(outOfStock) : outOfStock())
    await book(run, 'pack', () => (run.attempt === 1 ? node.sleep(2000) : wait()))
    await run.waitFor('never')
  }
  const task = { after: undefined, every: '1s', overlap: 'skip' }
  const { bed, api } = await cutOff(3, order, '0s', task)
  await bed.advance(15_000)
  if (end === 'is cancelled') await bed.done(api.cancel(firstRun as string))
  isRetried = end === 'fails and is retried'
  if (isRetried) await bed.done(api.retry(firstRun as string))
  await bed.advance(130_000)
  expect(undone).toEqual(['charge'])
  await bed.heal()
  await bed.advance(30_000)
  expect(undone).toEqual(expected)
})

test.each(['is cancelled', 'fails'])(
  'a recurring run that %s before it has stored a step is known after 100 later runs',
  async end => {
    const { undone, book } = ledger()
    let firstRun: string | undefined
    const order: FixtureHandlers[string] = async (run, node) => {
      firstRun ??= run.id
      if (run.id !== firstRun) return
      if (run.attempt > 1) await (end === 'fails' ? outOfStock() : node.sleep(30_000))
      await book(run, 'charge', () => node.sleep(2000))
      await run.waitFor('never')
    }
    const { bed, api } = await cutOff(3, order, '0s', { after: undefined, every: '1s', overlap: 'skip' })
    await bed.advance(15_000)
    if (end === 'is cancelled') await bed.done(api.cancel(firstRun as string))
    await bed.advance(130_000)
    await bed.heal()
    await bed.advance(30_000)
    expect(undone).toEqual(['charge'])
  },
)

async function drain(bed: StrictFixture, node: FixtureNode): Promise<void> {
  await bed.done(node.api.drain())
  await bed.until(() => node.engine.mesh?.departure.drain?.view.step === 'left', 90_000)
  node.crash()
}

test('a step is undone although its node was drained while the run was open', async () => {
  const { bed, api, undone, isolated } = await cutOffWhilePacking(EXACTLY_ONCE)
  await bed.advance(15_000)
  isolated.crash()
  bed.switch.heal()
  await bed.restart(isolated)
  await bed.advance(10_000)
  await drain(bed, isolated)
  expect(await bed.done(api.cancel('t'))).toBe(true)
  await bed.advance(100_000)
  expect(undone.toSorted()).toEqual(['charge', 'pack'])
})

/** Makes every owner reject the step reports. */
function withRejectingOwners() {
  const { askOwner } = Execution.prototype
  return vi.spyOn(Execution.prototype, 'askOwner').mockImplementation(function (this: Execution, request) {
    const rejection = new CarillonError('NOT_OWNER', 'The owner is unreachable.')
    return request.method === 'step-report' ? Promise.reject(rejection) : askOwner.call(this, request)
  })
}

test('a drain names the tasks whose reports no owner takes over', async () => {
  using _ = withRejectingOwners()
  using warn = vi.spyOn(Execution.prototype, 'warn')
  const { bed, isolated } = await cutOffWhilePacking(EXACTLY_ONCE)
  await bed.advance(15_000)
  isolated.crash()
  bed.switch.heal()
  await bed.restart(isolated)
  await bed.advance(10_000)
  await drain(bed, isolated)
  expect(warn.mock.calls).toEqual([[expect.stringMatching(/may not undo.*: t\.$/)]])
})

test.each([
  ['at-least-once', 'first'],
  ['at-least-once', 'second'],
  ['exactly-once', 'first'],
  ['exactly-once', 'second'],
] as const)('a former owner reports an %s %s step after a node has joined', async (guarantee, step) => {
  using calls = vi.spyOn(Execution.prototype, 'askOwner')
  const undone: string[] = []
  const order: FixtureHandlers[string] = async (run, node) => {
    if (step === 'second') await run.step('check', () => undefined)
    await run.step('charge', () => node.sleep(20_000), { undo: () => void undone.push(run.taskId) })
  }
  const bed = await StrictFixture.start({ order }, { replicas: 1 })
  const ids = idsOf('t', 16)
  await bed.done(bed.api.schedule(ids.map(id => ({ id, name: 'order', guarantee }))), 10_000)
  await bed.advance(500)
  await bed.done(Promise.all(ids.map(id => bed.api.cancel(id))))
  await bed.restart(bed.add())
  await bed.advance(100_000)
  expect(calls.mock.calls.map(([{ method }]) => method)).toContain('step-report')
  expect(undone.toSorted()).toEqual(ids.toSorted())
})

test('a report is discarded after an earlier release has opened the store', async () => {
  const { bed, isolated } = await cutOffWhilePacking(EXACTLY_ONCE)
  await bed.advance(15_000)
  expect(await storedReportCount(bed, isolated)).toBe(1)
  const { shared, identity } = isolated.engine.storage.store
  const value = encodeMeta({ ...identity.meta, reportsFrom: undefined })
  await bed.done(shared.write([{ type: 'put', key: META_KEY, value }], { sync: true }))
  isolated.crash()
  bed.switch.heal()
  await bed.restart(isolated)
  await bed.advance(10_000)
  expect(await storedReportCount(bed, isolated)).toBe(0)
})

test('a corrupt report is discarded with a warning', async () => {
  using warn = vi.spyOn(Execution.prototype, 'warn')
  const bed = await StrictFixture.start({})
  const [node] = bed.nodes
  const put = { type: 'put', key: lateReportKey(1, 1), value: Buffer.from('corrupt') } as const
  await bed.done(node.engine.storage.store.shared.write([put], { sync: true }))
  node.crash()
  await bed.restart(node)
  await bed.advance(10_000)
  expect(await storedReportCount(bed, node)).toBe(0)
  expect(warn).toHaveBeenCalledOnce()
})

test('a node that drains just after a partition reports its steps first', async () => {
  const { bed, api, undone, isolated } = await cutOffWhilePacking(EXACTLY_ONCE)
  await bed.advance(20_000)
  await bed.done(api.cancel('t'))
  await bed.advance(100_000)
  bed.switch.heal()
  await bed.until(() => isolated.engine.mesh?.ranges.contact.hasUnreachableMember === false)
  await drain(bed, isolated)
  await bed.advance(30_000)
  expect(undone).toEqual(['charge', 'pack'])
})

test('a step is undone although all nodes crash just after reconnecting', async () => {
  const { bed, api, undone, isolated } = await cutOffWhilePacking()
  await bed.advance(20_000)
  await bed.done(api.cancel('t'))
  await bed.advance(100_000)
  bed.switch.heal()
  await bed.until(() => isolated.engine.storage.store.inMemory('t') === undefined)
  await bed.advance(1000)
  expect(undone).toEqual(['charge'])
  for (const node of bed.nodes) node.crash()
  for (const node of bed.nodes) await bed.restart(node)
  await bed.advance(30_000)
  expect(undone).toEqual(['charge', 'pack'])
})

test.each([
  { end: 'is cancelled during the partition', expected: ['charge'] },
  { end: 'is cancelled after the partition', expected: ['charge'] },
  { end: 'completes', expected: [] },
])('the step of a second copy is undone if the surviving copy $end', async ({ end, expected }) => {
  const { undone, book } = ledger()
  const bed = new StrictFixture(2, { routed: true, replicas: 2 })
  onTestFinished(() => bed.stop())
  bed.handle('order', async run => {
    if (run.payload === 0) await book(run, 'charge')
    await run.waitFor('shipped')
  })
  await bed.found()
  const [first, second] = bed.nodes
  bed.isolate(first)
  await bed.advance(20_000)
  for (const { api, number } of [first, second]) {
    await bed.done(api.schedule({ id: 't', name: 'order', payload: number }))
    await bed.advance(5000)
  }
  if (end === 'is cancelled during the partition') await bed.done(second.api.cancel('t'))
  if (end === 'completes') await bed.done(second.api.send('t', 'shipped', 1))
  await bed.advance(1000)
  await bed.heal()
  if (end === 'is cancelled after the partition') await bed.done(second.api.cancel('t'))
  await bed.advance(70_000)
  expect(undone).toEqual(expected)
})

function outOfStock(): never {
  throw new NonRetryableError('out of stock')
}
