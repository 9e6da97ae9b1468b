/** A node process whose handlers block the event loop or exhaust the heap. It takes JSON options (see node-process.ts). */

import { spawnSync } from 'node:child_process'
import { setTimeout as sleep } from 'node:timers/promises'
import { createNode } from '../../src/index.ts'
import './bundled-threads.ts'

function spin(): never {
  for (;;);
}

const node = await createNode({
  watchdog: '1s',
  http: { listen: '127.0.0.1:0', token: 'a-token-that-only-this-test-knows' },
  ...JSON.parse(process.argv[2] as string),
  handlers: {
    endless: async () => {
      await sleep(1)
      spin()
    },
    leak: async () => {
      const rows: number[][] = []
      for (;;) {
        rows.push(new Array(250_000).fill(0.5))
        await sleep(50)
      }
    },
    stop: () => {
      console.log('stopping')
      process.kill(process.pid, 'SIGSTOP')
    },
    wait: () => void spawnSync('sleep', ['2']),
    exit: () => {
      spawnSync('sleep', ['1'])
      process.exit(7)
    },
  },
})
console.log(JSON.stringify({ url: node.http?.url }))
