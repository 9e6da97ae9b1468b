import { expect, test } from 'vitest'
import { costOf, LOADS } from '../../../benchmarks/scale.ts'

test.each(LOADS)('a task costs a mesh of 12 about what it costs one of 3: $name', async load => {
  const [small, large] = [await costOf(3, load, 1000), await costOf(12, load, 1000)]
  // The parts of a list go to more nodes, in frames and writes of their own.
  const counts =
    load.tasks === 1 ? ['sentBytes', 'writtenBytes', 'frames', 'writes'] : ['sentBytes', 'writtenBytes']
  for (const count of counts)
    expect((large[count] as number) / (small[count] as number), count).toBeLessThan(1.3)
})
