/** The entry point of the test kit. */

import type { Handlers, NoHandlers } from '../src/api/types.ts'
import { settingsOf } from './settings.ts'
import { SimulatedTestMesh } from './test-mesh.ts'
import type { TestMesh, TestMeshOptions } from './types.ts'

/**
 * Starts one or more nodes with a virtual clock, a simulated network and simulated disks. The nodes run in
 * the calling thread, write no files and open no ports. Works with any test framework.
 *
 * Shell commands and the HTTP API are not simulated.
 * @throws `INVALID` if an option is invalid.
 * @example
 * ```ts
 * await using mesh = await createTestMesh({ handlers: { report: () => 'done' } })
 * await mesh.node.schedule({ name: 'report', cron: '0 9 * * *' })
 * await mesh.advance('7d')
 * assert.equal(mesh.ran('report').length, 7)
 * ```
 */
export async function createTestMesh<const H extends Handlers = NoHandlers>(
  options: TestMeshOptions<H> = {},
): Promise<TestMesh<H>> {
  const mesh = new SimulatedTestMesh(settingsOf(options))
  await mesh.begin()
  return mesh as unknown as TestMesh<H>
}
