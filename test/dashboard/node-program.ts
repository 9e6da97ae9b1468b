/** A node process for dashboard tests. It takes JSON options and reports its API address (see node-process.ts). */

import { createNode } from '../../src/index.ts'
import { inMemoryByDefault } from '../support/in-memory.ts'
import '../support/bundled-threads.ts'

const node = await createNode(
  inMemoryByDefault({
    ...JSON.parse(process.argv[2] as string),
    log: false,
    handlers: { beat: () => 'ok', burst: () => 'ok' },
  }),
)
console.log(JSON.stringify({ url: node.http?.url, address: node.address }))
