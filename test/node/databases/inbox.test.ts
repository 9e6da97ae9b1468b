import fc from 'fast-check'
import { expect, test, vi } from 'vitest'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import { InboxWriter } from '../../../src/engine/instance/inbox-writer.ts'
import { CarillonError } from '../../../src/errors.ts'
import { ByteWriter } from '../../../src/lib/bytes.ts'
import { addChecksum } from '../../../src/lib/checksum.ts'
import { generatedAt, IdGenerator } from '../../../src/lib/id-generator.ts'
import { type DefinitionInput, writeDefinition } from '../../../src/model/task/definition.ts'
import { MESSAGE } from '../../../src/model/wire/frame.ts'
import { decodeInboxRow } from '../../../src/model/wire/inbox-row.ts'
import type { InboxTable } from '../../../src/ports/inbox.ts'
import { listed, NodeFixture, SHORT_SEGMENTS } from '../fixture.ts'

const HOUR_MS = 3_600_000
const unreachable = (): Promise<never> =>
  Promise.reject(new CarillonError('STORE_UNREACHABLE', 'No response.'))
const FULL = new CarillonError('STORE_FULL', 'The database is full.')

function setUp(bed = new NodeFixture()) {
  const rows = new Map<string, Uint8Array>()
  const lines: string[] = []
  const table: InboxTable = {
    insert: async ({ id, bytes }) => void rows.set(id, bytes),
    page: async (after, max) =>
      [...rows.keys()]
        .filter(id => id > after)
        .sort()
        .slice(0, max)
        .map(id => ({ id, bytes: rows.get(id)! })),
    delete: async ids => {
      for (const id of ids) rows.delete(id)
    },
  }
  bed.inbox = { table, log: line => lines.push(line) }
  bed.handle('mail')
  const host = {
    session: (): unknown => undefined,
    isAlone: () => false,
    isCompatible: () => true,
    checkSpace: async () => undefined,
    random: new SeededRandom('writer'),
  }
  const writer = new InboxWriter(bed.clock, bed.inbox, host)
  const caller = new Uint8Array(8)
  const ids = new IdGenerator(caller, () => bed.clock.now())
  /** Resolves to the ID of the request's last task, or to undefined if the inbox does not take the request. */
  const leave = async (
    tasks: Partial<DefinitionInput> | Partial<DefinitionInput>[] = {},
    wasSent = false,
  ) => {
    const list = [tasks].flat().map(fields => ({ id: ids.next(), ...fields }))
    const at = bed.clock.now()
    const plain = { name: 'mail', isGenerated: true, ifAbsent: false, keyTtlMs: 0, policyText: '' }
    const out = new ByteWriter()
    out.bytes(Uint8Array.of(MESSAGE.schedule, 1, 0, list.length))
    for (const fields of list) {
      const start = out.position
      out.u32le(0)
      writeDefinition(
        out,
        { ...plain, madeAt: at, schedule: { kind: 'at', at }, payload: '1', ...fields },
        caller,
        0,
      )
      out.patchU32(start, out.position - start - 4)
    }
    return writer.store(out.take(), wasSent)?.then(() => list.at(-1)?.id)
  }
  return { bed, rows, lines, table, leave, host, writer }
}

test('a node runs an inbox of many pages and large rows hours later, despite a queue limit', async () => {
  const { bed, rows, leave, table } = setUp()
  for (let i = 0; i < 100; i++) await leave()
  await Promise.all(Array.from({ length: 9 }, () => leave({ payload: `"${'x'.repeat(30_000)}"` })))
  expect(rows.size).toBe(103)
  await bed.clock.advanceBy(5 * HOUR_MS)
  const { page } = table
  table.page = unreachable
  await bed.start()
  let runs = 0
  bed.node.handle('mail', () => bed.sleep(1).then(() => runs++), { limit: { concurrency: 1, waiting: 2 } })
  table.page = page
  await bed.clock.advanceBy(20_000)
  expect([runs, rows.size]).toEqual([109, 0])
  expect(await bed.done(listed(bed.node.tasks()))).toEqual([])
})

test.each([{}, SHORT_SEGMENTS])(
  'a task runs once if the node dies before it deletes the row (%#)',
  async options => {
    const { bed, rows, leave, table } = setUp(new NodeFixture(options))
    const id = (await leave()) as string
    const remove = table.delete
    table.delete = unreachable
    await bed.start()
    await bed.clock.advanceBy(5000)
    bed.crash()
    table.delete = remove
    await bed.clock.advanceBy(6 * 24 * HOUR_MS)
    await bed.start()
    await bed.clock.advanceBy(5000)
    expect([bed.entered.length, rows.size]).toEqual([1, 0])
    await bed.away(48 * HOUR_MS)
    await bed.clock.advanceBy(5000)
    expect(await bed.done(bed.node.task(id))).toBeNull()
  },
)

