import fc from 'fast-check'
import { afterEach, expect, test, vi } from 'vitest'
import { CallSender } from '../../../src/api/calls/call-sender.ts'
import { formatScanCursor, parseScanCursor } from '../../../src/engine/requests/bulk/scan-cursor.ts'
import { Subscribers } from '../../../src/engine/requests/request-router.ts'
import { SearchBudget } from '../../../src/engine/requests/search/budget.ts'
import { CarillonError } from '../../../src/errors.ts'
import { groupFailures } from '../../../src/http/failures.ts'
import type { Bulk, Run } from '../../../src/index.ts'
import { QUEUE_STATES } from '../../../src/model/task/controls/queues.ts'
import { allFailures } from '../../../src/model/task/failures/failure-groups.ts'
import type { TestMesh } from '../../../testing/index.ts'
import { listed } from '../../node/fixture.ts'
import { meshOf } from '../meshes.ts'

afterEach(() => vi.restoreAllMocks())

function fail({ payload }: Run): never {
  throw Object.assign(new Error(`no ${payload}`), { stack: '' })
}

const many = (length: number, prefix: string, options: object = {}) =>
  Array.from({ length }, (_, i) => ({
    id: `${prefix}${i}`,
    name: 'fail',
    payload: prefix,
    retry: false as const,
    ...options,
  }))

async function meshWith(nodes: number, ...tasks: ReturnType<typeof many>[]): Promise<TestMesh> {
  const mesh = await meshOf({ nodes, handlers: { fail } })
  await mesh.node.schedule(tasks.flat())
  await mesh.advance('2s')
  return mesh
}

async function apply({ node }: TestMesh, ...args: Parameters<Bulk['start']>) {
  return node.bulk.wait((await node.bulk.start(...args)).id)
}

/** The kit's `bulk` has only the public methods, and `valueOf()` returns the node behind the kit's proxy. */
async function groupsOf(mesh: TestMesh) {
  const node = mesh.node.valueOf() as never
  return (await mesh.until(allFailures(after => groupFailures(node, { after }, {}, 1)))).failures
}

/** Returns the distinct numbers of attempts that the tasks with this ID prefix have had. */
function attemptCounts(mesh: TestMesh, prefix: string): number[] {
  const byTask = Map.groupBy(
    mesh.runs.filter(({ task }) => task.startsWith(prefix)),
    ({ task }) => task,
  )
  return [...new Set([...byTask.values()].map(runs => runs.length))]
}

/** Applies the next `count` changes, but replaces their responses. */
function loseResponses(count: number, response: () => Promise<never>): { applied: number } {
  const lost = { applied: 0 }
  const { change } = CallSender.prototype
  let left = count
  vi.spyOn(CallSender.prototype, 'change').mockImplementation(async function (this: CallSender, ...args) {
    const isLost = left-- > 0
    const answer = await change.apply(this, args)
    if (!isLost) return answer
    lost.applied++
    return response()
  })
  return lost
}

test.each([1, 3])(
  'a crash before the checkpoint retries each task of a group once (%d nodes)',
  async nodes => {
    const mesh = await meshWith(
      nodes,
      many(30, 'a'),
      many(3, 'aa', { payload: 'a', guarantee: 'exactly-once' }),
      many(10, 'b'),
    )
    const groups = await groupsOf(mesh)
    expect(groups.map(({ count }) => count)).toEqual([33, 10])
    const filter = { failure: groups[0]?.id }
    expect(await mesh.node.bulk.count('retry', filter)).toBe(33)
    const lost = loseResponses(10, () => new Promise(() => undefined))
    const { id } = await mesh.node.bulk.start('retry', filter, { rate: '10/s' })
    await mesh.until(() => lost.applied === 10)
    await mesh.node.schedule(many(5, 'late', { payload: 'a' }))
    await mesh.advance('2s')
    const victim = Number(/^node-(\d)/.exec((await mesh.node.task(id))?.open[0]?.worker ?? '')?.[1])
    mesh.crash(victim, { powerCut: true })
    if (nodes === 1) {
      // The request log no longer recognizes the changes after this time.
      await mesh.advance('20m')
      await mesh.restart(victim)
    }
    await mesh.until(() => mesh.runs.length >= 81, { within: '2m' })
    expect(await mesh.nodes[(victim + 1) % nodes]?.bulk.wait(id)).toMatchObject({
      state: 'completed',
      total: 33,
      changed: 33,
    })
    await mesh.advance('2s')
    expect(['a', 'b', 'late'].map(prefix => attemptCounts(mesh, prefix))).toEqual([[2], [1], [1]])
  },
)

