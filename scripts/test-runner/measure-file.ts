/** A Vitest setup file. It measures each test file, including its imports, threads and child processes. */

import { afterAll, expect } from 'vitest'
import { childrenCpuSeconds } from './cpu-time.ts'
import { relativePath } from './step.ts'
import { sendEvent } from './vitest-report.ts'

const startedAt = process.uptime()
const cpuSecondsBefore = cpuSeconds()
const file = relativePath(expect.getState().testPath as string)

afterAll(() => {
  sendEvent({
    name: file,
    wallSeconds: process.uptime() - startedAt,
    cpuSeconds: cpuSeconds() - cpuSecondsBefore,
  })
})

function cpuSeconds(): number {
  const { user, system } = process.cpuUsage()
  return (user + system) / 1e6 + (childrenCpuSeconds() ?? 0)
}
