import { sharedNode } from 'carillon/shared'

// File tracing must follow `require` as well as `import`.
const { defineHandler } = require('carillon')

const getNode = sharedNode({
  dataDir: './data',
  handlers: { double: defineHandler({}, run => run.payload * 2) },
})

export async function POST() {
  const node = await getNode()
  const task = await node.schedule({ name: 'double', payload: 21 })
  const dashboard = node.dashboard({ path: '/jobs', authorize: () => 'admin' })
  const { status } = await dashboard(new Request('http://localhost/jobs'))
  return Response.json({ result: await task.result(), dashboard: status })
}