test('a task runs once if its row outlasts a downtime of over a week', async () => {
  const { bed, rows, leave, table } = setUp()
  const id = (await leave()) as string
  const { delete: remove, page } = table
  table.delete = unreachable
  await bed.start()
  await bed.clock.advanceBy(5000)
  bed.crash()
  table.delete = remove
  table.page = (after, max) => bed.sleep(100).then(() => page(after, max))
  await bed.clock.advanceBy(8 * 24 * HOUR_MS)
  await bed.start()
  await bed.clock.advanceBy(5000)
  expect([bed.entered.length, rows.size]).toEqual([1, 0])
  expect(await bed.done(bed.node.task(id))).toBeNull()
})

test('a task runs once if it has ended before its insert is repeated', async () => {
  const { bed, rows, leave, table } = setUp()
  await bed.start()
  const { insert } = table
  table.insert = row => insert(row).then(() => (bed.entered.length === 0 ? unreachable() : undefined))
  await bed.done(leave(), 4000)
  expect(rows.size).toBe(1)
  await bed.clock.advanceBy(5000)
  expect([bed.entered.length, rows.size]).toEqual([1, 0])
})

test('a call about a task reads the inbox first, and fails if it cannot', async () => {
  const { bed, rows, leave, table } = setUp()
  await bed.start()
  const later = async () =>
    (await leave({ schedule: { kind: 'at', at: bed.clock.now() + HOUR_MS } })) as string
  expect(await bed.done(bed.node.task(await later()))).toMatchObject({ name: 'mail' })
  expect(await bed.done(bed.node.cancel(await later()))).toBe(true)
  expect(rows.size).toBe(0)
  table.page = unreachable
  await expect(bed.done(bed.node.cancel(await later()))).rejects.toMatchObject({ code: 'STORE_UNREACHABLE' })
})

test('unreadable rows are kept and reported once, and block no other row', async () => {
  const { bed, rows, lines, leave } = setUp()
  for (let i = 0; i < 40; i++) rows.set(`00${i}`, Uint8Array.of(i, 2, 3, 4, 5, 6))
  await leave()
  await bed.start()
  await bed.clock.advanceBy(5000)
  expect([bed.entered.length, rows.size]).toEqual([1, 40])
  expect(lines).toEqual([expect.stringContaining('Cannot read 40 of the rows')])
})

test('the inbox takes no task that a scheduler could reject, or that must not run twice', async () => {
  const { rows, leave } = setUp()
  await leave({ isGenerated: false })
  await leave({ policyText: '{"inOrder":true}' })
  await leave({ policyText: '{"guarantee":"at-most-once"}' }, true)
  expect(rows.size).toBe(0)
})

test.each(['at-most-once', 'exactly-once'])(
  'a list with one %s task enters the inbox only if no scheduler has received it',
  async guarantee => {
    const { rows, leave } = setUp()
    const list = [{}, { policyText: JSON.stringify({ guarantee }) }, {}]
    expect(await leave(list, true)).toBeUndefined()
    expect(rows.size).toBe(0)
    await leave(list, false)
    await leave([{}, {}], true)
    expect([...rows.values()].map(row => decodeInboxRow(row)?.length)).toEqual([3, 2])
  },
)

test('the inbox takes no part of a list that has a task with an ID, and nothing that the nodes could not read', async () => {
  const { rows, leave, host } = setUp()
  expect(await leave([{}, { isGenerated: false }])).toBeUndefined()
  host.isCompatible = () => false
  expect(await leave()).toBeUndefined()
  expect(rows.size).toBe(0)
})

test.each([
  ['STORE_FULL', false],
  ['STORE_UNREACHABLE', true],
] as const)(
  'an insert that fails with %s rejects every call in its row, but no later call',
  async (code, isRetried) => {
    const { bed, rows, leave, table } = setUp()
    const insert = vi.spyOn(table, 'insert').mockRejectedValue(new CarillonError(code, 'It failed.'))
    const results = await bed.done(Promise.allSettled([leave(), leave()]), 5000)
    expect(results).toMatchObject([{ reason: { code } }, { reason: { code } }])
    expect(insert.mock.calls.length > 1).toBe(isRetried)
    insert.mockRestore()
    const id = await leave()
    expect([...rows.keys()]).toEqual([id])
  },
)

