/** A node replicates its last outcomes before it shuts down. */

import { expect, test } from 'vitest'
import { BEGAN_AT, MeshFixture } from '../fixture.ts'

// A handler returns during the grace period. If the node exited before replicating the outcome, another node would
// repeat the run. With the first seed, the new owner was not among the replicas that had the outcome.
test.each(['stop', 'stop8', 'another'])(
  'trace 57: runs that finish during shutdown are not repeated, despite slow replication (seed %s)',
  async seed => {
    const bed = new MeshFixture(3, { seed })
    bed.handle('work', (_run, node) => node.sleep(500))
    await bed.found()
    const ids = Array.from({ length: 30 }, (_, i) => `task-${i}`)
    for (const id of ids)
      await bed.call(node => node.schedule({ name: 'work', id, at: new Date(BEGAN_AT + 5000) }))
    await bed.advance(5100 - bed.now)
    const ran = (): string[] => bed.entered.map(({ task }) => task).sort()
    expect(ran()).toEqual([...ids].sort())
    const [first, ...others] = bed.nodes
    if (first === undefined) throw new Error('there are three')
    expect(bed.entered.filter(({ node }) => node === 0).length).toBeGreaterThan(3)
    const hosts = others.map(({ host }) => host)
    bed.switch.disturb([first.host], hosts, { slower: 3000 })
    await first.stop(10_000)
    await bed.advance(20_000)
    expect(ran()).toEqual([...ids].sort())
    await bed.stop()
  },
)
