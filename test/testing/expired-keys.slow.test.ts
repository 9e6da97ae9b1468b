/** A key lasts for `keyTtl`, even if its task is a dead letter. The dead letter then moves to another ID. */

import { describe, expect, test } from 'vitest'
import { NonRetryableError, type Run } from '../../src/index.ts'
import { toExportedTask } from '../../src/model/task/options/export.ts'
import type { TestMesh } from '../../testing/index.ts'
import { listed } from '../node/fixture.ts'
import { meshOf } from './meshes.ts'

const TASK = { name: 'sync', key: 'account-17', keyTtl: '5m', retry: false } as const
const deadOf = (mesh: TestMesh) => listed(mesh.node.tasks({ state: 'dead' }))

/** The handler fails while `outage.isOn`, and records each attempt. */
async function meshInOutage(nodes = 1) {
  const outage = { isOn: true }
  const attempts: Array<{ payload: unknown; key: string }> = []
  const sync = (run: Run) => {
    attempts.push({ payload: run.payload, key: run.idempotencyKey })
    if (outage.isOn) throw new Error('The service is down')
    return run.payload
  }
  return { mesh: await meshOf({ nodes, handlers: { sync } }), outage, attempts }
}

describe.each([
  [1, 'at-least-once', 'at-least-once'],
  [3, 'at-least-once', 'at-least-once'],
  [3, 'exactly-once', 'exactly-once'],
  [3, 'exactly-once', 'at-least-once'],
  [3, 'at-least-once', 'exactly-once'],
] as const)('with %i nodes, a dead %s task and a new %s task', (nodes, before, guarantee) => {
  test('the key is free after keyTtl, and the dead letters survive a crash and can be retried or cancelled', async () => {
    const { mesh, outage, attempts } = await meshInOutage(nodes)
    const { id } = await mesh.node.schedule({ ...TASK, guarantee: before, payload: 'monday' })
    await mesh.advance('4m')
    expect((await mesh.node.schedule({ ...TASK, guarantee, payload: 'early' })).status).toBe('exists')
    await mesh.advance('2m')
    expect(await mesh.node.schedule({ ...TASK, guarantee, payload: 'tuesday' })).toMatchObject({
      id,
      status: 'created',
    })
    await mesh.advance('6m')
    outage.isOn = false
    await mesh.node.schedule({ ...TASK, guarantee, payload: 'wednesday' })
    await mesh.advance('5s')
    expect(attempts.map(({ payload }) => payload)).toEqual(['monday', 'tuesday', 'wednesday'])

    for (const index of mesh.nodes.keys()) {
      mesh.crash(index)
      await mesh.restart(index)
      await mesh.advance('15s')
    }
    const dead = await deadOf(mesh)
    expect(dead).toHaveLength(2)
    expect(await listed(mesh.node.tasks({ state: 'dead', key: TASK.key }))).toHaveLength(2)
    const [monday, tuesday] = ['monday', 'tuesday'].map(day => dead.find(({ payload }) => payload === day)!)
    expect(monday?.key).toBe(TASK.key)
    expect((await mesh.until(mesh.node.result(monday!.id))).error?.message).toBe('The service is down')
    expect(await mesh.node.bulk.count('retry', {})).toBe(2)
    expect(await listed(mesh.node.runs({ state: 'failed' }))).toHaveLength(2)

    expect(await mesh.node.cancel(tuesday!.id)).toBe(true)
    const retried = await mesh.until(mesh.node.result(await mesh.node.retry(monday!.id)))
    expect(retried).toMatchObject({ state: 'completed', result: 'monday' })
    expect(attempts.slice(3)).toEqual([attempts[0]])
    expect(await deadOf(mesh)).toEqual([])
    expect((await mesh.node.schedule({ ...TASK, guarantee })).status).toBe('exists')
  })
})

