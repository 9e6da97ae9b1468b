/** Two owners have created the same task. A replica can receive a change of the losing generation without that generation's record. */

import { afterEach, beforeEach, expect, test, vi } from 'vitest'
import type { Node } from '../../../../src/api/types.ts'
import { rangeOf } from '../../../../src/lib/hash.ts'
import type { Dot } from '../../../../src/model/task/versions.ts'
import type { RangeReplica } from '../../../../src/protocols/replication/range/range-replica.ts'
import { type FixtureNode, MeshFixture, RANGES } from '../fixture.ts'

const RANGE = rangeOf('t', RANGES)

let bed: MeshFixture
let loser: FixtureNode
let winner: FixtureNode
let received: Array<[node: number, message: unknown]>

const replicaOf = ({ engine }: FixtureNode) => engine.mesh?.ranges.replica(RANGE) as RangeReplica
const recordsOf = (node: FixtureNode) => replicaOf(node).parts.host.records
const copyFrom = (node: FixtureNode) => recordsOf(node).encodeRecord(RANGE, 't') as Uint8Array
const taskAt = ({ api }: FixtureNode) => bed.done(api.task('t'))

async function create({ api }: FixtureNode, requestId: string): Promise<void> {
  await bed.done(api.schedule({ id: 't', name: 'listen' }, { requestId }))
  await bed.advance(1000)
}

/** Returns a list that collects the node's changes from now on. */
function recordChanges(node: FixtureNode): Uint8Array[] {
  const changes: Uint8Array[] = []
  const replica = replicaOf(node)
  const wrote = replica.wrote.bind(replica)
  vi.spyOn(replica, 'wrote').mockImplementation((source, start, end, dots) => {
    changes.push(new Uint8Array(source.subarray(start, end)))
    wrote(source, start, end, dots)
  })
  return changes
}

/** Executes the call at the loser. Returns a function that applies only its changes at the winner. */
async function change(call: (node: Node) => Promise<unknown>): Promise<() => Promise<void>> {
  const { actor, n } = recordsOf(winner).headOf(RANGE, copyFrom(loser)).dots[0] as Dot
  const written = recordChanges(loser)
  await bed.done(call(loser.api))
  const changes = [...written]
  await bed.advance(1000)
  return () => {
    for (const [i, bytes] of changes.entries()) recordsOf(winner).apply(RANGE, actor, n + 1 + i, bytes)
    return bed.advance(3000)
  }
}

beforeEach(async () => {
  bed = new MeshFixture(2, { routed: true, replicas: 2 })
  received = []
  bed.handle('listen', async (run, { number }) => {
    received.push([number, await run.waitFor('go')])
  })
  await bed.found()
  ;[loser, winner] = bed.nodes as [FixtureNode, FixtureNode]
  bed.switch.partition([loser.host], [winner.host])
  await bed.advance(40_000)
  await create(loser, 'first')
})

afterEach(() => bed.stop())

test('the surviving generation inherits a cancel', async () => {
  await create(winner, 'second')
  const deliver = await change(node => node.cancel('t'))
  await deliver()
  expect(await taskAt(winner)).toBeNull()
})

test('the surviving generation inherits a pause', async () => {
  await create(winner, 'second')
  const deliver = await change(node => node.pause('t'))
  await deliver()
  expect(await taskAt(winner)).toMatchObject({ state: 'paused' })
})

test('the surviving generation inherits a message', async () => {
  await create(winner, 'second')
  await bed.done(loser.api.pause('t'))
  const deliver = await change(node => node.send('t', 'go', 7))
  await deliver()
  expect(received).toContainEqual([winner.number, 7])
})

test('a task that another request has created after the cancel stays', async () => {
  const deliver = await change(node => node.cancel('t'))
  await create(winner, 'second')
  await deliver()
  expect(await taskAt(winner)).not.toBeNull()
})

test('a retried creation is cancelled although its sender has already discarded the cancel', async () => {
  await bed.done(loser.api.cancel('t'))
  await create(winner, 'first')
  const { applied } = replicaOf(loser)
  recordsOf(loser).adopt(RANGE, copyFrom(winner), { sender: applied, receiver: applied })
  await bed.advance(3000)
  expect(await taskAt(loser)).toBeNull()
})

test('an inherited change that overtakes the surviving generation waits for it', async () => {
  await create(winner, 'second')
  await bed.done(loser.api.pause('t'))
  const changes = recordChanges(winner)
  const unpaused = copyFrom(winner)
  recordsOf(winner).adopt(RANGE, copyFrom(loser))
  await bed.advance(1)
  const { actor, n } = recordsOf(loser).headOf(RANGE, unpaused).dots[0] as Dot
  recordsOf(loser).apply(RANGE, actor, n + 1, changes[0] as Uint8Array)
  await bed.advance(100)
  recordsOf(loser).adopt(RANGE, unpaused)
  await bed.advance(3000)
  expect(await taskAt(loser)).toMatchObject({ state: 'paused' })
})

const triggeredRuns = async () => (await bed.done(winner.api.runs('t'))).filter(run => run.manual)

/** A trigger gives a one-off task a run only if the task has yet to start. */
const triggerLater = (node: Node) =>
  node.schedule({ id: 't', name: 'listen', after: '1h' }).then(() => node.trigger('t'))

/** Gives the winner a task that knowingly replaces an earlier task with the same id. */
async function recreate(): Promise<void> {
  await create(winner, 'second')
  await bed.done(winner.api.cancel('t'))
  await create(winner, 'third')
}

test('a recreated task inherits a later trigger from an outdated owner', async () => {
  await recreate()
  const deliver = await change(triggerLater)
  await deliver()
  expect(await triggeredRuns()).toHaveLength(1)
})

test('a recreated task inherits a later pause from an outdated owner', async () => {
  await recreate()
  const deliver = await change(node => node.pause('t'))
  await deliver()
  expect(await taskAt(winner)).toMatchObject({ state: 'paused' })
})

test('a recreated task inherits no trigger or pause from before its creation', async () => {
  const deliver = await change(node => triggerLater(node).then(() => node.pause('t')))
  await recreate()
  await deliver()
  expect(await taskAt(winner)).toMatchObject({ state: 'waiting' })
  expect(await triggeredRuns()).toEqual([])
})
