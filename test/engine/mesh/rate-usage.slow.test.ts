/** A rate token is used only after some node has stored its count. */

import { expect, test } from 'vitest'
import { type FixtureNode, MeshFixture } from './fixture.ts'

const RATE = 3

// In two of the cases, the node with free space is not the limit's coordinator.
test.each([0, 1, 2])('limited runs wait on full disks until node %i can store their count', async free => {
  const bed = new MeshFixture(3, { routed: true })
  await bed.found()
  let starts = 0
  const addHandler = ({ api }: FixtureNode): void =>
    api.handle('call', () => void starts++, { limit: { rate: `${RATE}/h` } })
  for (const node of bed.nodes) addHandler(node)
  const tasks = Array.from({ length: 30 }, (_, i) => ({ id: `t${i}`, name: 'call', after: '10s' as const }))
  await bed.call(api => api.schedule(tasks))
  await bed.advance(5000)
  for (const node of bed.nodes) node.fillDisk(true)
  await bed.advance(15_000)
  expect(starts).toBe(0)

  bed.nodes[free].fillDisk(false)
  await bed.advance(15_000)
  expect(starts).toBe(RATE)

  for (const node of bed.nodes) node.crash({ powerCut: true })
  for (const node of bed.nodes) {
    node.fillDisk(false)
    await bed.restart(node)
    addHandler(node)
  }
  await bed.advance(30_000)
  expect(starts).toBe(RATE)
})

test.each([0, 1, 2])(
  'a count that the full node %i lacks applies to a handler that is added late',
  async full => {
    const bed = new MeshFixture(3, { routed: true })
    await bed.found()
    let starts = 0
    const addHandler = (): void =>
      bed.nodes[full].api.handle('call', () => void starts++, { limit: { rate: `${RATE}/h` } })
    addHandler()
    const tasks = Array.from({ length: 30 }, (_, i) => ({ id: `t${i}`, name: 'call', after: '10s' as const }))
    await bed.call(api => api.schedule(tasks))
    await bed.advance(5000)
    bed.nodes[full].fillDisk(true)
    await bed.advance(15_000)
    expect(starts).toBe(RATE)

    for (const node of bed.nodes) node.crash({ powerCut: true })
    bed.nodes[full].fillDisk(false)
    for (const node of bed.nodes) await bed.restart(node)
    await bed.advance(20_000)
    addHandler()
    await bed.advance(20_000)
    expect(starts).toBe(RATE)
  },
)
