/** Tests a mesh whose nodes have stopped in quick succession, without draining. */

import { expect, test } from 'vitest'
import { meshOf } from './meshes.ts'

test.each(['crash', 'close'])(
  'the remaining nodes report absence after they %s and restart together',
  async how => {
    const mesh = await meshOf({ nodes: 6, handlers: { renew: () => 'renewed' } })
    const ids = Array.from({ length: 24 }, (_, i) => `order-${i}`)
    await mesh.node.schedule(ids.map(id => ({ id, name: 'renew', after: '30d' })))
    for (const node of mesh.nodes.slice(2).reverse()) {
      await mesh.advance('5s')
      await node.close()
    }
    await mesh.advance('80s')
    for (const i of [0, 1])
      if (how === 'crash') mesh.crash(i)
      else await mesh.nodes[i]?.close()
    await mesh.until(Promise.all([0, 1].map(i => mesh.restart(i))))
    await mesh.advance('80s')
    expect(await mesh.until(Array.fromAsync(mesh.node.tasks()))).toHaveLength(ids.length)
    const absent = await mesh.until(Promise.all(ids.map(id => mesh.node.task(`no-${id}`))))
    expect(absent).toEqual(ids.map(() => null))
  },
)
