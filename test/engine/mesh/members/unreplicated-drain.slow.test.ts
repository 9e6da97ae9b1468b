/** Drains members of a mesh that stores each range once, as a shared database does when it lowers its number of schedulers. */

import { afterEach, beforeEach, expect, test } from 'vitest'
import type { ReplicationMessage } from '../../../../src/protocols/replication/messages.ts'
import { type FixtureNode, MeshFixture } from '../fixture.ts'

const IDS = Array.from({ length: 60 }, (_, i) => `task-${i}`)

let bed: MeshFixture

beforeEach(async () => {
  bed = new MeshFixture(2, { routed: true, replicas: 1, isAdoptable: true })
  bed.handle('work')
  await bed.found()
})

afterEach(() => bed.stop())

function dropMessages(node: FixtureNode, isDropped: (message: ReplicationMessage) => boolean): void {
  const { transport } = node.engine.mesh!.ranges
  const send = transport.send.bind(transport)
  transport.send = (store, message) => isDropped(message) || send(store, message)
}

test('the new owner serves an empty range although the draining member announced its release too early', async () => {
  const [staying, draining] = bed.nodes
  dropMessages(draining, message => message.type === 'tail' && message.kind === 'tell')
  // The member's removal would also free its ranges.
  draining.engine.mesh!.ranges.voters.handOver = () => new Promise(() => undefined)
  draining.engine.mesh!.departure.beginDrain()
  await bed.advance(1000)
  const tasks = await bed.done(staying.api.schedule(IDS.map(id => ({ id, name: 'work' }))), 1000)
  expect(tasks).toHaveLength(IDS.length)
  draining.crash()
})

test('the history of a range is fetched although its copy ends during the fetch for other ranges', async () => {
  const [staying, draining] = bed.nodes
  await bed.done(staying.api.schedule(IDS.map(id => ({ id, name: 'work' }))))
  await bed.advance(3000)
  const [late] = draining.engine.mesh!.placement.rangesOf(draining.store)
  let isFetching = false
  dropMessages(draining, ({ range }) => range === late && !isFetching)
  const transfer = staying.engine.storage.store.historyTransfer!
  const adopt = transfer.adopt.bind(transfer)
  transfer.adopt = async page => {
    isFetching = true
    await staying.sleep(3000)
    return adopt(page)
  }
  draining.engine.mesh!.departure.beginDrain()
  await bed.advance(20_000)
  expect(draining.engine.mesh!.departure.drain!.view.step).toBe('left')
  await draining.stop()
  expect(await bed.done(Array.fromAsync(staying.api.runs({ since: 0 })))).toHaveLength(IDS.length)
})
