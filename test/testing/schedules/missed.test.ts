/** After a period without an owner or a handler, the node that takes over applies the `misfire` policy. */

import { describe, expect, test } from 'vitest'
import type { TestMesh } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'

/** The most runs that began within less than a second of each other. */
function mostAtOnce({ runs }: TestMesh): number {
  const starts = runs.map(({ at }) => at).sort((a, b) => a - b)
  return Math.max(...starts.map((from, i) => starts.slice(i).filter(at => at < from + 900).length))
}

describe.each(['once', 'skip'] as const)('a task that runs every second with misfire: %s', misfire => {
  test('causes no burst when its owner dies', async () => {
    const mesh = await meshOf({ nodes: 3, handlers: { poll: () => undefined } })
    await mesh.node.schedule({ id: 'poll', name: 'poll', every: '1s', misfire })
    await mesh.advance('10s')
    const before = mesh.runs.length
    mesh.crash(mesh.runs.at(-1)?.node as number)
    await mesh.advance('30s')
    expect(mesh.runs.length).toBeGreaterThan(before + 20)
    // At most the latest missed occurrence and the next regular one start together.
    expect(mostAtOnce(mesh)).toBeLessThanOrEqual(2)
  })

  test('causes no burst after a period without a handler', async () => {
    const mesh = await meshOf({ nodes: 3 })
    const poll = (): void => undefined
    mesh.nodes[1]?.handle('poll', poll)
    await mesh.node.schedule({ id: 'poll', name: 'poll', every: '1s', misfire })
    await mesh.advance('10s')
    expect(mesh.runs.length).toBeGreaterThan(8)
    mesh.crash(1)
    await mesh.advance('40s')
    mesh.nodes[2]?.handle('poll', poll)
    await mesh.advance('5s')
    expect(mesh.runs.at(-1)?.node).toBe(2)
    expect(mostAtOnce(mesh)).toBeLessThanOrEqual(2)
  })
})

test('max counts runs across restarts and owner changes', async () => {
  const mesh = await meshOf({ nodes: 3, handlers: { mail: () => undefined } })
  for (let start = 0; start < 4; start++) {
    await mesh.nodes[start % 3]?.schedule({ id: 'three', name: 'mail', every: '1h', max: 3 })
    await mesh.advance('2h')
    mesh.crash(start % 3)
    await mesh.advance('1m')
    await mesh.restart(start % 3)
  }
  expect(mesh.runs).toHaveLength(3)
})