test('a partition that isolates the loop retries no task twice', async () => {
  const mesh = await meshWith(3, many(30, 'a'))
  const { id } = await mesh.node.bulk.start('retry', {}, { rate: '5/s' })
  await mesh.until(() => mesh.runs.length >= 35)
  await mesh.advance(500)
  const isolated = Number(/^node-(\d)/.exec((await mesh.node.task(id))?.open[0]?.worker ?? '')?.[1])
  mesh.partition(
    [isolated],
    [0, 1, 2].filter(node => node !== isolated),
  )
  await mesh.advance('20s')
  mesh.heal()
  await mesh.advance('20s')
  expect(await mesh.node.bulk.wait(id)).toMatchObject({ state: 'completed', total: 30 })
  expect(new Set(mesh.runs.map(({ task, attempt }) => `${task} ${attempt}`)).size).toBe(60)
  expect(Math.max(...mesh.runs.map(({ attempt }) => attempt))).toBe(2)
})

test('a repeated batch does not retry a recurring task again, or undo a later resume', async () => {
  const mesh = await meshWith(1, many(1, 'a', { every: '1d' }))
  await mesh.advance('1d')
  const before = mesh.runs.length
  const unknownOutcome = () => Promise.reject(new CarillonError('NOT_DURABLE', 'lost'))
  loseResponses(1, unknownOutcome)
  expect(await apply(mesh, 'retry', {})).toMatchObject({ changed: 1 })
  expect(mesh.runs.length - before).toBe(1)
  vi.restoreAllMocks()
  loseResponses(1, () => mesh.node.resume('a0').then(unknownOutcome))
  expect(await apply(mesh, 'pause', {})).not.toHaveProperty('error')
  expect((await mesh.node.task('a0'))?.state).toBe('scheduled')
})

test('a repeated batch replaces a payload once', async () => {
  const mesh = await meshWith(1, many(3, 'a'))
  const node = mesh.node.valueOf() as { recordChanges(): Promise<void>; bulk: { caller: string } }
  node.bulk.caller = 'ann'
  const audit = vi.spyOn(node, 'recordChanges').mockReturnValue(new Promise(() => undefined))
  const { id } = await mesh.node.bulk.start('retry', {}, { payload: 'new' })
  await mesh.advance('2s')
  expect(audit).toHaveBeenCalled()
  mesh.crash(0)
  await mesh.advance('20m')
  expect(await (await mesh.restart(0)).bulk.wait(id)).toMatchObject({ changed: 3, rejected: 0 })
  expect(attemptCounts(mesh, 'a')).toEqual([2])
})

test('an operation keeps its rate across a deploy, skips changed tasks, and can be stopped', async () => {
  const mesh = await meshWith(1, many(9, 'a'))
  const { id } = await mesh.node.bulk.start('retry', { state: 'dead' }, { rate: '12/m' })
  await mesh.advance('2s')
  await mesh.node.retry('a1')
  await mesh.node.close()
  const { bulk } = await mesh.restart(0)
  await mesh.advance('11s')
  expect(await bulk.stop(id)).toMatchObject({ state: 'stopping', total: 9, changed: 2, skipped: 1 })
  await mesh.advance('1m')
  expect(await bulk.list()).toMatchObject([{ id, state: 'stopped', changed: 2 }])
  expect(mesh.runs).toHaveLength(12)
})

