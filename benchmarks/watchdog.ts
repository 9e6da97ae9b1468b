/** Counts how often the watchdog names the handler that blocks the event loop, among busy innocent handlers. */

import { execFileSync, spawnSync } from 'node:child_process'
import { url as debuggerUrl } from 'node:inspector'
import type { Run } from '../src/index.ts'
import type { Benchmark } from './benchmark.ts'
import { createNode } from './built-package.ts'
import { sleep } from './measure.ts'

const BLOCK_MS = 2000

function compute(cpuMs: number): void {
  const before = process.cpuUsage()
  while (process.cpuUsage(before).user < cpuMs * 1000) for (let i = 0; i < 100_000; i++);
}

function computeLater(): Promise<void> {
  return new Promise(resolve => setImmediate(() => resolve(compute(BLOCK_MS))))
}

const BLOCKERS: Record<string, (run: Run) => unknown> = {
  // This comes first, because nothing may depend on an earlier block.
  returnsAfterNativeCall: async () => {
    await sleep(5)
    spawnSync('sleep', [String(BLOCK_MS / 1000)])
  },
  immediately: () => compute(BLOCK_MS),
  afterAwait: async () => {
    await sleep(5)
    compute(BLOCK_MS)
  },
  inStep: run => run.step('compute', () => compute(BLOCK_MS)),
  inSystemCall: async () => {
    await sleep(5)
    execFileSync('sleep', [String(BLOCK_MS / 1000)])
  },
  awaitsAfterNativeCall: async () => {
    const later = sleep(50)
    await sleep(5)
    spawnSync('sleep', [String(BLOCK_MS / 1000)])
    await later
  },
  inAtomicsWait: async () => {
    await sleep(5)
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, BLOCK_MS)
  },
  inTimeout: async () => {
    setTimeout(() => execFileSync('sleep', [String(BLOCK_MS / 1000)]), 5)
    await sleep(50)
  },
  inHelpersImmediate: async () => {
    await computeLater()
    await sleep(5)
  },
  nativeCallInTimeout: () =>
    new Promise<void>(resolve =>
      setTimeout(() => {
        spawnSync('sleep', [String(BLOCK_MS / 1000)])
        resolve()
      }, 5),
    ),
}

export const watchdog: Benchmark = {
  name: 'watchdog',
  about: 'how often the handler that blocks the event loop is named',
  async run({ quick, say }) {
    const names = Object.keys(BLOCKERS)
    const trials = quick ? names.length : 20
    const innocent = async ({ signal }: Run): Promise<void> => {
      while (!signal.aborted) {
        compute(1)
        await sleep(5)
      }
    }
    const handlers: typeof BLOCKERS = { ...BLOCKERS, innocent }
    const node = await createNode({ store: 'memory', watchdog: '1s', log: false, handlers })
    await node.schedule([{ name: 'innocent' }, { name: 'innocent' }])
    let named = 0
    let misnamed = 0
    for (let i = 0; i < trials; i++) {
      const name = names[i % names.length] as string
      const from = Date.now()
      await (await node.schedule({ name })).result()
      await sleep(300)
      const { incidents = [] } = await node.status()
      for (const { handler, text } of incidents.filter(({ at }) => at > from - BLOCK_MS / 2)) {
        say(text)
        if (handler === name) named++
        else if (handler !== undefined) misnamed++
      }
    }
    await node.close({ graceMs: 0 })
    return [
      { name: 'blocks', n: trials, named, misnamed, debuggingPorts: debuggerUrl() === undefined ? 0 : 1 },
    ]
  },
}
