/** Uses a test mesh and a real node while the caller fakes all timers. Resolves with the node's log lines. */

import assert from 'node:assert/strict'
import { stat } from 'node:fs/promises'
import { createNode, type Run } from '../../src/index.ts'
import { createTestMesh } from '../../testing/index.ts'

export async function useWithFakeTimers(): Promise<string[]> {
  const handlers = {
    async mail(run: Run) {
      await run.step('read', async () => void (await stat('.')))
      await run.sleep(10)
      return 'sent'
    },
  }
  const mesh = await createTestMesh({ handlers, nodes: 3, handlerMs: 60_000 })
  const later = await mesh.node.schedule({ name: 'mail', after: '1h' })
  await mesh.advance('2h')
  assert.equal(await later.result(), 'sent')
  await mesh.close()

  const lines: string[] = []
  const node = await createNode({ store: 'memory', handlers, log: line => lines.push(line) })
  node.handle('insert', (runs: readonly Run[]) => runs.map(() => 'inserted'), {
    batch: { max: 10, wait: 10 },
  })
  assert.equal(await (await node.schedule({ name: 'mail', after: 10 })).result(), 'sent')
  assert.equal(await (await node.schedule({ name: 'insert' })).result(), 'inserted')
  await node.close()
  return lines
}
