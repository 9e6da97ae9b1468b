/** An attempt on a suspended node must not override a newer attempt on another node. */

import { afterEach, expect, test } from 'vitest'
import type { Run } from '../../../../src/api/handlers/run.ts'
import { type FixtureNode, MeshFixture } from '../fixture.ts'

let bed: MeshFixture

afterEach(async () => {
  await bed.stop()
})

const GUARANTEES = ['at-least-once', 'exactly-once'] as const

test.each(GUARANTEES)(
  'the stale outcome of an %s run on a resumed node is discarded and emits late-end',
  async guarantee => {
    bed = new MeshFixture(3, { routed: true })
    const late: unknown[] = []
    bed.handle('slow', async (run: Run, node: FixtureNode) => {
      await node.sleep(15_000)
      return run.attempt
    })
    await bed.found()
    for (const { api } of bed.nodes) api.on('late-end', event => late.push(event))
    await bed.call(node => node.schedule({ name: 'slow', id: 't', guarantee }))
    await bed.advance(1000)
    const first = bed.nodes.find(({ number }) => number === bed.entered[0]?.node) as FixtureNode
    first.pause(true)
    await bed.clock.runUntil(() => bed.entered.length === 2, 30_000)
    const begunAgainAt = bed.now
    await bed.advance(10_000)
    first.pause(false)
    await bed.advance(2000)
    const runs = () => bed.call(node => node.runs('t'))
    expect(await runs()).toMatchObject([{ state: 'running', attempt: 2 }])
    await bed.advance(begunAgainAt + 17_000 - bed.now)
    expect(await runs()).toMatchObject([{ state: 'completed', attempt: 2, result: 2 }])
    expect(bed.entered).toHaveLength(2)
    expect(late).toMatchObject([{ task: 't', attempt: 1, ended: 'completed' }])
  },
)
