import fc from 'fast-check'
import { expect, test } from 'vitest'
import { InboxWriter } from '../../src/engine/instance/inbox-writer.ts'
import { CarillonError } from '../../src/errors.ts'
import { ByteWriter } from '../../src/lib/bytes.ts'
import { addChecksum } from '../../src/lib/checksum.ts'
import { IdGenerator } from '../../src/lib/id-generator.ts'
import { type DefinitionInput, writeDefinition } from '../../src/model/task/definition.ts'
import { MESSAGE } from '../../src/model/wire/frame.ts'
import { decodeInboxRow } from '../../src/model/wire/inbox-row.ts'
import type { InboxTable } from '../../src/ports/inbox.ts'
import { listed, NodeFixture, SHORT_SEGMENTS } from './fixture.ts'

const HOUR_MS = 3_600_000
const unreachable = (): Promise<never> =>
  Promise.reject(new CarillonError('STORE_UNREACHABLE', 'No response.'))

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
  const writer = new InboxWriter(bed.clock, bed.inbox, {
    session: () => undefined,
    isAlone: () => false,
    isCompatible: () => true,
  })
  const caller = new Uint8Array(8)
  const ids = new IdGenerator(caller, () => bed.clock.now())
  /** Resolves to the task's ID, or to undefined if the inbox does not take the task. */
  const leave = async (fields: Partial<DefinitionInput> = {}, wasSent = false) => {
    const [id, at] = [ids.next(), bed.clock.now()]
    const out = new ByteWriter()
    out.bytes(Uint8Array.of(MESSAGE.schedule, 1, 0, 1, 0, 0, 0, 0))
    const plain = { id, name: 'mail', isGenerated: true, ifAbsent: false, keyTtlMs: 0, policyText: '' }
    writeDefinition(
      out,
      { ...plain, madeAt: at, schedule: { kind: 'at', at }, payload: '1', ...fields },
      caller,
      0,
    )
    out.patchU32(4, out.position - 8)
    return writer.store(out.take(), wasSent)?.then(() => id)
  }
  return { bed, rows, lines, table, leave }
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
