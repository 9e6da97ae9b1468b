/**
 * Three real processes share 20 requests a second against a mock partner. The partner responds with 429 for ten seconds,
 * then each process is restarted, and one is killed. Requests are timed when they reach the partner, so the test
 * needs an idle machine.
 */

import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { freePort } from '../support/free-port.ts'

const CHILD = new URL('./shared-limits-child.ts', import.meta.url)
const RATE = 20
const OUTAGE_MS = 10_000
/** A longer gap between two requests is a pause, as after a change of the limit's coordinator. */
const PAUSE_MS = 2000
const USE_MIN = 0.9

export async function sharedLimits(): Promise<string[]> {
  const requests: number[] = []
  const failures: string[] = []
  let opensAt = 0
  const partner = createServer((_request, response) => {
    const now = performance.now()
    requests.push(now)
    if (now < opensAt) response.writeHead(429, { 'retry-after': Math.ceil((opensAt - now) / 1000) })
    response.end()
  })
  const port = await freePort()
  await once(partner.listen(port, '127.0.0.1'), 'listening')
  const dir = mkdtempSync(join(tmpdir(), 'carillon-limits-'))
  const addresses: string[] = []
  for (let i = 0; i < 3; i++) addresses.push(`127.0.0.1:${await freePort()}`)
  const children = new Map<string, ChildProcess>()
  const start = async (address: string): Promise<void> => {
    const dataDir = join(dir, String(addresses.indexOf(address)))
    const child = fork(CHILD, [`http://127.0.0.1:${port}`, dataDir, address, ...addresses])
    children.set(address, child)
    await once(child, 'message', { signal: AbortSignal.timeout(120_000) })
  }
  const restart = async (address: string, isKilled: boolean): Promise<void> => {
    const child = children.get(address) as ChildProcess
    if (isKilled) child.kill('SIGKILL')
    else child.disconnect()
    await once(child, 'exit')
    await start(address)
    await sleep(8000)
  }
  const phase = async (name: string, act: () => Promise<unknown>): Promise<void> => {
    const from = requests.length
    await act()
    if (requests.length === from) failures.push(`no request arrived in the phase "${name}"`)
    console.log(`${name}: ${describe(requests.slice(from))}`)
  }
  try {
    await Promise.all(addresses.map(start))
    await once(partner, 'request', { signal: AbortSignal.timeout(120_000) })
    await phase('steady', () => sleep(15_000))
    opensAt = performance.now() + OUTAGE_MS
    await phase('429', () => sleep(OUTAGE_MS))
    await phase('resumed', () => sleep(10_000))
    for (const address of addresses) await phase('deploy', () => restart(address, false))
    await phase('kill -9', () => restart(addresses[0] as string, true))
    await phase('recovered', () => sleep(15_000))
  } finally {
    await Promise.all([...children.values()].map(child => child.kill('SIGKILL') && once(child, 'exit')))
    partner.close()
    rmSync(dir, { recursive: true, force: true })
  }
  console.log(`total: ${describe(requests)}`)
  const { peak, use } = measure(requests)
  return [
    failures,
    peak <= RATE ? [] : `${peak} requests arrived within one second`,
    use >= USE_MIN ? [] : `only ${(100 * use).toFixed(1)}% of the rate was used outside the pauses`,
  ].flat()
}

function measure(times: readonly number[]): { peak: number; use: number; pauses: number[] } {
  const gaps = times.slice(1).map((at, i) => at - (times[i] as number))
  // The requests before a pause and before the end use up one more second of the limit.
  const activeMs = gaps.reduce((sum, gap) => sum + (gap > PAUSE_MS ? 1000 : gap), 1000)
  return {
    peak: Math.max(0, ...times.map(from => times.filter(at => at >= from && at < from + 1000).length)),
    use: times.length / ((RATE * activeMs) / 1000),
    pauses: gaps.filter(gap => gap > PAUSE_MS),
  }
}

function describe(times: readonly number[]): string {
  const { peak, use, pauses } = measure(times)
  const paused = pauses.map(ms => `${(ms / 1000).toFixed(1)} s`).join(', ') || 'none'
  return `${times.length} requests, peak ${peak}/s, ${(100 * use).toFixed(1)}% of the rate used, pauses: ${paused}`
}
