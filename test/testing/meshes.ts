/** Test meshes that are closed after the test that made them. */

import { onTestFinished } from 'vitest'
import { createTestMesh, type TestMesh } from '../../testing/index.ts'

export async function meshOf(options?: Parameters<typeof createTestMesh>[0]): Promise<TestMesh> {
  // The default real-time limit for a handler is too short for a busy machine.
  const mesh = await createTestMesh({ handlerMs: 60_000, ...options })
  onTestFinished(() => mesh.close())
  return mesh
}
