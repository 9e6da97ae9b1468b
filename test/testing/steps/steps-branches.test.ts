/** Parallel branches receive their own results, although they reach their steps in a different order on replay. */

import { expect, test } from 'vitest'
import type { Run } from '../../../src/api/handlers/run.ts'
import { meshOf } from '../meshes.ts'

const CUSTOMERS = ['ann', 'bob', 'eve']

interface Tools {
  readonly run: Run
  readonly isReplay: boolean
  /** Works outside of steps. The customers finish in reverse order on replay. */
  lookUp(customer: string): Promise<void>
  charge(customer: string, name?: string, ms?: number): Promise<string>
}

async function billed(bill: (tools: Tools) => Promise<unknown>) {
  const mesh = await meshOf()
  const charged: string[] = []
  let invocations = 0
  mesh.node.handle('bill', async run => {
    const isReplay = ++invocations > 1
    const result = await bill({
      run,
      isReplay,
      lookUp: customer =>
        mesh.sleep(10 + 60 * (isReplay ? CUSTOMERS.toReversed() : CUSTOMERS).indexOf(customer)),
      charge: (customer, name = 'charge', ms = 1) =>
        run.step(name, async () => {
          charged.push(customer)
          await mesh.sleep(ms)
          return customer
        }),
    })
    await run.sleep('1m')
    return result
  })
  await mesh.node.schedule({ id: 'a', name: 'bill', retry: false })
  const { id, result } = await mesh.until(mesh.node.result('a'), { within: '1h' })
  await mesh.advance('10s')
  const isWarned = JSON.stringify(await mesh.node.logs(id)).includes("share the step name 'charge'")
  return { result, charged: charged.sort(), isWarned }
}

const CORRECT = { result: CUSTOMERS, charged: CUSTOMERS, isWarned: false }

test.each<[string, (tools: Tools, customer: string) => Promise<string>]>([
  ['one step', ({ charge }, customer) => charge(customer)],
  ['two steps', async ({ run, charge }, customer) => charge(await run.step('load', () => customer))],
  ['a step and a sleep', ({ run, charge }, customer) => charge(customer).finally(() => run.sleep('1m'))],
])('branches that share the names of %s keep their results', async (_, branch) => {
  const outcome = await billed(tools =>
    Promise.all(
      CUSTOMERS.map(async customer => {
        await tools.lookUp(customer)
        return await branch(tools, customer)
      }),
    ),
  )
  expect(outcome).toEqual(CORRECT)
})

test('branches with unique step names may be reordered', async () => {
  const outcome = await billed(async ({ isReplay, lookUp, charge }) => {
    const branches = (isReplay ? CUSTOMERS.toReversed() : CUSTOMERS).map(async customer => {
      await lookUp(customer)
      return charge(customer, `charge ${customer}`)
    })
    return (await Promise.all(branches)).sort()
  })
  expect(outcome).toEqual(CORRECT)
})

test('a sequential loop may repeat a step name', async () => {
  const outcome = await billed(async ({ lookUp, charge }) => {
    const receipts: string[] = []
    for (const customer of CUSTOMERS) receipts.push(await lookUp(customer).then(() => charge(customer)))
    return receipts
  })
  expect(outcome).toEqual(CORRECT)
})

test('overlapping branches that cannot be identified cause a warning', async () => {
  const { isWarned } = await billed(async ({ lookUp, charge }) => {
    const branches = CUSTOMERS.map(customer => lookUp(customer).then(() => charge(customer, 'charge', 500)))
    for (const branch of branches) await branch
  })
  expect(isWarned).toBe(true)
})
