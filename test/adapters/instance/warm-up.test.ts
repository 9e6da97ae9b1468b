import { expect, test } from 'vitest'
import { warmUp } from '../../../src/adapters/instance/warm-up.ts'
import { SystemClock } from '../../../src/adapters/system/system-clock.ts'

// The launcher ignores a failed warm-up, so only this test would notice one.
test('the warm-up starts, uses and restarts its engine without an error', async () => {
  await expect(warmUp(new SystemClock(), async () => undefined)).resolves.toBeUndefined()
})
