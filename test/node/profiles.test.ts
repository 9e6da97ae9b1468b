import { expect, test } from 'vitest'
import { createNode } from '../../src/index.ts'

test.each([
  ['performance', 'exactly-once', 'high'],
  ['economy', 'at-most-once', 'low'],
] as const)('the %s profile makes tasks %s with %s precision', async (profile, guarantee, precision) => {
  await using node = await createNode({ store: 'memory', profile, log: false })
  await node.schedule({ id: 'a', name: 'work', after: '1h' })
  expect(await node.task('a')).toMatchObject({ policy: { guarantee, precision } })
})
