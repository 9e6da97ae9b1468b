/** Tests manual workflow retries: from a given step, with a new payload, and for parents with children. */

import { describe, expect, test } from 'vitest'
import type { Run } from '../../../src/api/handlers/run.ts'
import { meshOf } from '../meshes.ts'

async function failed(nodes = 1) {
  const did: string[] = []
  const keys = new Set<string>()
  const work = async (run: Run<{ to?: string }>) => {
    const step = (name: string) =>
      run.step(name, ({ idempotencyKey }) => keys.add(idempotencyKey) && did.push(name))
    await step('price')
    const [stock] = await run.all([{ name: 'part', payload: 'stock' }])
    await step('charge')
    const by = await run.waitFor('ok')
    await run.all([{ name: 'part', payload: 'parcel' }])
    if (run.payload.to === undefined) throw new Error('no address')
    return [stock, by, run.payload.to]
  }
  const part = (run: Run<string>) => did.push(run.payload) && run.payload
  const mesh = await meshOf({ nodes, handlers: { work, part } })
  await mesh.node.schedule({ id: 'a', name: 'work', payload: {}, retry: false })
  await mesh.node.send('a', 'ok', 'Ann')
  await mesh.advance('1m')
  return { mesh, did, keys }
}

test('a retry with a corrected payload resumes after the completed steps', async () => {
  const { mesh, did } = await failed()
  const run = await mesh.node.retry('a', { merge: { to: 'Rome' } })
  expect((await mesh.until(mesh.node.result(run))).result).toEqual(['stock', 'Ann', 'Rome'])
  expect(did).toEqual(['price', 'stock', 'charge', 'parcel'])
})

test.each([1, 3])(
  'a retry from a step repeats it and all later steps, as the dry run predicts (%i nodes)',
  async nodes => {
    const { mesh, did, keys } = await failed(nodes)
    expect(await mesh.node.retry('a', { from: 'charge', dryRun: true })).toMatchObject({
      kept: ['price', 'all'],
      again: ['charge', 'ok', 'all#2'],
    })
    expect((await mesh.node.task('a'))?.state).toBe('dead')
    await mesh.node.retry('a', { from: 'charge', payload: { to: 'Rome' } })
    // The run receives the same message again.
    expect((await mesh.until(mesh.node.result('a'), { within: '1m' })).result).toEqual([
      'stock',
      'Ann',
      'Rome',
    ])
    expect(did).toEqual(['price', 'stock', 'charge', 'parcel', 'charge', 'parcel'])
    expect(keys.size).toBe(3)
  },
)

test('an invalid retry is rejected and changes nothing', async () => {
  const { mesh } = await failed()
  for (const dryRun of [true, undefined])
    await expect(mesh.node.retry('a', { from: 'chrage', dryRun } as never)).rejects.toThrow(
      /no stored step 'chrage'.*'charge'/,
    )
  await expect(mesh.node.retry('a', { form: 'charge' } as never)).rejects.toMatchObject({ code: 'INVALID' })
  await expect(mesh.node.retry('a', { ignoreStepChanges: 'yes' } as never)).rejects.toMatchObject({
    field: 'ignoreStepChanges',
  })
  expect((await mesh.node.task('a'))?.state).toBe('dead')
})

describe.each([1, 3])('a child that failed after completing a step (%i nodes)', nodes => {
  const ways: Record<string, readonly string[]> = {
    'the parent': ['parent'],
    'the child': ['child'],
    'both at once': ['parent', 'child'],
    'both, the child first': ['child', 'parent'],
  }
  test.each(Object.entries(ways))('executes each step once after a retry of %s', async (_, retried) => {
    const did: string[] = []
    let isBroken = true
    const part = async (run: Run<string>) => {
      await run.step('charge', () => did.push(`charge ${run.payload}`))
      if (isBroken && run.payload === 'wheel') throw new Error('no wheels')
      return run.step('ship', () => did.push(`ship ${run.payload}`) && run.payload)
    }
    const bike = (run: Run) =>
      run.all(['frame', 'wheel'].map(payload => ({ name: 'part', payload, retry: false })))
    const mesh = await meshOf({ nodes, handlers: { part, bike } })
    await mesh.node.schedule({ id: 'a', name: 'bike', retry: { kind: 'fixed', base: '1s', max: 3 } })
    await mesh.advance('1m')
    const dead = await Array.fromAsync(mesh.node.tasks({ name: 'part' }))
    expect(dead).toHaveLength(1)
    isBroken = false
    await Promise.allSettled(
      retried.map(who => mesh.node.retry(who === 'parent' ? 'a' : (dead[0]?.id as string))),
    )
    await mesh.advance('1m')
    expect((await mesh.node.runs('a'))[0]).toMatchObject({ state: 'completed', result: ['frame', 'wheel'] })
    expect(did.toSorted()).toEqual(['charge frame', 'charge wheel', 'ship frame', 'ship wheel'])
    expect(await Array.fromAsync(mesh.node.tasks())).toEqual([])
  })
})

test('retrying a parent recreates a failed child that was removed', async () => {
  let isBroken = true
  const part = () => {
    if (isBroken) throw new Error('no wheels')
    return 'wheel'
  }
  const mesh = await meshOf({
    handlers: { part, bike: (run: Run) => run.all([{ name: 'part', retry: false }]) },
  })
  await mesh.node.schedule({ id: 'a', name: 'bike', retry: false })
  await mesh.advance('1m')
  for await (const { id } of mesh.node.tasks({ name: 'part' })) await mesh.node.cancel(id)
  isBroken = false
  await mesh.node.retry('a')
  expect((await mesh.until(mesh.node.result('a'), { within: '1m' })).result).toEqual(['wheel'])
})

