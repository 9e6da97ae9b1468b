import { onTestFinished, vi } from 'vitest'
import { CircuitForwarder } from '../../../../src/protocols/relay/forwarder.ts'

/** Makes every node decline to relay until the test ends, so that a blocked link stays missing. */
export function withoutRelays(): void {
  const spy = vi.spyOn(CircuitForwarder.prototype, 'canReach').mockReturnValue(false)
  onTestFinished(() => spy.mockRestore())
}
