import { expect, test } from 'vitest'
import { Connection } from '../../../../../src/adapters/stores/databases/postgres/connection.ts'

test('an urgent operation overtakes the queued ones, but not the one in progress', async () => {
  const done = async (): Promise<void> => undefined
  const client = { connection: { stream: { destroy: done } }, connect: done, end: done, on: done }
  const connection = new Connection({ newClient: () => client })
  const order: string[] = []
  const [started, gate] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  connection.use(async () => {
    started.resolve()
    await gate.promise
    order.push('in progress')
  })
  await started.promise
  for (const name of ['send', 'receive', 'renew'])
    connection.use(async () => order.push(name), name === 'renew')
  gate.resolve()
  await connection.close()
  expect(order).toEqual(['in progress', 'renew', 'send', 'receive'])
})
