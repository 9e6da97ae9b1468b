/** A rollback that an outage prevents stays pending until it succeeds. */

import { describe, expect, test } from 'vitest'
import type { Run } from '../../../src/api/handlers/run.ts'
import { meshOf } from '../meshes.ts'

/** Starts an order, and returns once the card is charged and a database outage has begun. */
async function orderInOutage({
  nodes = 1,
  isStrict = false,
  failsAt = 'start',
  receipt = 'receipt',
  name = 'order',
}) {
  const database = { isDown: false }
  const did: string[] = []
  const undoKeys = new Set<string>()
  const connect = (): void => {
    if (database.isDown) throw new Error('connection refused')
  }
  const order = async (run: Run) => {
    if (failsAt === 'start') connect()
    await run.step('reserve', () => 1, { undo: () => did.push('release') })
    if (failsAt === 'middle') connect()
    await run.step('charge', () => did.push('charge') && receipt, {
      undo: (stored, { idempotencyKey }) => {
        undoKeys.add(idempotencyKey)
        connect()
        did.push(stored === receipt ? 'refund' : 'wrong refund')
      },
    })
    await run.sleep('5s')
    connect()
    await run.step('ship', () => did.push('ship'))
  }
  const parent = (run: Run) => run.all([{ name: 'order', retry: false }])
  const mesh = await meshOf({ nodes, handlers: { order, parent } })
  await mesh.node.schedule({
    id: 'a',
    name,
    retry: false,
    guarantee: isStrict ? 'exactly-once' : 'at-least-once',
  })
  await mesh.advance('2s')
  database.isDown = true
  const recoverAfter = async (duration: '20s' | '2d'): Promise<void> => {
    await mesh.advance(duration)
    database.isDown = false
  }
  return { mesh, database, did, undoKeys, recoverAfter }
}

describe.each([{ nodes: 1 }, { nodes: 3, isStrict: true }])('with $nodes nodes', setup => {
  test.each(['start', 'middle', 'undo'])('a rollback that fails at the %s finishes later', async failsAt => {
    const { mesh, did, undoKeys, recoverAfter } = await orderInOutage({ ...setup, failsAt })
    await recoverAfter('20s')
    expect(await mesh.node.runs('a')).toMatchObject([{ state: 'failed' }])
    mesh.crash(0)
    await mesh.restart(0)
    await mesh.advance('1m')
    expect([did.toSorted(), undoKeys.size]).toEqual([['charge', 'refund', 'release'], 1])
  })

  test.each([{}, { from: 'charge' }])('retry(%j) cancels a rollback that has not begun', async options => {
    const { mesh, did, recoverAfter } = await orderInOutage(setup)
    await recoverAfter('20s')
    await mesh.node.retry('a', options)
    await mesh.advance('1m')
    expect(did).toEqual('from' in options ? ['charge', 'charge', 'ship'] : ['charge', 'ship'])
  })
})

test.each(['start', 'undo'])(
  'the clean-up of a cancelled run outlasts an outage at the %s',
  async failsAt => {
    const { mesh, did, recoverAfter } = await orderInOutage({ failsAt })
    await mesh.node.cancel('a')
    await recoverAfter('20s')
    await mesh.advance('1m')
    expect(did.toSorted()).toEqual(['charge', 'refund', 'release'])
  },
)

test('a retry after the rollback starts over, and can get its own rollback', async () => {
  const { mesh, database, did, recoverAfter } = await orderInOutage({})
  await recoverAfter('20s')
  await mesh.advance('20s')
  expect(await mesh.node.retry('a', { dryRun: true })).toMatchObject({ kept: [] })
  await mesh.node.retry('a')
  await mesh.advance('2s')
  database.isDown = true
  await recoverAfter('20s')
  await mesh.advance('1m')
  expect(did).toEqual(['charge', 'refund', 'release', 'charge', 'refund', 'release'])
})

test('a parent that retries its child cancels the pending rollback', async () => {
  const { mesh, did, recoverAfter } = await orderInOutage({ name: 'parent' })
  await recoverAfter('20s')
  await mesh.node.retry('a')
  await mesh.advance('1m')
  expect(did).toEqual(['charge', 'ship'])
})

test('cancelling the dead letter keeps the rollback and its large results', async () => {
  const { mesh, did, recoverAfter } = await orderInOutage({ receipt: 'x'.repeat(200_000) })
  await recoverAfter('20s')
  await mesh.node.cancel('a')
  await mesh.advance('1m')
  expect(did).toEqual(['charge', 'refund', 'release'])
})

test('a rollback that fails for more than a day becomes a dead letter that can be retried', async () => {
  const { mesh, did, recoverAfter } = await orderInOutage({})
  await recoverAfter('2d')
  const id = (await mesh.node.runs('a'))[0]?.rollbackTask as string
  expect(await mesh.node.task(id)).toMatchObject({ state: 'dead' })
  await mesh.node.retry(id)
  await mesh.advance('1m')
  expect(did).toEqual(['charge', 'refund', 'release'])
})

test('a dry run lists no step as kept if only the pending rollback has called an undo function', async () => {
  let failsAt: 'start' | 'undo' | undefined
  const did: string[] = []
  const undo = (): void => {
    did.push('refund')
    if (failsAt === 'undo') throw new Error('connection reset')
  }
  const order = async (run: Run): Promise<void> => {
    if (failsAt === 'start') throw new Error('connection refused')
    await run.step('charge', () => did.push('charge'), { undo })
    await run.sleep('5s')
  }
  const mesh = await meshOf({ nodes: 1, handlers: { order } })
  await mesh.node.schedule({ id: 'a', name: 'order', retry: false })
  await mesh.advance('2s')
  failsAt = 'start'
  await mesh.advance('20s')
  failsAt = 'undo'
  await mesh.until(() => did.includes('refund'))
  await mesh.advance('1m')

  const plan = await mesh.node.retry('a', { dryRun: true })
  failsAt = undefined
  await mesh.node.retry('a')
  await mesh.advance('10m')
  expect(did.filter(action => action === 'charge')).toHaveLength(2)
  expect(plan).toMatchObject({ kept: [] })
})
