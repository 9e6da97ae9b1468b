import { expect, test } from 'vitest'
import { PAYLOAD } from '../../../../benchmarks/measure.ts'
import { costOf } from '../../../../benchmarks/scale.ts'
import { ScaleMesh } from '../../../../benchmarks/scale-mesh.ts'

const TASK = { name: 'work', payload: PAYLOAD }
const LOADS = [
  {
    name: 'in bulks of 1,000',
    tasks: 1000,
    everyMs: 500,
    call: node => node.schedule(Array(1000).fill(TASK)),
  },
  { name: 'one by one', tasks: 1, everyMs: 10, call: node => node.schedule(TASK) },
  { name: 'one by one, with ids', tasks: 1, everyMs: 10, call: (node, id) => node.schedule({ ...TASK, id }) },
]

test.each(LOADS)('a task costs about the same with 12 nodes as with 3: $name', async load => {
  const small = await costOf(await ScaleMesh.founded(3), load, 1000)
  const large = await costOf(await ScaleMesh.founded(12), load, 1000)
  // A larger mesh splits a batch into more frames and writes, so batches compare only bytes.
  const counts =
    load.tasks === 1 ? ['sentBytes', 'writtenBytes', 'frames', 'writes'] : ['sentBytes', 'writtenBytes']
  for (const count of counts)
    expect((large[count] as number) / (small[count] as number), count).toBeLessThan(1.3)
})
