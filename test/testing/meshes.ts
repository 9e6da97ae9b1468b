/** Test meshes that are closed after the test that made them. */

import { onTestFinished } from 'vitest'
import { createTestMesh, type TestMesh } from '../../testing/index.ts'

export async function meshOf(...args: Parameters<typeof createTestMesh>): Promise<TestMesh> {
  const mesh = await createTestMesh(...args)
  onTestFinished(() => mesh.close())
  return mesh
}
