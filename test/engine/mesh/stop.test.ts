/** A node that stops takes nothing with it that the others need, and reads nothing more. */

import { expect, test } from 'vitest'
import { BEGAN_AT, MeshBed } from './bed.ts'

// Trace 57. A stops in an orderly way. A handler returns within its grace, its end is journaled, and the process
// ends before the others have it. They hold A for away, and begin the run again. (rule 13)
// Under the first of these two others had the end of a run, and the one that had come to act was not among them.
test.each(['stop', 'stop8', 'another'])(
  'trace 57: what ended while a node stopped is not run again by the others, however late they hear of it (%s)',
  async seed => {
    const bed = new MeshBed(3, { seed })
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