test.each([1, 3])('scans continue across pages, with the longest IDs (%d nodes)', async nodes => {
  const mesh = await meshWith(nodes, many(520, 'x'.repeat(197), { after: '1h', payload: 1 }), many(120, 'a'))
  vi.spyOn(SearchBudget.prototype, 'isSpent', 'get').mockReturnValue(true)
  expect(await mesh.node.bulk.count('cancel', {})).toBe(520)
  expect(await groupsOf(mesh)).toMatchObject([{ count: 120 }])
  vi.restoreAllMocks()
  expect(await apply(mesh, 'cancel', {})).toMatchObject({ state: 'completed', total: 520, changed: 520 })
  expect(await listed(mesh.node.tasks())).toHaveLength(120)
})

test('more failure groups than fit into a page are all counted', async () => {
  const word = (n: number) => String(n).replace(/\d/g, digit => 'abcdefghij'.charAt(Number(digit)))
  const mesh = await meshWith(
    1,
    many(620, 'a').map((task, i) => ({ ...task, payload: word(i) })),
  )
  expect(await groupsOf(mesh)).toHaveLength(620)
})

test.each([1, 3])('lists, searches and counts agree on each queue state (%d nodes)', async nodes => {
  const work = (run: Run): unknown =>
    run.payload === 'sleeping'
      ? run.sleep('1d')
      : run.payload === 'running'
        ? mesh.sleep('1d', { signal: run.signal })
        : fail(run)
  const mesh = await meshOf({ nodes, handlers: { work } })
  const options: Record<string, object> = {
    scheduled: { after: '1d' },
    paused: { after: '1d' },
    queued: { name: 'unhandled' },
    retrying: { retry: { base: '1h', jitter: false } },
    dead: { retry: false },
  }
  await mesh.node.schedule(QUEUE_STATES.map(id => ({ id, name: 'work', payload: id, ...options[id] })))
  await mesh.node.pause('paused')
  await mesh.advance('2s')
  for (const queueState of QUEUE_STATES) {
    for (const filter of [{ queueState }, { queueState, text: queueState.charAt(1) }]) {
      expect(await listed(mesh.node.tasks(filter))).toMatchObject([{ id: queueState, payload: queueState }])
      expect(await mesh.node.bulk.count('cancel', filter)).toBe(1)
    }
  }
  const failure = (await groupsOf(mesh))[0]?.id
  expect(await listed(mesh.node.tasks({ failure }))).toMatchObject([{ id: 'dead' }])
  expect(await listed(mesh.node.tasks({ failure: 'other' }))).toEqual([])
  expect(await apply(mesh, 'cancel', { failure })).toMatchObject({ changed: 1 })
  expect(await apply(mesh, 'cancel', {})).toMatchObject({ changed: 6 })
})

test.each([1, 3])(
  'operations ignore a freeze, and the application does not see their runs (%d nodes)',
  async nodes => {
    const mesh = await meshWith(
      nodes,
      many(4, 'a', { after: '1h', tenant: 'acme' }),
      many(2, 'b', { after: '1h' }),
    )
    const seen = vi.fn()
    for (const node of mesh.nodes) node.on('run', seen).on('no-worker', seen).use(seen)
    await mesh.node.freeze({ for: '1h' })
    const { id } = await mesh.node.bulk.start('pause', { tenant: 'acme' }, { rate: '1/s' })
    await mesh.advance('1s')
    await mesh.node.freeze({ for: '1h' })
    expect(await mesh.node.bulk.get(id)).toMatchObject({ state: 'running' })
    expect(await listed(mesh.node.tasks({ state: 'running' }))).toEqual([])
    await mesh.node.schedule(many(1, 'due'))
    expect(await mesh.node.bulk.wait(id)).toMatchObject({ changed: 4 })
    expect(await apply(mesh, 'resume', {})).toMatchObject({ changed: 4 })
    expect(seen).not.toHaveBeenCalled()
    expect(await listed(mesh.node.runs({}))).toEqual([])
    expect(await listed(mesh.node.tasks({ state: 'completed' }))).toEqual([])
    expect((await mesh.node.status()).handlers).toEqual(['fail'])
    expect((await mesh.node.queues()).map(({ name }) => name)).toEqual(['fail'])
  },
)