test('retrying a run of a recurring task keeps its completed steps', async () => {
  const did: number[] = []
  let isBroken = true
  const work = async (run: Run) => {
    await run.step('charge', () => did.push(run.scheduledAt))
    if (isBroken) throw new Error('no mail')
  }
  const mesh = await meshOf({ handlers: { work } })
  await mesh.node.schedule({ id: 'a', name: 'work', every: '1 day', retry: false })
  await mesh.advance('25h')
  isBroken = false
  const run = await mesh.node.retry('a')
  await mesh.advance('1m')
  expect([(await mesh.node.runs(run))[0]?.state, did.length]).toEqual(['completed', new Set(did).size])
})

test('repeated retries from different steps redeliver messages in order', async () => {
  const got: unknown[] = []
  const work = async (run: Run) => {
    await run.step('price', () => 1)
    const notes = [await run.waitFor('note'), await run.waitFor('note')]
    await run.step('charge', () => got.push(notes))
    throw new Error('no address')
  }
  const mesh = await meshOf({ handlers: { work } })
  await mesh.node.schedule({ id: 'a', name: 'work', retry: false })
  for (const note of [1, 2, 3]) await mesh.node.send('a', 'note', note)
  for (const from of ['charge', 'price', 'note#2']) {
    await mesh.advance('1m')
    await mesh.node.retry('a', { from })
  }
  await mesh.advance('1m')
  expect(got).toEqual(Array(4).fill([1, 2]))
})

describe.each([1, 3])('a parent that failed with unfinished children (%i nodes)', nodes => {
  test.each([
    [false, ['frame', 'wheel', 'wheel']],
    [true, ['frame', 'wheel']],
  ])('gets their results after a retry (detached: %s)', async (detached, begun) => {
    const did: string[] = []
    const part = async (run: Run<string>) => {
      await run.step('begin', () => did.push(run.payload))
      if (run.payload === 'wheel') await run.sleep('1h')
      return run.payload
    }
    const bike = async (run: Run) => {
      const tasks = ['frame', 'wheel'].map(payload => ({ name: 'part', payload }))
      const check = () => {
        if (run.attempt === 1) throw new Error('no paint')
      }
      const paint = run.sleep('1m').then(() => run.step('paint', check))
      return (await Promise.all([run.all(tasks, { detached }), paint]))[0]
    }
    const mesh = await meshOf({ nodes, handlers: { part, bike } })
    await mesh.node.schedule({ id: 'a', name: 'bike', retry: false })
    await mesh.advance('2h')
    await mesh.node.retry('a')
    await mesh.advance('2h')
    expect((await mesh.node.runs('a'))[0]).toMatchObject({ state: 'completed', result: ['frame', 'wheel'] })
    expect(did.toSorted()).toEqual(begun)
  })
})

test.each([false, true])(
  'a child result from before restart() is not attributed to a later child (detached: %s)',
  async detached => {
    const part = async (run: Run<string>) => {
      await run.sleep('1h')
      return run.payload
    }
    const work = async (run: Run<string>) => {
      const parts = run.all([{ name: 'part', payload: run.payload }], { detached })
      if (run.payload === 'new') return parts
      await Promise.race([parts, run.sleep('1m')])
      return run.restart('new')
    }
    const mesh = await meshOf({ nodes: 3, handlers: { part, work } })
    const tasks = await mesh.node.schedule(
      Array.from({ length: 6 }, () => ({ name: 'work', payload: 'old', retry: false })),
    )
    expect(await mesh.until(Promise.all(tasks.map(task => task.result())))).toEqual(Array(6).fill(['new']))
  },
)

test('steps that a broken handler could not compensate are reported and stay completed on retry', async () => {
  const did: string[] = []
  let isBroken = false
  const work = async (run: Run) => {
    if (isBroken) throw new Error('no such table')
    await run.step('charge', () => did.push('charge'), { undo: () => did.push('refund') })
    await run.sleep('1h')
  }
  const mesh = await meshOf({ handlers: { work } })
  await mesh.node.schedule({ id: 'a', name: 'work' })
  await mesh.advance('1m')
  isBroken = true
  await mesh.advance('2h')
  const [failed] = await mesh.node.runs('a')
  isBroken = false
  expect(await mesh.node.retry('a', { dryRun: true })).toMatchObject({ kept: ['charge'] })
  await mesh.node.retry('a')
  await mesh.advance('2h')
  expect([(await mesh.node.runs('a'))[0]?.state, did]).toEqual(['completed', ['charge']])
  expect(failed?.error?.message).toMatch(/^no such table; step "charge" could not be undone/)
})

test('a caught child failure is replayed even if the child succeeds before the failure is stored', async () => {
  let isBroken = true
  const part = () => {
    if (isBroken) throw new Error('no wheels')
    return 'wheel'
  }
  const bike = async (run: Run) => {
    const got = await run
      .all([{ name: 'part', retry: false }])
      .catch(() => mesh.sleep('2m').then(() => 'none'))
    await run.sleep('1h')
    return got
  }
  const mesh = await meshOf({ handlers: { part, bike } })
  await mesh.node.schedule({ id: 'a', name: 'bike' })
  await mesh.advance('1m')
  isBroken = false
  for await (const { id } of mesh.node.tasks({ name: 'part' })) await mesh.node.retry(id)
  expect((await mesh.until(mesh.node.result('a'), { within: '2h' })).result).toBe('none')
})
