import { expect, test } from 'vitest'
import { MemoryStore } from '../../../src/adapters/stores/memory-store.ts'
import { AuditStore } from '../../../src/engine/store/audit-store.ts'
import { AUDIT_MARKER_KEY } from '../../../src/engine/store/keys.ts'

test('a truncated log reports its cut-off after a restart, and expiry frees all entries', async () => {
  const shared = new MemoryStore()
  await shared.open()
  let now = 1000
  const actor = { index: 0, boot: 1, store: new Uint8Array(16), startId: new Uint8Array(8) }
  const open = async () => {
    const identity = { actor, auditMarker: await shared.get(AUDIT_MARKER_KEY) }
    return new AuditStore({ store: { shared, identity }, now: () => now, retentionMs: 100 }, 2)
  }
  const log = await open()
  expect(log.isSweepDue).toBe(false)
  for (; now < 1004; now++) await log.add([log.stamp({ by: 'ann', call: 'pause', id: 'a', task: 'a' })])
  expect(log.isSweepDue).toBe(true)
  await log.sweep()

  const { entries, truncatedAt } = await (await open()).find({ task: 'a', limit: 10 })
  expect(entries.map(([, { at }]) => at)).toEqual([1003, 1002])
  expect(truncatedAt).toBe(1001)

  now += 100
  await log.sweep()
  expect(await log.find({ limit: 10 })).toEqual({ entries: [], truncatedAt: 0 })
  expect(await shared.cursor({ gte: Buffer.from('u'), lt: Buffer.from('v') }).next(10)).toEqual([])
})

test("an application's frequent calls displace neither its other entries nor an operator's", async () => {
  const shared = new MemoryStore()
  await shared.open()
  let now = 1000
  const identity = { actor: { index: 0, boot: 1, store: new Uint8Array(16), startId: new Uint8Array(8) } }
  const log = new AuditStore({ store: { shared, identity }, now: () => now++, retentionMs: 1000 }, 8)
  const add = (by: string, call: string, id: string) => log.add([log.stamp({ by, call, id })])
  await add('ann', 'cancel', 'a')
  await add('app:web', 'pause', 'b')
  for (let i = 0; i < 20; i++) await add('app:web', 'cancel', `c${i}`)
  await log.sweep()
  const { entries, truncatedAt } = await log.find({ limit: 100 })
  expect(entries.map(([, { id }]) => id)).toEqual(['c19', 'c18', 'b', 'a'])
  expect(truncatedAt).toBe(1019)
})