test('a task that is created right after the start is ignored, and a request ID starts one operation', async () => {
  const { node } = await meshWith(1, many(2, 'a', { after: '1h' }))
  const { id } = await node.bulk.start('cancel', {}, { requestId: 'r' })
  await node.schedule(many(1, 'b', { after: '1h' }))
  await node.bulk.wait(id)
  expect(await node.bulk.start('cancel', {}, { requestId: 'r' })).toMatchObject({ id, changed: 2 })
  expect(await listed(node.tasks())).toMatchObject([{ id: 'b0' }])
})

test('operations and rejections are limited in number', async () => {
  const mesh = await meshWith(1, many(12, 'a', { guarantee: 'at-most-once' }))
  const { bulk } = mesh.node
  const { rejected, rejections } = await apply(mesh, 'retry', {})
  expect([rejected, rejections.length]).toEqual([12, 10])
  for (let i = 0; i < 51; i++) await apply(mesh, 'resume', {})
  expect(await bulk.list()).toHaveLength(50)
  let id = ''
  for (let i = 0; i < 20; i++) id = (await bulk.start('retry', {}, { rate: '1/h' })).id
  await expect(bulk.start('retry', {})).rejects.toMatchObject({ code: 'TOO_MANY' })
  await bulk.stop(id)
  expect(await bulk.wait(id)).toMatchObject({ state: 'stopped' })
  expect(await apply(mesh, 'resume', {})).toMatchObject({ state: 'completed' })
})

test('invalid arguments start nothing', async () => {
  const { node } = await meshOf()
  const huge = Object.fromEntries(Array.from({ length: 10 }, (_, i) => [`payload.${i}`, 'x'.repeat(500)]))
  for (const args of [
    ['delete', {}],
    ['cancel'],
    ['cancel', { handler: 'a' }],
    ['cancel', { tenant: undefined }],
    ['cancel', Promise.resolve({ tenant: 'a' })],
    ['cancel', { where: { 'payload.a': undefined } }],
    ['cancel', { where: huge }],
    ['cancel', {}, { rate: 'fast' }],
    ['cancel', {}, { payload: 1 }],
    ['retry', {}, { payload: 1, merge: {} }],
  ])
    await expect(node.bulk.start(...(args as Parameters<Bulk['start']>))).rejects.toMatchObject({
      code: 'INVALID',
    })
  await expect(node.schedule({ name: 'carillon/bulk' })).rejects.toMatchObject({ code: 'INVALID' })
  await expect(node.bulk.wait({ id: 'a' })).rejects.toMatchObject({ code: 'INVALID' })
  await expect(node.bulk.stop('unknown')).rejects.toMatchObject({ code: 'NOT_FOUND' })
  expect(await node.bulk.list()).toEqual([])
})

test('any text is either a scan cursor that round-trips, or INVALID', () => {
  const parts = fc.array(fc.oneof(fc.base64String(), fc.string()))
  fc.assert(
    fc.property(fc.constantFrom('scan', ''), parts, (prefix, rest) => {
      try {
        const position = parseScanCursor([prefix, ...rest].join())
        expect(parseScanCursor(formatScanCursor(position))).toEqual(position)
      } catch (error) {
        expect(error).toMatchObject({ code: 'INVALID' })
      }
    }),
  )
})

