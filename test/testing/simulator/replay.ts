/** Runs `chaos()` on an application with a workflow and a worker client. As a program, it prints the result. */

import type { Run } from '../../../src/index.ts'
import { createTestMesh, type TestMeshOptions } from '../../../testing/index.ts'

export async function historyOf(options: TestMeshOptions): Promise<string> {
  const order = async (run: Run): Promise<string> => {
    await run.step('charge', () => mesh.sleep('3s'))
    return run.step('ship', () => run.idempotencyKey)
  }
  await using mesh = await createTestMesh({ ...options, nodes: 3, handlerMs: 60_000, handlers: { order } })
  const client = await mesh.client({ handlers: { order } })
  await client.schedule({ name: 'order', every: '5s' })
  const { faults } = await mesh.chaos({ for: '3m' })
  return JSON.stringify({ faults, runs: mesh.runs }, null, 1)
}

if (import.meta.main) console.log(await historyOf(JSON.parse(process.argv[2] as string)))
