/** Runs the guard example as a separate process. */

import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { ROOT } from '../architecture/source.ts'

test('the guard example stays correct despite a lost response and a stale attempt', async () => {
  const { stdout } = await promisify(execFile)(process.execPath, [join(ROOT, 'examples/guard.ts')])
  expect(stdout.trimEnd().split('\n')).toEqual([
    'bank: paid, but the response was lost',
    'bank: duplicate payment ignored',
    'pay: paid',
    'ship: one parcel',
    'ship: attempt 2 skips the duplicate',
    'price: attempt 2 writes 7',
    'price: attempt 1 arrives late with 6 and is rejected',
    'payments 1 parcels 1',
    'the price of tea is 7',
  ])
})
