import fc from 'fast-check'
import { expect, test } from 'vitest'
import { splitRetryHint } from '../../../src/model/wire/retry-hint.ts'
import { errorText } from '../../../src/model/wire/worker-protocol.ts'

test('any error is separated from its hint', () => {
  const hints = fc.oneof(fc.constant({}), fc.record({ delayMs: fc.nat() }), fc.record({ pauseMs: fc.nat() }))
  fc.assert(
    fc.property(
      hints,
      fc.string({ unit: fc.constantFrom('a', '"', 'é', '🔔') }),
      fc.constantFrom(1, 400),
      (hint, name, repeats) => {
        const thrown = { name, message: 'a long message'.repeat(repeats) }
        const { error, ...found } = splitRetryHint(Buffer.from(errorText({ ...hint, ...thrown })))
        expect([found, Buffer.from(error).toString()]).toEqual([hint, errorText(thrown)])
      },
    ),
  )
})