test('cancelling the queued tasks deletes no schedule', async () => {
  const mesh = await meshWith(1, many(2, 'a', { name: 'idle' }), many(1, 'b', { name: 'idle', every: '1s' }))
  expect(await listed(mesh.node.tasks({ queueState: 'queued' }))).toHaveLength(3)
  expect(await apply(mesh, 'cancel', { queueState: 'queued' })).toMatchObject({ total: 2, changed: 2 })
  expect(await listed(mesh.node.tasks())).toMatchObject([{ id: 'b0' }])
})

test('a pause includes queued inOrder tasks', async () => {
  const fifo = { id: undefined, name: 'idle', tenant: 'acme', inOrder: true }
  const mesh = await meshWith(1, many(3, 'a', fifo), many(1, 'b', { ...fifo, after: '1h' }))
  expect(await apply(mesh, 'pause', {})).toMatchObject({ changed: 4, rejected: 0 })
})

test('a stop after an interrupted batch leaves no change unaudited', async () => {
  const mesh = await meshWith(1, many(3, 'a', { after: '1h' }))
  Object.assign((mesh.node.valueOf() as { bulk: Bulk }).bulk, { caller: 'ann' })
  const response = Promise.withResolvers<never>()
  const lost = loseResponses(1, () => response.promise)
  const { id } = await mesh.node.bulk.start('cancel', {})
  await mesh.until(() => lost.applied === 1)
  await mesh.node.bulk.stop(id)
  response.reject(new CarillonError('NOT_DURABLE', 'lost'))
  expect(await mesh.node.bulk.wait(id)).toMatchObject({
    state: 'stopped',
    changed: 2,
    error: expect.stringContaining('up to 1'),
  })
  const { entries } = await mesh.node.audit({ by: 'ann', call: 'cancel' })
  expect(entries.map(each => each.id).sort()).toEqual(['a0', 'a1', 'a2'])
  expect(entries.filter(each => !each.unconfirmed)).toHaveLength(2)
})

test.each(['before', 'during', 'after'])(
  'a temporary failure %s a batch counts no skipped task as changed',
  async when => {
    const mesh = await meshWith(1, many(110, 'a', { after: '1h' }))
    Object.assign((mesh.node.valueOf() as { bulk: Bulk }).bulk, { caller: 'ann' })
    const { id } = await mesh.node.bulk.start('cancel', {}, { rate: '50/s' })
    await mesh.advance(500)
    // This task is in the second batch, which has been selected.
    await mesh.node.schedule({ id: 'a60', name: 'fail', after: '2h' })
    const failure = vi.fn(() => Promise.reject(new CarillonError('NOT_DURABLE', 'lost')))
    const { query } = CallSender.prototype
    if (when === 'during') loseResponses(1, failure)
    else
      vi.spyOn(CallSender.prototype, 'query').mockImplementation(function (this: CallSender, ...args) {
        const isHit = (args[1] as { output?: string }).output === (when === 'before' ? 'clock' : 'targets')
        return isHit && failure.mock.calls.length < 3 ? failure() : query.apply(this, args)
      })
    const operation = await mesh.node.bulk.wait(id)
    expect(operation).toMatchObject({ state: 'completed', changed: 109, skipped: 1 })
    expect(operation.unconfirmed).toBe(when === 'during' ? 1 : undefined)
    expect(failure).toHaveBeenCalled()
    const { entries } = await mesh.node.audit({ by: 'ann', call: 'cancel', limit: 200 })
    expect(entries).toHaveLength(109)
    expect(entries.filter(each => each.unconfirmed)).toHaveLength(when === 'during' ? 1 : 0)
  },
)

test('a batch that keeps failing is repeated with backoff', async () => {
  const mesh = await meshWith(1, many(1, 'a'))
  const lost = loseResponses(100, () => Promise.reject(new CarillonError('NOT_DURABLE', 'lost')))
  const { id } = await mesh.node.bulk.start('retry', {})
  await mesh.advance('10s')
  expect(lost.applied).toBeLessThan(15)
  expect(await mesh.node.bulk.get(id)).toMatchObject({ state: 'running', error: 'lost' })
})