test.each([0, 1, 2])(
  'a dead letter exists once if node %i fails to commit the strict task that takes its key',
  async index => {
    const { mesh, outage } = await meshInOutage(3)
    await mesh.node.schedule({ ...TASK, payload: 'monday' })
    await mesh.advance('1h')
    outage.isOn = false
    const others = [0, 1, 2].filter(other => other !== index)
    const heal = mesh.partition([index], others)
    mesh.nodes[index]!.schedule({ ...TASK, guarantee: 'exactly-once' }).catch(() => undefined)
    await mesh.advance('500ms')
    mesh.crash(index)
    await mesh.advance('1m')
    heal()
    await mesh.restart(index)
    await mesh.advance('2m')
    expect(await deadOf(mesh)).toMatchObject([{ payload: 'monday' }])
  },
)

test('a keyTtl of 0 frees the key as soon as the task has ended', async () => {
  const { mesh, outage } = await meshInOutage()
  for (const isOn of [true, false, false]) {
    outage.isOn = isOn
    const task = await mesh.node.schedule({ ...TASK, keyTtl: 0 })
    expect(task.status).toBe('created')
    await mesh.until(mesh.node.result(task.id))
  }
})

test('a dead letter holds its key for a keyTtl beyond the retention of dead letters', async () => {
  const { mesh } = await meshInOutage()
  await mesh.node.schedule({ ...TASK, keyTtl: '40d' })
  await mesh.advance('39d')
  expect((await mesh.node.schedule(TASK)).status).toBe('exists')
  await mesh.advance('2d')
  expect((await mesh.node.schedule(TASK)).status).toBe('created')
})

test('a moved dead letter expires 30 days after its failure', async () => {
  const { mesh, outage } = await meshInOutage()
  await mesh.node.schedule(TASK)
  await mesh.advance('20d')
  outage.isOn = false
  expect((await mesh.node.schedule(TASK)).status).toBe('created')
  await mesh.advance('9d')
  expect(await deadOf(mesh)).toHaveLength(1)
  await mesh.advance('2d')
  expect(await deadOf(mesh)).toEqual([])
})

test('a call that creates no task leaves the dead letter in place', async () => {
  const { mesh } = await meshInOutage()
  const { id } = await mesh.node.schedule(TASK)
  await mesh.advance('1h')
  expect((await mesh.node.schedule({ ...TASK, every: '1m', end: mesh.now - 1000 })).status).toBe('exists')
  expect(await deadOf(mesh)).toMatchObject([{ id }])
})

test.each([
  ['a FIFO task', { inOrder: true, tenant: 'acme' }],
  ['a recurring task', { every: '1m', max: 2 }],
  ['a debounced task', { debounce: '1s', keyTtl: undefined }],
])('the dead letter of %s moves, and can be retried', async (_, options) => {
  const { mesh, outage } = await meshInOutage()
  const { id } = await mesh.node.schedule({ ...TASK, ...options, payload: 'old' })
  await mesh.advance('1h')
  outage.isOn = false
  const next = 'inOrder' in options ? options : {}
  expect(await mesh.node.schedule({ ...TASK, ...next })).toMatchObject({ id, status: 'created' })
  const [dead] = await deadOf(mesh)
  expect((await mesh.until(mesh.node.result(await mesh.node.retry(dead!.id)))).result).toBe('old')
})

test('an import runs neither a moved dead letter nor a dead letter that the node already has', async () => {
  const { mesh } = await meshInOutage()
  for (const payload of ['monday', 'tuesday']) {
    await mesh.node.schedule({ ...TASK, payload })
    await mesh.advance('1h')
  }
  const exported = (await listed(mesh.node.tasks({ whole: true }))).map(toExportedTask)
  const target = await meshInOutage()
  await target.mesh.node.scheduleEach(exported)
  await target.mesh.advance('1d')
  await target.mesh.node.scheduleEach(exported.filter(({ payload }) => payload === 'tuesday'))
  await target.mesh.advance('1h')
  expect(target.attempts).toEqual([])
  expect(await deadOf(target.mesh)).toHaveLength(2)
})

