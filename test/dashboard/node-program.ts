/** A node of the page's tests as a process of its own: its options come as JSON, and it tells where its API is (node-process.ts). */

import { createNode } from '../../src/index.ts'

const node = await createNode({
  ...JSON.parse(process.argv[2] as string),
  log: false,
  handlers: { beat: () => 'ok', burst: () => 'ok' },
})
console.log(JSON.stringify({ url: node.http?.url, address: node.address }))
