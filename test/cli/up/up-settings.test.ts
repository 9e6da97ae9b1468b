import { expect, test } from 'vitest'
import { parseLimitFlags } from '../../../src/cli/up/up-settings.ts'

test('handler limits are parsed and accumulate per handler', () => {
  expect(
    parseLimitFlags([
      'mail=100/m',
      'mail=1000 waiting',
      'report=2 per tenant',
      'command=1',
      'a=5/s per tenant',
    ]),
  ).toEqual({
    mail: [{ rate: '100/m' }, { waiting: 1000 }],
    report: [{ concurrency: 2, per: 'tenant' }],
    command: [{ concurrency: 1 }],
    a: [{ rate: '5/s', per: 'tenant' }],
  })
})

test('a malformed limit is rejected with the expected format', () => {
  for (const text of ['mail', 'mail=', '=5', 'mail=five', 'mail=5/s waiting', 'mail=5 for tenants'])
    expect(() => parseLimitFlags([text]), text).toThrow('must look like HANDLER=5')
})