test('a list is rejected if only its first row was stored', async () => {
  const { rows, leave, table } = setUp()
  const { insert } = table
  table.insert = row => (rows.size === 0 ? insert(row) : Promise.reject(FULL))
  const large = { payload: `"${'x'.repeat(60_000)}"` }
  await expect(leave([large, large])).rejects.toBe(FULL)
})

test('a writer that reconnects asks once about an ID that no task has', async () => {
  const { leave, host, writer } = setUp()
  const ids = [await leave(), await leave()]
  const sendInternalCall = vi.fn()
  host.session = () => ({ sendInternalCall })
  writer.update()
  writer.update()
  expect(sendInternalCall).toHaveBeenCalledOnce()
  const [{ method, id }] = sendInternalCall.mock.calls[0]
  expect([method, generatedAt(id) !== undefined, ids.includes(id)]).toEqual(['task', true, false])
})

test.each(['one task', 'the request'])(
  'a row stays while the engine rejects %s, and each task then runs once',
  async rejected => {
    const { bed, rows, lines, leave } = setUp()
    await bed.start()
    const { router } = bed.engine.requests
    const schedule = router.internalSchedule.bind(router)
    router.internalSchedule = (tasks, mark) =>
      rejected === 'one task'
        ? schedule(tasks.slice(0, 1), mark).then(() => [undefined, FULL])
        : Promise.reject(FULL)
    await leave([{}, {}])
    await bed.clock.advanceBy(20_000)
    expect(rows.size).toBe(1)
    expect(lines).toEqual([expect.stringContaining(FULL.message)])
    router.internalSchedule = schedule
    await bed.clock.advanceBy(1100)
    expect([bed.entered.length, new Set(bed.entered.map(({ task }) => task)).size, rows.size]).toEqual([
      2, 2, 0,
    ])
  },
)

test('while the engine rejects the inbox, only calls about its tasks fail', async () => {
  const { bed, rows, leave } = setUp()
  await bed.start()
  bed.engine.requests.router.internalSchedule = () => Promise.reject(FULL)
  const [waiting, missing] = [(await leave()) as string, (await leave()) as string]
  rows.delete(missing)
  expect(await bed.done(bed.node.task(missing))).toBeNull()
  await expect(bed.done(bed.node.task(waiting))).rejects.toMatchObject({ code: 'STORE_FULL' })
})

test('a cancellation first deletes the row of its task, so that the task does not return', async () => {
  const { bed, rows, leave, table } = setUp()
  const id = (await leave({ schedule: { kind: 'at', at: bed.clock.now() + 10_000 } })) as string
  vi.spyOn(table, 'delete').mockImplementationOnce(unreachable)
  await bed.start()
  await bed.clock.advanceBy(20)
  expect(rows.size).toBe(1)
  expect(await bed.done(bed.node.cancel(id))).toBe(true)
  await bed.clock.advanceBy(20_000)
  expect([bed.entered.length, rows.size]).toEqual([0, 0])
})

test('a task from the inbox can be cancelled while the inbox is unreachable, and the reader logs nothing', async () => {
  const { bed, lines, leave, table } = setUp()
  const id = (await leave({ schedule: { kind: 'at', at: bed.clock.now() + 10_000 } })) as string
  await bed.start()
  await bed.clock.advanceBy(100)
  table.page = unreachable
  expect(await bed.done(bed.node.cancel(id))).toBe(true)
  await bed.clock.advanceBy(20_000)
  expect([bed.entered, lines]).toEqual([[], []])
})

test('a node that stops during a read of the inbox leaves the rows', async () => {
  const { bed, rows, leave, table } = setUp()
  await leave()
  const [page, read] = [await table.page('', 1), Promise.withResolvers()]
  table.page = () => read.promise
  await bed.start()
  await bed.stop()
  read.resolve(page)
  await bed.clock.advanceBy(5000)
  expect([bed.entered.length, rows.size]).toEqual([0, 1])
})

test('rows that are out of order violate an invariant, and are not deleted', async () => {
  const { bed, rows, leave, table } = setUp()
  await bed.start()
  await leave()
  await leave()
  const { page } = table
  table.page = async (after, max) => (await page(after, max)).reverse()
  bed.node.closed.catch(() => undefined)
  await expect(bed.done(bed.engine.stopped, 2000)).rejects.toThrow('invariant violated')
  expect(rows.size).toBe(2)
})

test('decoding a damaged row never throws, even with a valid checksum', async () => {
  const { rows, leave } = setUp()
  const body = rows.get((await leave({ policyText: '{"priority":1}' })) as string)!.subarray(5)
  const damage = fc.array(fc.tuple(fc.nat(body.length - 1), fc.nat(255)), { maxLength: 3 })
  const property = fc.property(damage, changes => {
    const bytes = new Uint8Array(body)
    for (const [at, value] of changes) bytes[at] = value
    decodeInboxRow(Uint8Array.of(1, ...addChecksum(bytes)))
  })
  fc.assert(property, { numRuns: 3000 })
})

