// Runs a task in each kind of handler, and prints the results. The argument holds the node's options as JSON.
import { pathToFileURL } from 'node:url'
import { createClient, createNode, handlerAt } from 'carillon'

async function main(options) {
  const file = pathToFileURL('double.mjs')
  const handlers = {
    inline: run => run.payload * 2,
    thread: handlerAt(file, { run: 'thread', concurrency: 1 }),
    process: handlerAt(file, { run: 'process', concurrency: 1 }),
  }
  const node = await createNode({ ...options, handlers })
  const client = options.mesh && (await createClient({ join: [options.listen], mesh: options.mesh }))
  await node.schedule({ id: 'nightly', name: 'report', cron: '0 3 * * *' })
  const results = []
  for (const name of Object.keys(handlers)) {
    const task = await (client ?? node).schedule({ name, payload: 21 })
    results.push(await task.result())
  }
  const dashboard = node.dashboard({ path: '/jobs', authorize: () => 'admin' })
  const { status } = await dashboard(new Request('http://localhost/jobs'))
  await client?.close()
  await node.close()
  console.log(`results ${results}, dashboard ${status}`)
}

// Node.js would first print the line that threw. In a minified bundle, that line can fill the pipe and cut off the message.
main(JSON.parse(process.argv[2])).catch(error => {
  console.error(error)
  process.exit(1)
})
