import { pbkdf2 } from 'node:crypto'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { cpuMsOutsideThisThread } from '../../../src/adapters/system/cpu-time.ts'

test('the CPU time outside this thread includes the thread pool', async () => {
  const before = cpuMsOutsideThisThread()
  await promisify(pbkdf2)('password', 'salt', 200_000, 64, 'sha512')
  expect(cpuMsOutsideThisThread() - before).toBeGreaterThan(20)
})