test.each([1, 3])(
  'with %i nodes, a moved workflow keeps its results, step keys and children',
  async nodes => {
    const large = 'x'.repeat(400_000)
    const calls: string[] = []
    const stepKeys = new Set<string>()
    let [isDown, isPartnerDown] = [true, true]
    const sync = async (run: Run<string>) => {
      const text = await run.step('load', () => {
        calls.push(`load ${run.payload}`)
        return large
      })
      if (run.payload === 'new') return 0
      await run.step('send', ({ idempotencyKey }) => {
        stepKeys.add(idempotencyKey)
        if (isDown) throw new NonRetryableError('The service is down')
      })
      await run.all([{ name: 'ship', retry: false }])
      return text.length
    }
    const ship = async (run: Run) => {
      await run.step('pack', () => void calls.push('pack'))
      if (isPartnerDown) throw new NonRetryableError('The partner is down')
    }
    for (const failsIn of ['step', 'child']) {
      ;[isDown, isPartnerDown, calls.length] = [failsIn === 'step', true, 0]
      stepKeys.clear()
      const mesh = await meshOf({ nodes, handlers: { sync, ship } })
      // With the same due time, both generations use the same prefix for the chunks of their results.
      const at = mesh.now + 1000
      await mesh.node.schedule({ ...TASK, at, payload: 'old' })
      await mesh.advance('10m')
      await mesh.node.schedule({ ...TASK, at, payload: 'new' })
      await mesh.advance('10m')
      ;[isDown, isPartnerDown] = [false, false]
      const [dead] = await listed(mesh.node.tasks({ state: 'dead', name: 'sync' }))
      const retried = await mesh.until(mesh.node.result(await mesh.node.retry(dead!.id)), { within: '10m' })
      expect(retried).toMatchObject({ state: 'completed', result: large.length })
      expect(calls.sort()).toEqual(['load new', 'load old', 'pack'])
      expect(stepKeys.size).toBe(1)
      await mesh.close()
    }
  },
)

test.each([false, true])(
  'a workflow that fails beside a child (detached: %s) can be retried after a move',
  async detached => {
    let isDown = true
    const sync = async (run: Run<string>) => {
      if (run.payload === 'new') return 'new'
      const check = () => {
        if (isDown) throw new NonRetryableError('The service is down')
      }
      await Promise.all([
        run.all([{ name: 'ship' }], { detached }),
        run.sleep('1s').then(() => run.step('check', check)),
      ])
      return 'old'
    }
    const mesh = await meshOf({ handlers: { sync, ship: (run: Run) => run.sleep('10m') } })
    await mesh.node.schedule({ ...TASK, keyTtl: 0, payload: 'old' })
    await mesh.advance('1m')
    isDown = false
    const statusOfNew = async () => (await mesh.node.schedule({ ...TASK, payload: 'new' })).status
    expect(await statusOfNew()).toBe(detached ? 'exists' : 'created')
    await mesh.advance('10m')
    expect(await statusOfNew()).toBe('created')
    const [dead] = await listed(mesh.node.tasks({ state: 'dead', name: 'sync' }))
    const retried = await mesh.until(mesh.node.result(await mesh.node.retry(dead!.id)), { within: '1h' })
    expect(retried).toMatchObject(
      detached ? { result: 'old' } : { state: expect.stringMatching(/completed|failed/) },
    )
  },
)

test('a moved saga is rolled back once, with its large result', async () => {
  const refunds: number[] = []
  let isDown = true
  const undo = (receipt: string) => {
    if (isDown) throw new Error('The bank is down')
    refunds.push(receipt.length)
  }
  const sync = async (run: Run<string>) => {
    if (run.payload === 'new') return
    await run.step('charge', () => 'x'.repeat(400_000), { undo })
    throw new NonRetryableError('The item is sold out')
  }
  const mesh = await meshOf({ handlers: { sync } })
  for (const payload of ['old', 'new']) {
    expect((await mesh.node.schedule({ ...TASK, payload })).status).toBe('created')
    await mesh.advance('10m')
  }
  const [dead] = await deadOf(mesh)
  await mesh.node.cancel(dead!.id)
  await mesh.advance('1m')
  isDown = false
  await mesh.advance('1h')
  expect(refunds).toEqual([400_000])
})
