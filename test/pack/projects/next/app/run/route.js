import { sharedNode } from 'carillon/shared'

// File tracing must follow `require` as well as `import`.
const { defineHandler } = require('carillon')

const getNode = sharedNode({
  ...(process.env.DATA_DIR ? { dataDir: process.env.DATA_DIR } : { store: 'memory' }),
  handlers: { double: defineHandler({}, run => run.payload * 2) },
})

async function runTasks() {
  const node = await getNode()
  await node.handle('file', new URL(process.env.HANDLER_URL), { run: 'inline' })
  const results = []
  for (const name of ['double', 'file'])
    results.push(await (await node.schedule({ name, payload: 21 })).result())
  const dashboard = node.dashboard({ path: '/jobs', authorize: () => 'admin' })
  const { status } = await dashboard(new Request('http://localhost/jobs'))
  return { results, dashboard: status }
}

export async function POST() {
  return Response.json(await runTasks().catch(error => error.message))
}
