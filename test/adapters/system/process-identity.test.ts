import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { expect, test } from 'vitest'
import { isProcessAlive, processStart } from '../../../src/adapters/system/process-identity.ts'
import { isPosix } from '../../support/platform.ts'

test.runIf(isPosix)("a process's start time is stable, and undefined after it exits", async () => {
  const child = spawn(process.execPath, ['-e', 'process.title = "a) b ("; setTimeout(() => {}, 60_000)'])
  await once(child, 'spawn')
  const pid = child.pid!
  const start = processStart(pid)
  expect(start).toMatch(/\d/)
  expect([processStart(pid), isProcessAlive(pid, start), isProcessAlive(pid, undefined)]).toEqual([
    start,
    true,
    true,
  ])
  child.kill('SIGKILL')
  await once(child, 'exit')
  expect([processStart(pid), isProcessAlive(pid, start), isProcessAlive(pid, undefined)]).toEqual([
    undefined,
    false,
    false,
  ])
})

test.runIf(isPosix)('a reused pid is detected by its start time', () => {
  expect(isProcessAlive(process.pid, processStart(process.ppid))).toBe(false)
  expect(isProcessAlive(process.pid, processStart(process.pid))).toBe(true)
})
