/** One process of backlog-upgrade.long.test.ts. Its handler works slowly until the file `fast` exists. */

import { appendFileSync, existsSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'

const { entry, dir, options } = JSON.parse(process.argv[2])
const { createNode } = await import(pathToFileURL(entry).href)

async function work({ payload }) {
  if (!existsSync(join(dir, 'fast'))) await sleep(1000)
  appendFileSync(join(dir, 'ran'), `${payload.n}\n`)
}

const node = await createNode({ ...options, concurrency: 30, handlers: { work } })
await node.ready()
process.on('message', async tasks => {
  await node.schedule(tasks)
  process.send('scheduled')
})
process.on('SIGTERM', () => node.close().then(() => process.exit(0)))
process.on('disconnect', () => process.exit(1))
process.send('ready')
