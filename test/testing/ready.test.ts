import { expect, test } from 'vitest'
import { meshOf } from './meshes.ts'

test('ready() resolves on standalone and mesh test nodes, and again when a quorum returns', async () => {
  const alone = await meshOf({ nodes: 1 })
  await alone.nodes[0]?.ready()
  const mesh = await meshOf({ nodes: 3 })
  await Promise.all(mesh.nodes.map(node => node.ready()))
  mesh.crash(1)
  mesh.crash(2)
  await mesh.advance('1m')
  const [node] = mesh.nodes
  expect((await node?.status())?.mesh?.missing).toContain(
    'only 1 of 3 nodes is reachable, but 2 are required',
  )
  const ready = node?.ready()
  await mesh.restart(1)
  await mesh.advance('1m')
  await ready
})
