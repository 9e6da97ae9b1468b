/** A node process like node-program.ts, with a handler that kills the process and a slow handler. */

import { existsSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { createNode, type Run } from '../../src/index.ts'
import { inMemoryByDefault } from './in-memory.ts'
import type { Report } from './node-process.ts'
import './bundled-threads.ts'

/** Waits until the file that the payload names exists, and then for `delayMs`. */
async function afterGate({ payload }: Run<string>, delayMs: number): Promise<void> {
  while (!existsSync(payload)) await sleep(20)
  await sleep(delayMs)
}

const node = await createNode(
  inMemoryByDefault({
    ...JSON.parse(process.argv[2] as string),
    handlers: {
      'is-killed': (run: Run<string>) => afterGate(run, 500).then(() => process.kill(process.pid, 'SIGKILL')),
      slow: (run: Run<string>) => afterGate(run, 1500).then(() => process.pid),
    },
  }),
)
setInterval(async () => {
  const { mesh, store } = await node.status()
  const live = mesh?.stores.filter(({ state }) => state === 'live').length
  const report: Report = { address: node.address, store, mesh: mesh?.id ?? undefined, live }
  console.log(JSON.stringify(report))
}, 200)
