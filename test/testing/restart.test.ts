import { expect, test } from 'vitest'
import { meshOf } from './meshes.ts'

test.each([1, 3])('a closed node restarts immediately in a mesh of %i', async nodes => {
  const mesh = await meshOf({ nodes, handlers: { mail: () => 'sent' } })
  await mesh.node.schedule({ name: 'mail', after: '1m' })
  for (let deploy = 0; deploy < 2; deploy++) {
    await mesh.node.close()
    await mesh.restart(0)
  }
  await expect(mesh.restart(0)).rejects.toThrow('still running')
  await mesh.advance('2m')
  expect(mesh.ran('mail')).toHaveLength(1)
})
