/** A handler that hits a rate limit once, and then fails. */

import { RateLimitError } from '../../src/api/limits/rate-limit-error.ts'

let calls = 0

export default function call(): never {
  if (++calls === 1) throw new RateLimitError({ retryAfter: 100 })
  throw Object.assign(new Error('down'), { calls })
}