test('a shutdown that aborts a batch loses no count', async () => {
  const mesh = await meshWith(1, many(3, 'a', { after: '1h' }))
  const lost = loseResponses(1, () => new Promise(() => undefined))
  const { id } = await mesh.node.bulk.start('cancel', {})
  await mesh.until(() => lost.applied === 1)
  await mesh.node.close({ graceMs: 0 })
  expect(await (await mesh.restart(0)).bulk.wait(id)).toMatchObject({ changed: 3, skipped: 0 })
})

test('a task that another call cancels during an interruption is reported as unconfirmed', async () => {
  const mesh = await meshWith(1, many(3, 'a', { after: '1h' }))
  const response = Promise.withResolvers<never>()
  const { change } = CallSender.prototype
  let unsent = 0
  vi.spyOn(CallSender.prototype, 'change').mockImplementation(function (this: CallSender, ...args) {
    if (!('ifUnchanged' in args[1]) || unsent === 3) return change.apply(this, args)
    unsent++
    return response.promise
  })
  const { id } = await mesh.node.bulk.start('cancel', {})
  await mesh.until(() => unsent === 3)
  await mesh.node.cancel('a1')
  response.reject(new CarillonError('NOT_DURABLE', 'lost'))
  expect(await mesh.node.bulk.wait(id)).toMatchObject({ state: 'completed', changed: 3, unconfirmed: 1 })
})

test('a graceful shutdown counts no skipped task as changed', async () => {
  const mesh = await meshWith(1, many(4, 'a'))
  const { id } = await mesh.node.bulk.start('retry', {}, { rate: '1/s' })
  await mesh.advance(500)
  await mesh.node.cancel('a2')
  await mesh.node.close()
  expect(mesh.runs.length).toBeLessThan(7)
  expect(await (await mesh.restart(0)).bulk.wait(id)).toMatchObject({ changed: 3, skipped: 1 })
})

test('a flood of events at startup does not displace the request for the bulk handler', () => {
  const subscribers = new Subscribers()
  const request = { type: 'no-worker', name: 'carillon/bulk', waiting: 1 } as const
  for (let i = 0; i < 1100; i++) subscribers.read({ ...request, name: `h${i}` })
  subscribers.read(request)
  const event = vi.fn()
  subscribers.add({ options: {}, connection: {}, event } as never)
  expect(event).toHaveBeenLastCalledWith(request)
})

test('task calls cannot change an operation', async () => {
  const { node } = await meshWith(1, many(3, 'a'))
  const { id } = await node.bulk.start('retry', {}, { rate: '1/s' })
  for (const call of ['cancel', 'pause', 'trigger'] as const)
    await expect(node[call](id)).rejects.toMatchObject({ code: 'CONFLICT' })
  await expect(node.schedule({ id, name: 'fail' })).rejects.toMatchObject({ code: 'CONFLICT' })
  expect(await node.bulk.wait(id)).toMatchObject({ state: 'completed', changed: 3 })
})

test.each(['retry', 'trigger'] as const)(
  'a cancellation skips a task that fails again after a %s',
  async call => {
    const mesh = await meshWith(1, many(2, 'a'))
    const failure = (await groupsOf(mesh))[0]?.id
    const { id } = await mesh.node.bulk.start('cancel', { failure }, { rate: '12/m' })
    await mesh.advance('2s')
    await mesh.node[call]('a1')
    expect(await mesh.node.bulk.wait(id)).toMatchObject({ changed: 1, skipped: 1 })
  },
)

test('without a cursor, dead letters do not displace the failures in the history', async () => {
  const mesh = await meshWith(1, many(3, 'a'), many(1, 'b', { every: '1d' }))
  await mesh.node.trigger('b0')
  await mesh.advance('2s')
  const found = await mesh.until(groupFailures(mesh.node.valueOf() as never, {}, {}, 1))
  expect(found).toMatchObject({ failures: [{ count: 3 }, { count: 1 }], isWhole: true })
})
