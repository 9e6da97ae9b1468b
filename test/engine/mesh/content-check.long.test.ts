/** A node deletes its copy of a range only after the new replicas have confirmed the contents. */

import { afterEach, expect, test, vi } from 'vitest'
import { AlertRules } from '../../../src/engine/alerts/rules.ts'
import { RunTotals } from '../../../src/engine/events/events.ts'
import { Transport } from '../../../src/engine/mesh/ranges/transport.ts'
import { MeshRecords } from '../../../src/engine/store/mesh-records.ts'
import { rangeOf } from '../../../src/lib/hash.ts'
import { DEFAULT_ALERT } from '../../../src/model/task/monitoring/alert.ts'
import type { Store } from '../../../src/ports/store.ts'
import { CHECKED_RECORDS_MAX } from '../../../src/protocols/replication/messages.ts'
import { VersionVector } from '../../../src/protocols/replication/version-vector.ts'
import { MeshFixture, RANGES } from './fixture.ts'

/** More than two pages of IDs, all in range 0. */
const IDS = Array.from({ length: 20_000 }, (_, i) => `t${i}`)
  .filter(id => rangeOf(id, RANGES) === 0)
  .slice(0, 2 * CHECKED_RECORDS_MAX + 10)
  .sort()

let mesh: MeshFixture
let latestStore: Store

afterEach(async () => {
  vi.restoreAllMocks()
  await mesh.stop()
})

/** Stores the tasks on one of two nodes, or on both. */
async function pair(replicas = 1) {
  const through = (store: Store): Store => {
    latestStore = store
    return store
  }
  mesh = new MeshFixture(2, {
    through,
    replicas,
    isAdoptable: replicas === 1,
    routed: true,
    segmentChangesMax: 100,
  })
  mesh.handle('work')
  await mesh.found()
  await mesh.call(node => node.schedule(IDS.map(id => ({ id, name: 'work', after: '300d' }))))
  await mesh.advance(2000)
  const sender = mesh.ownerOf(IDS[0])
  return { sender, receiver: mesh.nodes.find(node => node !== sender) }
}

/** Makes range copies lose these tasks, as a bug would. */
function loseInCopies(ids) {
  const { adopt } = MeshRecords.prototype
  return vi.spyOn(MeshRecords.prototype, 'adopt').mockImplementation(function (range, bytes, copy) {
    if (!ids.includes(this.headOf(range, bytes).id)) adopt.call(this, range, bytes, copy)
  })
}

const taskCount = async node => (await mesh.done(node.engine.mesh.ranges.inspect(0))).records.size
const mismatched = node => node.engine.status.mesh.ranges.mismatched

/** Reads the archive of the node that started last. */
async function archivedIds(node) {
  const cursor = latestStore.cursor({ gte: Buffer.from('mc/'), lt: Buffer.from('mc0') })
  const entries = await mesh.done(cursor.next(IDS.length))
  await mesh.done(cursor.close())
  const { records } = node.engine.mesh.ranges.replica(0).parts.host
  return entries.map(([, bytes]) => records.headOf(0, bytes).id)
}

async function expectDrained(node) {
  await mesh.done(node.api.closed, 120_000)
  await mesh.done(node.engine.stopped)
  node.isUp = false
}

test('a lost record keeps the range and raises an alert, until a repair has delivered the record', async () => {
  const { sender, receiver } = await pair()
  const bug = loseInCopies(IDS.slice(-1))
  await mesh.done(sender.api.drain())
  await mesh.advance(10_000)
  expect([await taskCount(sender), await taskCount(receiver)]).toEqual([IDS.length, IDS.length - 1])
  const status = await mesh.done(sender.api.status())
  expect(status.mesh.ranges.mismatched).toBe(1)
  const observed = { status, node: 'n', now: status.now, totals: new RunTotals() }
  expect(new AlertRules(() => status.now).incidents(DEFAULT_ALERT, observed)).toContainEqual(
    expect.objectContaining({ kind: 'copies', text: expect.stringContaining('1 hash range lack tasks') }),
  )
  bug.mockRestore()
  await expectDrained(sender)
  expect(await taskCount(receiver)).toBe(IDS.length)
})

test('records that no version vector covers are copied before the range is deleted', async () => {
  const { sender, receiver } = await pair()
  Object.assign(sender.engine.mesh.ranges.replica(0), {
    applied: VersionVector.EMPTY,
    synced: VersionVector.EMPTY,
    hasRecords: true,
  })
  await mesh.done(sender.api.drain())
  await expectDrained(sender)
  expect(await taskCount(receiver)).toBe(IDS.length)
})

/** Starts a drain, and cancels tasks on the new owner before the check begins. */
async function drainAndCancel(sender, receiver, ids) {
  const delay = vi.spyOn(Transport.prototype, 'answersRecordsQueries').mockReturnValue(false)
  await mesh.done(sender.api.drain())
  await mesh.advance(3000)
  for (const id of ids) await mesh.done(receiver.api.cancel(id))
  await mesh.advance(100_000)
  delay.mockRestore()
}

test('tasks that end on the new owner are no mismatch, and do not return', async () => {
  const { sender, receiver } = await pair(3)
  await drainAndCancel(sender, receiver, IDS.slice(0, 5))
  await mesh.clock.runUntil(() => sender.engine.mesh.ranges.storedRangeCount === 0, 400)
  expect(sender.engine.mesh.ranges.storedRangeCount).toBe(0)
  await expectDrained(sender)
  expect(await taskCount(receiver)).toBe(IDS.length - 5)
})

test('neither later changes nor a restart hide a loss that was found', async () => {
  const { sender, receiver } = await pair(3)
  const { records } = receiver.engine.mesh.ranges.replica(0).parts.host
  // The cancellation writes two changes, which could explain two missing tasks.
  records.load(0, IDS.slice(-3), () => {
    for (const id of IDS.slice(-3)) records.drop(0, id)
  })
  await drainAndCancel(sender, receiver, IDS.slice(0, 1))
  await mesh.advance(5000)
  for (const change of ['pause', 'resume', 'pause', 'resume']) await mesh.done(receiver.api[change](IDS[1]))
  await mesh.advance(70_000)
  expect([mismatched(sender), await taskCount(sender)]).toEqual([1, IDS.length])

  sender.crash()
  await mesh.restart(sender)
  await mesh.advance(10_000)
  expect(mismatched(sender)).toBe(1)
  // The node is a replica again, and has copied the range from the node that lost the tasks.
  expect(await archivedIds(sender)).toEqual(IDS.slice(-3))
  expect(await taskCount(sender)).toBe(await taskCount(receiver))
  await mesh.done(sender.api.drain())
  await mesh.advance(70_000)
  expect([mismatched(sender), sender.engine.mesh.ranges.storedRangeCount]).toEqual([1, 1])
})
