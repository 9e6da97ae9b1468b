/**
 * An order workflow: charge the customer, wait for approval over HTTP, ship each item, and refund if shipping
 * fails. A new handler version is deployed while an order is waiting. Run it with `node examples/order.ts`.
 */

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createNode, type Node, NonRetryableError, type Run, type RunView } from '../src/index.ts'

interface Order {
  readonly customer: string
  readonly items: readonly string[]
}

/** A fake bank that deduplicates payments by the step's idempotency key. */
const payments = new Map<string, string>()
const bank = {
  charge(key: string, customer: string): string {
    payments.set(key, customer)
    console.log(`charged ${customer}`)
    return key
  },
  refund(payment: string): void {
    console.log(`refunded ${payments.get(payment)}`)
    payments.delete(payment)
  },
}

/** The first step of both handler versions. */
async function pay(run: Run<Order>): Promise<void> {
  const { customer } = run.payload
  await run.step('charge', ({ idempotencyKey }) => bank.charge(idempotencyKey, customer), {
    undo: payment => bank.refund(payment),
  })
}

async function firstVersion(run: Run<Order>): Promise<unknown> {
  await pay(run)
  await run.waitFor('approved', { timeout: '7 days' })
  return 'this version ships nothing yet'
}

async function secondVersion(run: Run<Order>): Promise<{ approvedBy: string; parcels: string[] }> {
  await pay(run)
  // Orders that started on version 1 skip this step.
  if (run.version >= 2) await run.step('reserve', () => console.log(`reserved for ${run.payload.customer}`))
  const { by } = await run.waitFor<{ by: string }>('approved', { timeout: '7 days' })
  const parts = run.payload.items.map(item => ({ name: 'ship', payload: item, retry: false }) as const)
  try {
    return { approvedBy: by, parcels: await run.all<string>(parts) }
  } catch (error) {
    // Failing permanently runs the `undo` of each completed step, which refunds the payment.
    throw new NonRetryableError(`not shipped: ${(error as Error).message}`, { cause: error })
  }
}

function ship(run: Run<string>): string {
  if (run.payload === 'moon') throw new Error('no parcel is large enough for a moon')
  return `a parcel with ${run.payload}`
}

/** Calls the HTTP API, as a web app, a chat bot or a program in another language would. */
async function call(
  { http }: Pick<Node, 'http'>,
  method: string,
  path: string,
  body?: object,
): Promise<{ run: RunView }> {
  const headers = { authorization: `Bearer ${http?.token}`, 'content-type': 'application/json' }
  const response = await fetch(`${http?.url}/v1/tasks/${path}`, {
    method,
    headers,
    ...(body === undefined ? {} : { body: JSON.stringify(body) }),
  })
  if (!response.ok) throw new Error(await response.text())
  return (await response.json()) as { run: RunView }
}

async function waits(node: Pick<Node, 'task' | 'runs'>, order: string): Promise<void> {
  while ((await node.task(order))?.state !== 'waiting') await new Promise(done => setTimeout(done, 20))
  const [run] = await node.runs(order)
  const steps = run?.steps?.map(({ name, state }) => `${name} ${state}`)
  console.log(`${order}: ${steps?.join(', ')}`)
}

const dataDir = mkdtempSync(join(tmpdir(), 'carillon-order-'))
const options = { dataDir, http: '127.0.0.1:0', log: false } as const
try {
  const before = await createNode(options)
  before.handle('order', firstVersion)
  await before.schedule({ id: 'tea', name: 'order', payload: { customer: 'Ann', items: ['tea', 'cups'] } })
  await waits(before, 'tea')
  await before.close()

  console.log('deployed the second version')
  const after = await createNode({ ...options, handlers: { ship } })
  after.handle('order', secondVersion, { version: 2 })
  await after.schedule({ id: 'sky', name: 'order', payload: { customer: 'Bob', items: ['star', 'moon'] } })
  await waits(after, 'sky')
  for (const order of ['tea', 'sky']) {
    // Approve the order.
    await call(after, 'POST', `${order}/messages`, { name: 'approved', value: { by: 'Cleo' } })
    const { run } = await call(after, 'GET', `${order}/result?wait=30s`)
    console.log(`${order} ${run.state}: ${run.error?.message ?? JSON.stringify(run.result)}`)
  }
  await after.close()
} finally {
  rmSync(dataDir, { recursive: true, force: true })
}
