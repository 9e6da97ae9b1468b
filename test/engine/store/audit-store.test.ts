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
