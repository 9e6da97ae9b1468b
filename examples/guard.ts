/**
 * Protects external side effects against three failures: a lost response, a handler that fails after its commit,
 * and a stale attempt that finishes after a newer attempt. Run it with `node examples/guard.ts`.
 */

import { once as event } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { DatabaseSync } from 'node:sqlite'
import { createNode, type Run } from '../src/index.ts'
import { fetchOnce, guardTables, latest, once } from '../src/integrations/guard/index.ts'

/** A fake bank that deduplicates payments by Idempotency-Key and drops its first response. */
const payments = new Set<unknown>()
const bank = createServer((request, response) => {
  const key = request.headers['idempotency-key']
  const isKnown = payments.has(key)
  payments.add(key)
  console.log(isKnown ? 'bank: duplicate payment ignored' : 'bank: paid, but the response was lost')
  if (isKnown) response.end('paid')
  else request.socket.destroy()
})
bank.listen(0, '127.0.0.1')
await event(bank, 'listening')
const { port } = bank.address() as AddressInfo

const db = new DatabaseSync(':memory:')
db.exec('create table parcels (item text); create table prices (item text primary key, price integer)')
db.exec("insert into prices values ('tea', 5)")

async function pay(run: Run): Promise<void> {
  const response = await fetchOnce(run, `http://127.0.0.1:${port}/payments`, { method: 'POST', body: 'tea' })
  console.log(`pay: ${await response.text()}`)
}

function ship(run: Run): void {
  db.exec('begin immediate')
  if (once(db, run)) {
    db.prepare('insert into parcels values (?)').run('tea')
    console.log('ship: one parcel')
  } else console.log(`ship: attempt ${run.attempt} skips the duplicate`)
  db.exec('commit')
  if (run.attempt === 1) throw new Error('simulated failure after the commit')
}

const newer = Promise.withResolvers<void>()
const older = Promise.withResolvers<void>()

async function price(run: Run): Promise<void> {
  const found = run.attempt === 1 ? 6 : 7
  // Simulates a suspended process, which misses its timeout and later continues where it stopped.
  if (run.attempt === 1) await newer.promise
  db.exec('begin immediate')
  if (latest(db, run)) {
    db.prepare('update prices set price = ?').run(found)
    console.log(`price: attempt ${run.attempt} writes ${found}`)
  } else console.log(`price: attempt ${run.attempt} arrives late with ${found} and is rejected`)
  db.exec('commit')
  ;(run.attempt === 1 ? older : newer).resolve()
}

const node = await createNode({ store: 'memory', handlers: { pay, ship, price }, log: false })
await guardTables(node, db)
await (await node.schedule({ name: 'pay' })).result()
await (await node.schedule({ name: 'ship', retry: { base: '10ms' } })).result()
const task = { name: 'price', guarantee: 'exactly-once', timeout: '300ms', retry: { base: '10ms' } } as const
await (await node.schedule(task)).result()
await older.promise
console.log('payments', payments.size, 'parcels', db.prepare('select * from parcels').all().length)
console.log('the price of tea is', db.prepare('select price from prices').get()?.price)
await node.close()
db.close()
bank.close()
