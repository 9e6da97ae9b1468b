import { expect, test } from 'vitest'
import { costOf, LOADS } from '../../../../benchmarks/scale.ts'
import { ScaleMesh } from '../../../../benchmarks/scale-mesh.ts'

test.each(LOADS)('a task costs about the same with 12 nodes as with 3: $name', async load => {
  const small = await costOf(await ScaleMesh.founded(3), load, 2000)
  const large = await costOf(await ScaleMesh.founded(12), load, 2000)
  // A larger mesh splits a batch into more frames and writes, so batches compare only bytes.
  const counts =
    load.tasks === 1 ? ['sentBytes', 'writtenBytes', 'frames', 'writes'] : ['sentBytes', 'writtenBytes']
  for (const count of counts)
    expect((large[count] as number) / (small[count] as number), count).toBeLessThan(1.3)
})
