/** A node process that takes its options as JSON and prints its status five times per second (see node-process.ts). */

import { createNode } from '../../src/index.ts'
import { inMemoryByDefault } from './in-memory.ts'
import type { Report } from './node-process.ts'
import './bundled-threads.ts'

function tell(report: Report): void {
  console.log(JSON.stringify(report))
}

const refused: string[] = []
function fail(error: unknown): void {
  const { code, message } = error as { code: string; message: string }
  tell({ error: { code, message } })
}

try {
  const node = await createNode(inMemoryByDefault(JSON.parse(process.argv[2] as string)))
  node.closed.catch(error => {
    fail(error)
    process.exit()
  })
  node.on('refused', ({ code, line }) => refused.push(`${code}: ${line}`))
  setInterval(async () => {
    const { mesh, store } = await node.status()
    const { slot, address, http } = node
    const liveStores = mesh?.stores.filter(({ state }) => state === 'live').map(each => each.store)
    const live = liveStores?.length
    tell({ slot, address, store, url: http?.url, mesh: mesh?.id ?? undefined, live, liveStores, refused })
  }, 200)
} catch (error) {
  fail(error)
}
