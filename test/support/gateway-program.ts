/**
 * Runs a node without handlers, or a client with a slow handler, using the package at `from`. The client logs handler
 * activity to `file`.
 */

import { appendFileSync, existsSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import type * as Carillon from '../../src/index.ts'
import './bundled-threads.ts'

const { from, file, ...options } = JSON.parse(process.argv[2] as string)
const { createNode, createClient } = (await import(from)) as typeof Carillon

const work = async ({ taskId, payload, signal }: Carillon.Run<number>): Promise<string> => {
  appendFileSync(file, `began ${taskId}\n`)
  signal.addEventListener('abort', () => appendFileSync(file, `aborted ${taskId}\n`))
  await sleep(payload, undefined, { signal })
  while (existsSync(`${file}.hold`)) await sleep(250, undefined, { signal })
  return taskId
}

const front =
  file === undefined ? await createNode(options) : await createClient({ ...options, handlers: { work } })
process.once('SIGTERM', () => front.close({ graceMs: 2000 }).then(() => process.exit(0)))
// Only the nodes report, and rarely, because a status call makes every member work.
if (file === undefined)
  setInterval(async () => {
    const { mesh } = await front.status().catch(() => ({ mesh: undefined }))
    const isWhole = mesh?.ranges.belowReplicas === 0
    console.log(
      JSON.stringify({ live: isWhole ? mesh.stores.filter(({ state }) => state === 'live').length : 0 }),
    )
  }, 1000)
