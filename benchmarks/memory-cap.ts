/** Runs a Node.js script under a memory limit, as a container would. This needs Linux. */

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, rmdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { createCgroup } from './cgroups.ts'

const SAMPLE_INTERVAL_MS = 50

/**
 * Kills the script with SIGKILL as soon as it sends a message, and returns that message. `peakMib` is the anonymous
 * resident memory, which the kernel cannot reclaim. A cap of 0 means no limit.
 */
export async function runCapped<T>(
  args: readonly string[],
  capMib: number,
): Promise<T & { peakMib: number }> {
  const group = capMib === 0 ? '' : createGroup(capMib)
  const script = `${group === '' ? '' : 'echo $$ > "$0/cgroup.procs" && '}exec "$@"`
  const child = spawn('sh', ['-c', script, group, process.execPath, ...args], {
    stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
  })
  let peakMib = 0
  let message: T | undefined
  const sampler = setInterval(() => {
    const kib = /RssAnon:\s+(\d+)/.exec(readFileSync(`/proc/${child.pid}/status`, 'utf8'))?.[1]
    peakMib = Math.max(peakMib, Number(kib ?? 0) / 1024)
  }, SAMPLE_INTERVAL_MS)
  child.once('message', received => {
    message = received as T
    child.kill('SIGKILL')
  })
  const [code, signal] = await once(child, 'exit')
  clearInterval(sampler)
  if (group !== '') rmdirSync(group)
  if (message === undefined)
    throw new Error(
      `The process ended early with ${signal ?? `code ${code}`}, at ${Math.round(peakMib)} MiB.`,
    )
  return { ...message, peakMib }
}

function createGroup(capMib: number): string {
  try {
    const group = createCgroup('memory')
    writeFileSync(join(group, 'memory.limit_in_bytes'), String(capMib * 2 ** 20))
    return group
  } catch (cause) {
    throw new Error('A memory cap needs a writable version 1 cgroup. Pass --cap 0 to only measure.', {
      cause,
    })
  }
}
