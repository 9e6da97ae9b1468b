/** A poison handler, which kills its process, must not take down the whole mesh or fail other runs. */

import { expect, test } from 'vitest'
import type { Node } from '../../src/api/types.ts'
import type { RunView } from '../../src/model/task/views.ts'
import type { TestMesh } from '../../testing/index.ts'
import { meshOf } from './meshes.ts'

class World {
  mesh!: TestMesh
  /** Nodes that `deadly` has killed, in order. */
  readonly killed: number[] = []

  /** `deadly` kills its process when it has run for `afterMs`. */
  static async of(nodes: number, afterMs: number): Promise<World> {
    const world = new World()
    world.mesh = await meshOf({
      nodes,
      handlers: {
        deadly: (): Promise<void> => world.#kill(afterMs),
        slow: (): Promise<void> => world.mesh.sleep('5s'),
        quick: () => undefined,
      },
    })
    // Call each node once while the mesh is healthy.
    for (const node of world.mesh.nodes) await node.task('deadly')
    return world
  }

  async #kill(afterMs: number): Promise<void> {
    const { mesh, killed } = this
    const here = mesh.ran({ handler: 'deadly', outcome: 'running' }).at(-1)?.node as number
    if (afterMs > 0) await mesh.sleep(afterMs)
    killed.push(here)
    mesh.crash(here)
    await mesh.sleep('1h')
  }

  /** Restarts the killed nodes and deploys a fixed handler to all nodes. */
  async mend(): Promise<void> {
    for (const node of this.killed) await this.mesh.restart(node)
    for (const node of this.mesh.nodes) node.handle('deadly', () => 'mended')
    await this.mesh.advance('10s')
  }

  get survivor(): Node {
    return this.mesh.nodes.find((_, i) => !this.killed.includes(i)) as Node
  }

  async lastRunOf(id: string): Promise<RunView | undefined> {
    return (await this.survivor.runs(id))[0]
  }
}

const BESIDE = ['a', 'b', 'c', 'd', 'e', 'f']

test.each([0, 3, 50, 1000, 4000])(
  'a run that kills its node after %i ms fails as poison after two nodes, and the other runs complete',
  async afterMs => {
    const world = await World.of(3, afterMs)
    const { mesh } = world
    await mesh.node.schedule([
      ...BESIDE.map(id => ({ id, name: 'slow', after: '10s', retry: 2 })),
      { id: 'deadly', name: 'deadly', after: '10s' },
      ...BESIDE.map(id => ({ id: `${id}2`, name: 'quick', after: '10s' })),
    ])
    await mesh.advance('1m')
    expect(new Set(world.killed).size).toBe(2)
    expect(await world.lastRunOf('deadly')).toMatchObject({ state: 'failed', error: { name: 'SetAside' } })
    expect((await world.survivor.task('deadly'))?.state).toBe('dead')
    for (const id of BESIDE) {
      expect([id, (await world.lastRunOf(id))?.state]).toEqual([id, 'completed'])
      expect([id, (await world.lastRunOf(`${id}2`))?.state]).toEqual([id, 'completed'])
    }
  },
)

test('a poison run completes when retried after a fix', async () => {
  const world = await World.of(3, 0)
  await world.mesh.node.schedule({ id: 'deadly', name: 'deadly', after: '1s' })
  await world.mesh.advance('30s')
  await world.mend()
  await world.mesh.node.retry('deadly')
  await world.mesh.advance('10s')
  expect(await world.lastRunOf('deadly')).toMatchObject({ state: 'completed', result: 'mended' })
})

test('a recurring poison task is paused so that it cannot kill another node', async () => {
  const world = await World.of(3, 0)
  await world.mesh.node.schedule({ id: 'deadly', name: 'deadly', every: '10s' })
  await world.mesh.advance('1m')
  expect(world.killed).toHaveLength(2)
  expect((await world.survivor.task('deadly'))?.state).toBe('paused')
  await world.mend()
  await world.mesh.node.retry('deadly')
  await world.mesh.advance('30s')
  expect((await world.mesh.node.task('deadly'))?.state).toBe('scheduled')
  const runs = await world.mesh.node.runs('deadly')
  expect(new Set(runs.map(({ state }) => state))).toEqual(new Set(['completed']))
  expect(runs.length).toBeGreaterThan(2)
})

test.each([0, 50, 1000])(
  'a run that kills a standalone node after %i ms lets the other runs complete on the third start',
  async afterMs => {
    const world = await World.of(1, afterMs)
    const { mesh, killed } = world
    await mesh.node.schedule([
      ...BESIDE.map(id => ({ id, name: 'slow', after: '10s', retry: false })),
      { id: 'deadly', name: 'deadly', after: '10s', retry: false },
    ])
    for (let start = 1; start <= 4; start++) {
      await mesh.advance('2m')
      if (killed.length === start) await mesh.restart(0)
    }
    expect(killed).toHaveLength(2)
    for (const id of BESIDE) expect([id, (await mesh.node.runs(id))[0]?.state]).toEqual([id, 'completed'])
    expect((await mesh.node.task('deadly'))?.state).toBe('dead')
  },
)
