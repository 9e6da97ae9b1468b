/** The example of an order in steps, run as its reader would. */

import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { ROOT } from '../architecture/source.ts'

test('an order is charged once, though its handler is replaced, and refunded if it can not be shipped', async () => {
  const { stdout } = await promisify(execFile)(process.execPath, [join(ROOT, 'examples/order.ts')])
  expect(stdout.trimEnd().split('\n')).toEqual([
    'charged Ann',
    'tea: charge completed, approved waiting',
    'deployed the second version',
    'charged Bob',
    'reserved for Bob',
    'sky: charge completed, reserve completed, approved waiting',
    'tea completed: {"approvedBy":"Cleo","parcels":["a parcel with tea","a parcel with cups"]}',
    'refunded Bob',
    'sky failed: not shipped: 1 of 2 child tasks failed. First error: no parcel is large enough for a moon',
  ])
})
