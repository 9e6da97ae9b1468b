/** A node that is not a replica of a range assumes that the first replica owns it. Queries must find the real owner. */

import { afterEach, expect, test } from 'vitest'
import { MeshFixture } from '../fixture.ts'

let bed: MeshFixture

afterEach(() => bed.stop())

const IDS = Array.from({ length: 40 }, (_, i) => `t${i}`)

async function idsOf(tasks: AsyncIterable<{ id: string }>): Promise<string[]> {
  return (await Array.fromAsync(tasks)).map(({ id }) => id).sort()
}

test.each([
  ['a list', api => idsOf(api.tasks())],
  ['a search', api => idsOf(api.tasks({ text: 'invoice' }))],
])('%s does not wait for a member that has handed over its ranges', async (_, query) => {
  bed = new MeshFixture(5, { routed: true })
  await bed.found()
  await bed.done(
    bed.nodes[0].api.schedule(IDS.map(id => ({ id, name: 'work', after: '1h', payload: 'invoice' }))),
  )
  const [leaver, ...others] = bed.nodes
  await bed.done(leaver.engine.mesh.ranges.handOver(5000))
  await bed.advance(1000)
  for (const { api } of others) expect(await bed.done(query(api), 900)).toEqual(IDS.toSorted())
})