test('counts are partial while the inbox has tasks, and exact afterwards', async () => {
  const { bed, leave, table } = setUp()
  await bed.start()
  const later = { schedule: { kind: 'at', at: bed.clock.now() + HOUR_MS } } as const
  await leave(later)
  expect(await bed.done(bed.node.queues())).toMatchObject([{ name: 'mail', scheduled: 1, partial: false }])
  const remove = table.delete
  table.delete = ids => bed.sleep(5000).then(() => remove(ids))
  await leave(later)
  expect((await bed.done(bed.node.queues(), 2000)).partial).toBe(true)
  await bed.clock.advanceBy(6000)
  expect(await bed.done(bed.node.queues())).toMatchObject([{ scheduled: 2, partial: false }])
})

test('counts are partial if the inbox cannot be read', async () => {
  const { bed, table } = setUp()
  await bed.start()
  await bed.clock.advanceBy(1000)
  table.page = unreachable
  expect((await bed.done(bed.node.queues())).partial).toBe(true)
})

test('a bulk operation includes the tasks in the inbox', async () => {
  const { bed, leave } = setUp()
  await bed.start()
  await bed.clock.advanceBy(HOUR_MS)
  for (let i = 0; i < 100; i++) await leave({ schedule: { kind: 'at', at: bed.clock.now() + HOUR_MS } })
  const { id } = await bed.done(bed.node.bulk.start('cancel', { name: 'mail' }))
  expect(await bed.done(bed.node.bulk.wait(id))).toMatchObject({ state: 'completed', changed: 100 })
})

test('many small rows share one commit', async () => {
  const { bed, rows, leave, table } = setUp()
  for (let i = 0; i < 600; i++) await leave({ schedule: { kind: 'at', at: bed.clock.now() + HOUR_MS } })
  const deletions = vi.spyOn(table, 'delete')
  await bed.start()
  await bed.clock.advanceBy(1000)
  expect(rows.size).toBe(0)
  expect((await bed.done(bed.node.status())).counters.commits).toBeLessThan(4)
  expect(Math.max(...deletions.mock.calls.map(([ids]) => ids.length))).toBe(250)
})

test('calls about single tasks do not wait until the whole inbox is scheduled', async () => {
  const { bed, rows, leave, table } = setUp()
  const unknown = await leave()
  rows.clear()
  const later = {
    payload: `"${'x'.repeat(70_000)}"`,
    schedule: { kind: 'at', at: bed.clock.now() + HOUR_MS },
  }
  const ids = []
  for (let i = 0; i < 40; i++) ids.push(await leave(later))
  const deleted: string[] = []
  const remove = table.delete
  table.delete = async some => {
    deleted.push(...some)
    await bed.sleep(1000)
    await remove(some)
  }
  await bed.start()
  // The pass has already listed row 20, but not row 39.
  const calls = [bed.node.task(unknown), bed.node.cancel(ids[20]), bed.node.cancel(ids[39])]
  expect(await bed.done(Promise.all(calls), 60_000)).toEqual([null, true, true])
  expect(rows.size).toBeGreaterThan(25)
  await bed.clock.advanceBy(HOUR_MS + 5000)
  expect(deleted.toSorted()).toEqual(ids)
  expect(bed.entered).toHaveLength(38)
})

test('a call about a task reads only the rows from around the time of its ID', async () => {
  const { bed, rows, leave, table } = setUp()
  const ids = []
  for (let i = 0; i < 1000; i++) {
    ids.push(await leave({ payload: `"${'x'.repeat(5000)}"` }))
    await bed.clock.advanceBy(10_000)
  }
  rows.delete(ids[500])
  const { page } = table
  table.page = (after, max) => bed.sleep(1000).then(() => page(after, max))
  await bed.start()
  const calls = [bed.node.task(ids[500]), bed.node.result(ids[900])]
  expect(await bed.done(Promise.all(calls), 60_000)).toMatchObject([null, { state: 'completed' }])
  expect(rows.size).toBeGreaterThan(700)
})

test.each([HOUR_MS, -HOUR_MS])(
  'tasks get separate rows if the clock moves by %d ms between them',
  async ms => {
    const { bed, rows, leave } = setUp()
    const id = new IdGenerator(new Uint8Array(8), () => bed.clock.now() + ms).next()
    await leave([{}, {}, { id }])
    expect([...rows.values()].map(row => decodeInboxRow(row)?.length)).toEqual([2, 1])
  },
)
