/** Runs the order workflow example as a separate process. */

import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { ROOT } from '../architecture/source.ts'

test('the order example charges once across a redeployment and refunds if shipping fails', async () => {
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
