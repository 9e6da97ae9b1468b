/** A step of `run.each()` can remove its own item from the page. */

import { expect, test } from 'vitest'
import { meshOf } from '../meshes.ts'

async function collect({ interrupt, failing = 3, extra = {}, key }) {
  const invoices = [1, 2, 3, 4, 5, 6].map(id => ({ id, isPaid: false }))
  const [payments, receipts] = [[], []]
  const unpaid = (after = 0) => {
    const rows = invoices.filter(({ id, isPaid }) => !isPaid && id > after).slice(0, 4)
    return { items: rows.map(({ id }) => ({ id, ...extra })), cursor: rows.at(-1)?.id }
  }
  const work = async run => {
    for await (const { id } of run.each('invoices', unpaid, { key })) {
      await run.step('pay', () => {
        invoices[id - 1].isPaid = true
        payments.push(id)
      })
      if (id === failing) await interrupt(run)
      await run.step('receipt', () => void receipts.push(id))
    }
  }
  const mesh = await meshOf({ nodes: 1, handlers: { work } })
  await mesh.node.schedule({ id: 'a', name: 'work' })
  await mesh.advance('10m')
  return { mesh, payments, receipts }
}

const INTERRUPTS = {
  'two retries': run => (run.attempt < 3 ? Promise.reject(new Error('Busy')) : undefined),
  'a sleep': run => run.sleep('1m'),
}

test.each(Object.keys(INTERRUPTS).flatMap(name => [1, 3, 4, 6].map(failing => [failing, name])))(
  'item %d finishes after %s, and no step repeats',
  async (failing, name) => {
    const { mesh, payments, receipts } = await collect({ interrupt: INTERRUPTS[name], failing })
    expect(await mesh.node.runs('a')).toMatchObject([{ state: 'completed' }])
    expect([payments.join(''), receipts.join('')]).toEqual(['123456', '123456'])
  },
)

test('an item that cannot be stored fails the run, unless the user skips the item', async () => {
  const { mesh, receipts } = await collect({ interrupt: INTERRUPTS['a sleep'], extra: { tags: new Set() } })
  expect(await mesh.node.runs('a')).toMatchObject([{ state: 'failed', error: { code: 'INVALID' } }])
  expect(receipts).toEqual([1, 2])
  await mesh.node.retry('a', { ignoreStepChanges: true })
  await mesh.advance('10m')
  expect(receipts).toEqual([1, 2, 4, 5, 6])
})

test('the key function never receives the JSON form of an item', async () => {
  const key = ({ id, due }) => id + due.getTime()
  const { receipts } = await collect({
    interrupt: INTERRUPTS['two retries'],
    extra: { due: new Date(0) },
    key,
  })
  expect(receipts.join('')).toBe('123456')
})

test('an item that a step moves within its page repeats no step', async () => {
  const rows = [1, 2, 3].map(id => ({ id }))
  const calls = []
  const work = async run => {
    for await (const { id } of run.each('rows', () => ({ items: rows }))) {
      await run.step('touch', () => {
        calls.push(id)
        if (id === 1) rows.push(rows.shift())
      })
      if (id === 1) await run.sleep('1m')
    }
  }
  const mesh = await meshOf({ nodes: 1, handlers: { work } })
  await mesh.node.schedule({ name: 'work' })
  await mesh.advance('2m')
  expect(calls).toEqual([1, 2, 3])
})

test('a step beside a loop does not belong to the first item', async () => {
  const mesh = await meshOf({ nodes: 1 })
  const executed = []
  mesh.node.handle('work', async run => {
    const step = name => run.step(name, () => void executed.push(name))
    const loop = async () => {
      for await (const { id } of run.each('rows', () => ({ items: [{ id: 1 }, { id: 2 }] }))) {
        await Promise.all(['a', 'b'].map(part => mesh.sleep(100).then(() => step(`${part}${id}`))))
        await step(`c${id}`)
      }
    }
    const beside = async () => {
      await mesh.sleep(50)
      await step('beside')
    }
    await Promise.all([loop(), beside()])
    await run.sleep('1m')
  })
  await mesh.node.schedule({ id: 'a', name: 'work' })
  const { state } = await mesh.until(mesh.node.result('a'), { within: '5m' })
  expect([state, ...executed]).toEqual(['completed', 'beside', 'a1', 'b1', 'c1', 'a2', 'b2', 'c2'])
})
