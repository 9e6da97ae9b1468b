/** A node process whose handlers block the event loop or exhaust the heap. It takes JSON options (see node-process.ts). */

import { createHook } from 'node:async_hooks'
import { spawnSync } from 'node:child_process'
import { setTimeout as sleep } from 'node:timers/promises'
import { createNode } from '../../src/index.ts'
import { inMemoryByDefault } from './in-memory.ts'
import './bundled-threads.ts'

function spin(): never {
  for (;;);
}

/** Waits while the stack has room for only this many more frames. */
function waitNearOverflow(frames: number): void {
  const cell = new Int32Array(new SharedArrayBuffer(4))
  const descend = (): number => {
    try {
      const room = descend()
      if (room === frames) Atomics.wait(cell, 0, 0, 700)
      return room + 1
    } catch {
      return 1
    }
  }
  descend()
}

const node = await createNode(
  inMemoryByDefault({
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
      deep: async () => {
        for (const frames of [100, 400, 500, 600]) {
          waitNearOverflow(frames)
          await sleep(20)
        }
        process.exit(typeof new Error().stack === 'string' ? 7 : 8)
      },
      native: async () => {
        await sleep(1)
        spawnSync('sleep', ['2.5'])
      },
      nativeWithAsyncHooks: async () => {
        createHook({ before: () => undefined }).enable()
        await sleep(1)
        spawnSync('sleep', ['2.5'])
      },
      wait: () => void spawnSync('sleep', ['2']),
      exit: () => {
        spawnSync('sleep', ['1'])
        process.exit(7)
      },
    },
  }),
)
console.log(JSON.stringify({ url: node.http?.url }))
