/**
 * A shop with a workflow and a long-running consumer, in which one of three bugs can be planted. As a program, this
 * file takes a list of seeds and runs the corrected shop.
 */

import assert from 'node:assert/strict'
import type { Run } from '../../../src/index.ts'
import { createTestMesh } from '../../../testing/index.ts'

/** The error message with which `chaos()` must report each bug. */
export const SYMPTOMS = {
  'a side effect outside a step': /^order-\d was charged for invoice \d+, but its email names invoice \d+/,
  'a deploy that renames a step': /^0 of 6 orders were shipped/,
  'a handler that ignores run.signal': /^2 consumers are reading the feed[\s\S]*a partition isolates/,
} as const
export type Bug = keyof typeof SYMPTOMS

const ORDERS = Array.from({ length: 6 }, (_, i) => `order-${i}`)

export async function runShop(seed: number, bug?: Bug): Promise<void> {
  const shipped = new Map<string, { charged: number; mailed: number }>()
  const readers = new Set<Run>()
  let invoiceCount = 0
  const createInvoice = (): number => ++invoiceCount
  const orderWith = (step: string, options: { was?: string }) => async (run: Run) => {
    const invoice =
      bug === 'a side effect outside a step' ? createInvoice() : await run.step('invoice', createInvoice)
    const charged = await run.step(step, () => invoice, options)
    const mailed = await run.step('email', () => mesh.sleep('5s').then(() => invoice))
    await run.sleep('1h', { name: 'packing' })
    await run.step('ship', () => void shipped.set(run.taskId, { charged, mailed }))
  }
  const consume = async (run: Run): Promise<void> => {
    for (;;) {
      if (bug !== 'a handler that ignores run.signal') run.signal.throwIfAborted()
      readers.add(run)
      await mesh.sleep('1s')
    }
  }

  const handlers = { order: orderWith('charge', {}), consume }
  await using mesh = await createTestMesh({ nodes: 3, seed, handlers, handlerMs: 60_000 })
  await mesh.node.schedule({ id: 'feed', name: 'consume', timeout: '1h' })
  for (const [i, id] of ORDERS.entries())
    await mesh.node.schedule({ id, name: 'order', guarantee: 'exactly-once', after: 1000 + i * 6000 })

  const check = async (): Promise<void> => {
    readers.clear()
    // A run that two crashes have interrupted waits in quarantine.
    await mesh.until(() => readers.size > 0, { within: '20m' })
    await mesh.advance('2s')
    assert.ok(readers.size === 1, `${readers.size} consumers are reading the feed`)
    await mesh.node.cancel('feed')

    await mesh.deploy({
      order: orderWith('pay', bug === 'a deploy that renames a step' ? {} : { was: 'charge' }),
    })
    await mesh.advance('2h')
    assert.ok(shipped.size === ORDERS.length, `${shipped.size} of ${ORDERS.length} orders were shipped`)
    for (const [id, { charged, mailed }] of shipped)
      assert.ok(
        charged === mailed,
        `${id} was charged for invoice ${charged}, but its email names invoice ${mailed}`,
      )
  }
  await mesh.chaos({ for: '40s', check, faults: seed % 3 === 0 ? ['partition'] : undefined })
}

if (import.meta.main)
  for (const seed of process.argv.slice(2)) {
    await runShop(Number(seed))
    console.log(seed)
  }
