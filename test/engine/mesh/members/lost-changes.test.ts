/** A range copy can bring a request without its change. If the source then loses its disk, a retry of the request must still succeed. */

import { afterEach, expect, test } from 'vitest'
import type { Node } from '../../../../src/api/types.ts'
import { rangeOf } from '../../../../src/lib/hash.ts'
import type { ReplicaRecords } from '../../../../src/protocols/replication/replica-host.ts'
import { type FixtureNode, MeshFixture, RANGES } from '../fixture.ts'

let bed: MeshFixture

afterEach(() => bed.stop())

const RANGE = rangeOf('t', RANGES)
const NEIGHBOUR = Array.from({ length: 200 }, (_, i) => `t${i}`).find(
  id => rangeOf(id, RANGES) === RANGE,
) as string

type Call = (node: Node) => Promise<unknown>

const create =
  (id: string): Call =>
  node =>
    node.schedule({ id, name: 'work', every: '1d' }, { requestId: id })
const trigger: Call = node => node.trigger('t', { requestId: 'trigger' })

function recordsOf({ engine }: FixtureNode): ReplicaRecords {
  return engine.mesh?.ranges.replica(RANGE)?.parts.host.records as ReplicaRecords
}

async function start(): Promise<void> {
  bed = new MeshFixture(3, { routed: true })
  bed.handle('work')
  await bed.found()
}

/** Only the owner stores the calls' changes. The other nodes receive its request log and the `copied` records, then the owner is lost. */
async function loseChanges(calls: readonly Call[], copied: readonly string[] = []): Promise<void> {
  const source = bed.ownerOf('t')
  const others = bed.nodes.filter(node => node !== source)
  bed.switch.partition(
    [source.host],
    others.map(({ host }) => host),
  )
  for (const call of calls) call(source.api).catch(() => undefined)
  await bed.advance(100)
  const from = recordsOf(source)
  for (const to of others.map(recordsOf)) {
    for (const id of copied) to.adopt(RANGE, from.encodeRecord(RANGE, id) as Uint8Array)
    to.adoptExtras(RANGE, from.encodeExtras(RANGE)[0]!)
  }
  source.crash()
  await bed.advance(15_000)
}

/** The first retry makes the owner search for the change, and may time out. */
function retry(call: Call): Promise<unknown> {
  return bed.call(call).catch(() => bed.call(call))
}

test('a creation whose change is lost is executed again', async () => {
  await start()
  await loseChanges([create('t')])
  await retry(create('t'))
  expect(await bed.call(node => node.task('t'))).toMatchObject({ state: 'scheduled' })
  await bed.call(node => node.cancel('t'))
  await bed.call(create('t'))
  expect(await bed.call(node => node.task('t'))).toBeNull()
})

test('a trigger whose change is lost is executed again only once, also after a restart', async () => {
  await start()
  await bed.call(create('t'))
  await loseChanges([trigger])
  const before = bed.entered.length
  await retry(trigger)
  await bed.call(trigger)
  await bed.advance(2000)
  const owner = bed.ownerOf('t')
  owner.crash()
  await bed.restart(owner)
  await bed.advance(15_000)
  await retry(trigger)
  await bed.advance(2000)
  expect(bed.entered.length - before).toBe(1)
})

test('copied creations are acknowledged if they are retried in reverse order', async () => {
  await start()
  await loseChanges([create('t'), create(NEIGHBOUR)], ['t', NEIGHBOUR])
  for (const id of [NEIGHBOUR, 't']) expect(await bed.call(create(id))).toMatchObject({ id, copies: 2 })
})
