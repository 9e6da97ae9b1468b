/** Upper bounds on real time hold only on an idle machine, so only `npm run soak -- latency` enforces them. */

import assert from 'node:assert/strict'

export function checkLatencyInSoak(actualMs: number, boundMs: number): void {
  if (process.env.CARILLON_CHECK_LATENCY !== '1') return
  assert.ok(
    actualMs < boundMs,
    `The latency was ${Math.round(actualMs)} ms, but must be below ${boundMs} ms.`,
  )
}
