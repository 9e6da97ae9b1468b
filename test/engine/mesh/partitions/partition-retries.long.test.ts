/** At-least-once tasks keep their acknowledged changes when calls are retried across a network partition. */

import { afterEach, describe, expect, test } from 'vitest'
import type { Node } from '../../../../src/api/types.ts'
import { rangeOf } from '../../../../src/lib/hash.ts'
import { BEGAN_AT, type FixtureNode, MeshFixture, type MeshFixtureOptions, RANGES } from '../fixture.ts'

let bed: MeshFixture

afterEach(() => bed.stop())

const HOURLY = { id: 't', name: 'work', every: '1h' }
const create = (node: Node) => node.schedule(HOURLY, { requestId: 'create' })
const task = (id = 't') => bed.call(node => node.task(id))
const on = <T>({ api }: FixtureNode, call: (node: Node) => Promise<T>) => bed.done(call(api), 30_000)
let received: unknown[] | undefined

async function start(size: number, replicas = 3, options: MeshFixtureOptions = {}): Promise<void> {
  bed = new MeshFixture(size, { routed: true, replicas, partitions: 'available', ...options })
  received = undefined
  bed.handle('work')
  bed.handle('child', (_, node) => node.sleep(40_000))
  bed.handle('parent', run => run.all([1, 2, 3, 4].map(payload => ({ name: 'child', payload }))))
  bed.handle('collect', async run => {
    const all = [...(run.payload as unknown[]), await run.waitFor('go')]
    received = all
    return run.restart(all)
  })
  bed.handle('listen', async run => {
    received = [await run.waitFor('go'), await run.waitFor('go'), await run.waitFor('go')]
  })
  await bed.found()
}

/** Separates these nodes from the others, and returns one node of each side. */
function partition(side: readonly FixtureNode[]): [FixtureNode, FixtureNode] {
  const others = bed.nodes.filter(node => !side.includes(node))
  bed.switch.partition(
    side.map(({ host }) => host),
    others.map(({ host }) => host),
  )
  return [side[0] as FixtureNode, others[0] as FixtureNode]
}

async function split(): Promise<[FixtureNode, FixtureNode]> {
  const sides = partition(bed.nodes.slice(0, bed.nodes.length / 2))
  await bed.advance(50_000)
  return sides
}

async function heal(): Promise<void> {
  bed.switch.heal()
  await bed.settled()
  await bed.advance(40_000)
}

describe('an isolated node', () => {
  test('rejects calls as soon as the other nodes can have failed over', async () => {
    await start(3)
    const [isolated, majority] = partition([bed.ownerOf('t')])
    await bed.advance(3000)
    await expect(on(isolated, create)).rejects.toMatchObject({
      code: 'NOT_OWNER',
      message: expect.stringContaining('cannot reach enough nodes'),
    })
    await heal()
    expect(await on(majority, node => node.task('t'))).toBeNull()
  })

  test('does not resume a paused task', async () => {
    await start(3)
    await bed.call(create)
    await bed.call(node => node.pause('t'))
    const [isolated] = partition([bed.ownerOf('t')])
    await bed.advance(3000)
    await expect(on(isolated, node => node.resume('t'))).rejects.toMatchObject({ code: 'NOT_OWNER' })
    await heal()
    expect(await task()).toMatchObject({ state: 'paused' })
  })

  test('does not undo a later pause with a resume that it executed before it noticed the partition', async () => {
    await start(3)
    await bed.call(create)
    await bed.call(node => node.pause('t'))
    const [isolated, majority] = partition([bed.ownerOf('t')])
    const resume = (node: Node) => node.resume('t', { requestId: 'resume' })
    await expect(on(isolated, resume)).rejects.toMatchObject({ code: 'NOT_DURABLE' })
    await bed.advance(20_000)
    await on(majority, node => node.pause('t'))
    bed.switch.heal()
    await bed.settled()
    await bed.call(resume)
    await bed.advance(5000)
    expect(await task()).toMatchObject({ state: 'paused' })
  })

  test.each(['at-least-once', 'exactly-once'] as const)(
    'does not replace an %s task with one that it created before it noticed the partition',
    async guarantee => {
      await start(3)
      const [isolated, majority] = partition([bed.ownerOf('t')])
      const schedule = () => majority.api.schedule({ ...HOURLY, guarantee, payload: 'acknowledged' })
      const created = schedule().catch(schedule)
      await bed.advance(1000)
      await expect(on(isolated, create)).rejects.toMatchObject({ code: 'NOT_DURABLE' })
      await bed.done(created, 30_000)
      await on(majority, node => node.pause('t'))
      await heal()
      expect(await task()).toMatchObject({ state: 'paused', payload: 'acknowledged' })
    },
  )
})

describe.each([
  [2, 2],
  [4, 2],
])('with a write quorum on both sides of %i nodes and %i replicas', (size, replicas) => {
  const ids = (prefix: string) => Array.from({ length: 12 }, (_, i) => `${prefix}${i}`)

  test('a retried creation keeps a pause, a cancel and a skip, and a new creation follows a cancel', async () => {
    await start(size, replicas)
    const [one, other] = await split()
    const tasks = (...prefixes: string[]) => prefixes.flatMap(ids).map(id => ({ ...HOURLY, id }))
    const createAll = async (node: Node) => {
      await node.schedule(tasks('cancelled'), { requestId: 'create' })
      await node.schedule(tasks('paused', 'skipped', 'resumed', 'recreated'))
    }
    await on(one, createAll)
    for (const id of ['paused', 'resumed'].flatMap(ids)) await on(one, node => node.pause(id))
    for (const id of ids('resumed')) await on(one, node => node.resume(id))
    for (const id of ['cancelled', 'recreated'].flatMap(ids)) await on(one, node => node.cancel(id))
    const skipped = await on(one, node => Promise.all(ids('skipped').map(id => node.skip(id))))
    await on(other, createAll)
    await heal()
    for (const id of ids('paused')) expect(await task(id)).toMatchObject({ state: 'paused' })
    for (const id of ids('cancelled')) expect(await task(id)).toBeNull()
    for (const id of ['resumed', 'recreated'].flatMap(ids))
      expect(await task(id)).toMatchObject({ state: 'scheduled' })
    for (const { id, nextAt } of skipped) expect(await task(id)).toMatchObject({ nextAt })
    await bed.expectConverged()
  })

  test('a completion reaches a when task that its side did not know, once', async () => {
    await start(size, replicas)
    const [one, other] = await split()
    await on(one, node =>
      node.schedule(ids('load').map(id => ({ id: `report-${id}`, name: 'work', when: { all: [id] } }))),
    )
    await on(other, node => node.schedule(ids('load').map(id => ({ id, name: 'work' }))))
    await bed.advance(1000)
    // A replacement renews the subscription after the completion.
    for (const id of ids('load').slice(6))
      await on(one, node =>
        node.schedule({ id: `report-${id}`, name: 'work', when: { all: [id] }, payload: 2 }),
      )
    await heal()
    const reports = bed.entered.filter(({ task }) => task.startsWith('report'))
    expect(new Set(reports.map(({ task }) => task)).size).toBe(12)
    expect(new Set(reports.map(({ key }) => key)).size).toBe(12)
  })
})

test('a retried resume keeps a later pause, and a retried replacement keeps a later cancel', async () => {
  await start(4)
  const hourly = (id: string, payload: number) => ({ ...HOURLY, id, payload })
  const resume = (node: Node, id: string, requestId: string) => node.resume(id, { requestId })
  const replace = async (node: Node, id: string, requestId: string) =>
    void (await node.schedule(hourly(id, 2), { requestId }))
  const cases = [
    { id: 'paused', call: resume, change: 'pause', secondRequest: 'paused', expected: { state: 'paused' } },
    {
      id: 'resumed',
      call: resume,
      change: 'pause',
      secondRequest: 'new 1',
      expected: { state: 'scheduled' },
    },
    { id: 'cancelled', call: replace, change: 'cancel', secondRequest: 'cancelled', expected: null },
    { id: 'recreated', call: replace, change: 'cancel', secondRequest: 'new 2', expected: { payload: 2 } },
  ] as const
  await bed.call(node => node.schedule(cases.map(({ id }) => hourly(id, 1))))
  for (const id of ['paused', 'resumed']) await bed.call(node => node.pause(id))
  await bed.advance(5000)
  const [one, other] = await split()
  for (const { id, call, change, secondRequest } of cases) {
    await on<unknown>(one, node => call(node, id, id))
    await bed.advance(10)
    await on<unknown>(other, node => node[change](id))
    await bed.advance(10)
    await on<unknown>(other, node => call(node, id, secondRequest))
  }
  await heal()
  for (const { id, expected } of cases)
    expect.soft({ task: await task(id) }, id).toMatchObject({ task: expected })
  await bed.expectConverged()
})

test('a retried resume or replacement overrides a pause or cancel that preceded its first execution', async () => {
  await start(4)
  await bed.call(node => node.schedule(['paused', 'cancelled'].map(id => ({ ...HOURLY, id }))))
  await bed.call(node => node.pause('paused'))
  await bed.advance(5000)
  const [one, other] = await split()
  // Two changes give the earlier pause and cancel a higher revision than the calls of the first side.
  await on(other, node => node.resume('paused').then(() => node.pause('paused')))
  await on(other, node => node.skip('cancelled').then(() => node.cancel('cancelled')))
  for (const side of [one, other]) {
    await bed.advance(100)
    await on(side, node => node.resume('paused', { requestId: 'resume' }))
    await on(side, node =>
      node.schedule({ ...HOURLY, id: 'cancelled', payload: 2 }, { requestId: 'replace' }),
    )
  }
  await heal()
  expect.soft(await task('paused')).toMatchObject({ state: 'scheduled' })
  expect.soft(await task('cancelled')).toMatchObject({ state: 'scheduled', payload: 2 })
})

test('a cancel outlasts a retried creation whose only replica returns minutes after the partition', async () => {
  await start(4, 2)
  const [one, late] = await split()
  const tasks = Array.from({ length: 40 }, (_, i) => ({ ...HOURLY, id: `t${i}` }))
  const createAll = (node: Node) => node.schedule(tasks, { requestId: 'create' })
  await on(one, createAll)
  await on(one, node => Promise.all(tasks.map(({ id }) => node.cancel(id))))
  const early = bed.nodes[3] as FixtureNode
  early.pause(true)
  createAll(late.api).catch(() => undefined)
  await bed.advance(200)
  for (const node of [early, late]) node.crash()
  bed.switch.heal()
  await bed.restart(early)
  await bed.advance(120_000)
  await bed.restart(late)
  await heal()
  for (const { id } of tasks) expect(await task(id)).toBeNull()
  await bed.expectConverged()
})

describe('a task that is cancelled before a partition', () => {
  const tasks = Array.from({ length: 40 }, (_, i) => ({ ...HOURLY, id: `t${i}` }))
  const createAll = (node: Node) => node.schedule(tasks, { requestId: 'create' })

  async function createAndCancel(): Promise<void> {
    await start(4, 2)
    await bed.call(createAll)
    await bed.call(node => Promise.all(tasks.map(({ id }) => node.cancel(id))))
    await bed.advance(3000)
  }

  test('stays cancelled if a side without its replicas executes the retried creation', async () => {
    await createAndCancel()
    const sides = partition(bed.nodes.slice(0, 2))
    await bed.advance(35_000)
    for (const side of sides) await on(side, createAll)
    await bed.advance(120_000)
    await heal()
    for (const { id } of tasks) expect(await task(id)).toBeNull()
    await bed.expectConverged()
  })

  test('is dropped when its creation can no longer be retried', async () => {
    await createAndCancel()
    const range = rangeOf('t0', RANGES)
    const records = bed.ownerOf('t0').engine.mesh?.ranges.replica(range)?.parts.host.records
    expect(records?.encodeRecord(range, 't0')).toBeDefined()
    await bed.advance(100_000)
    expect(records?.encodeRecord(range, 't0')).toBeUndefined()
  })
})

test('a triggered run completes although the other side creates its task again', async () => {
  await start(2, 2)
  const [one, other] = await split()
  const createSlow = (node: Node) =>
    node.schedule({ id: 't', name: 'child', after: '1h' }, { requestId: 'create' })
  await on(one, createSlow)
  await on(one, node => node.trigger('t'))
  await bed.advance(1000)
  await on(other, createSlow)
  await heal()
  await bed.advance(30_000)
  expect(await bed.call(node => node.runs('t'))).toMatchObject([
    { id: bed.entered[0]?.key, state: 'completed' },
  ])
  await bed.expectConverged()
})

test('explain reports a run that one generation has completed and the other has missed', async () => {
  await start(2, 2)
  const [one, other] = await split()
  const at = Math.ceil(BEGAN_AT + bed.now) + 1000
  const createOnce = (node: Node) => node.schedule({ id: 't', name: 'work', at, misfire: 'skip' })
  await on(one, createOnce)
  await bed.advance(120_000)
  await on(other, createOnce)
  await bed.advance(1000)
  await heal()
  expect(bed.entered).toHaveLength(1)
  expect(await bed.call(node => node.explain(`t@${at}`))).toMatchObject({ verdict: 'ran' })
})

test('result() and runs() report a completion although the other side failed the run later', async () => {
  const completedMs = 120_000
  bed = new MeshFixture(2, { routed: true, replicas: 2, history: { completedMs } })
  // Each node completes half of the tasks, so that the owner of some tasks has recorded the failure.
  bed.handle('work', async (run, node) => {
    if (run.payload === node.number) return
    await node.sleep(5000)
    throw new Error('broken')
  })
  await bed.found()
  const tasks = Array.from({ length: 8 }, (_, i) => ({ id: `t${i}`, name: 'work', payload: i % 2 }))
  await bed.call(node => node.schedule(tasks.map(each => ({ ...each, after: '1m', retry: false }))))
  await split()
  await bed.advance(30_000)
  await heal()
  // The second check reads the run history, because the recent results have expired.
  for (const waitMs of [0, 2 * completedMs]) {
    await bed.advance(waitMs)
    for (const { id } of tasks) {
      expect(await bed.call(node => node.result(id))).toMatchObject({ state: 'completed' })
      expect(await bed.call(node => node.runs(id))).toMatchObject([{ state: 'completed' }])
    }
  }
})

test('explain reports no failed attempt for a run that both sides have completed', async () => {
  await start(2, 2)
  await bed.call(node => node.schedule({ id: 't', name: 'child', after: '1m' }))
  await split()
  await bed.advance(90_000)
  await heal()
  const { attempts, reasons } = await bed.call(node => node.explain('t'))
  expect(attempts.map(({ end }) => end)).toEqual(['completed', 'completed'])
  const codes = reasons.map(({ code }) => code)
  expect(codes).not.toContain('attempt-failed')
  expect(codes).toContain('ran-twice')
})

test.each([
  ['cancels', 'changes'],
  ['cancels', 'records'],
  ['completes', 'changes'],
  ['completes', 'records'],
])('children are cancelled if the other side %s their parent, in a merge of %s', async (end, exchanged) => {
  bed = new MeshFixture(3, { routed: true, partitions: 'available' })
  bed.handle('endless', run => run.waitFor('never'))
  bed.handle('parent', async (run, node) => {
    await run.sleep('12s')
    if (node === isolated) await run.all([{ name: 'endless' }])
    else if (end === 'cancels') await run.waitFor('never')
  })
  await bed.found()
  const isolated = bed.ownerOf('t')
  await bed.call(node => node.schedule({ id: 't', name: 'parent' }))
  await bed.advance(2000)
  const [, majority] = partition([isolated])
  await bed.advance(20_000)
  if (end === 'cancels') await on(majority, node => node.cancel('t'))
  await bed.advance(1000)
  // A restart empties the send log.
  for (const node of exchanged === 'records' ? bed.nodes.filter(each => each !== isolated) : []) {
    node.crash()
    await bed.restart(node)
  }
  await heal()
  const child = bed.entered.find(each => each.task !== 't')?.task as string
  expect(await bed.call(node => node.result(child))).toMatchObject({ state: 'cancelled' })
})

test('a child reports to a parent that only the other side stores', async () => {
  await start(4, 2)
  const parents = Array.from({ length: 30 }, (_, i) => ({ id: `parent${i}`, name: 'parent' }))
  await bed.call(node => node.schedule(parents))
  await bed.advance(2000)
  partition(bed.nodes.filter(({ number }) => number % 2 === 0))
  await bed.advance(150_000)
  await heal()
  for (const { id } of parents) expect(await task(id)).toBeNull()
})

test('a parent that is created again receives the results of the children that have already completed', async () => {
  await start(2, 2)
  bed.nodes[0]?.addWorker('extra', {
    family: async run => {
      await run.sleep('30s')
      await run.all([{ name: 'work' }, { name: 'work' }])
      received = [await run.waitFor('go')]
    },
  })
  const [one, other] = await split()
  const parent = { id: 't', name: 'family', at: BEGAN_AT + bed.now }
  await on(one, node => node.schedule(parent))
  await bed.advance(35_000)
  await on(other, node => node.schedule(parent))
  await heal()
  await bed.call(node => node.send('t', 'go', 1))
  await bed.advance(30_000)
  expect(received).toEqual([1])
})

describe.each([2, 4])('a parent that both sides of %i nodes create, and that one side completes', size => {
  test.each([
    // The seed decides whether the sides exchange changes or copies.
    ...[undefined, '1', '2', '3', '4'].map(seed => [`are still waiting (seed ${seed})`, 0, 60_000, seed]),
    ['start after the partition', 60_000, 0, undefined],
  ])('also ends if the children of the other side %s', async (_, sleepMs, workMs, seed) => {
    await start(size, 2, { seed })
    for (const node of bed.nodes)
      node.addWorker('extra', {
        family: async run => {
          const isSlow = run.payload === true
          if (isSlow && sleepMs > 0) await run.sleep(sleepMs)
          await run.all([{ name: 'member', payload: isSlow ? workMs : 0 }])
        },
        member: run => run.sleep(run.payload as number),
      })
    const sides = await split()
    const at = BEGAN_AT + bed.now
    const ids = Array.from({ length: 8 }, (_, i) => `family${i}`)
    for (const [n, side] of sides.entries()) {
      const parents = ids.map((id, i) => ({
        id,
        name: 'family',
        at,
        payload: i % 2 === n,
        retry: { max: 1 },
      }))
      await on(side, node => node.schedule(parents))
      await bed.advance(5000)
    }
    await heal()
    await bed.advance(30_000)
    for (const id of ids) expect(await task(id)).toBeNull()
  })
})

describe('a child has reported to another generation of its parent, and has left the recent results', () => {
  async function requestChildAgain(size: number): Promise<void> {
    await start(size, 2, { history: { completedMax: 5 } })
    for (const node of bed.nodes)
      node.addWorker('extra', {
        family: async run => {
          if (run.payload !== 'late') return void (await run.all([{ name: 'member' }]))
          await run.waitFor('go')
          received = await run.all([{ name: 'member' }]).catch(({ cause }: Error) => [cause])
        },
        member: () => bed.now,
      })
    const [one, other] = await split()
    const parent = { id: 't', name: 'family', at: BEGAN_AT + bed.now }
    await on(one, node => node.schedule(parent))
    await bed.advance(1000)
    await on(other, node => node.schedule({ ...parent, payload: 'late' }))
    await heal()
    await bed.call(node => node.schedule(Array.from({ length: 100 }, () => ({ name: 'member' }))))
    await bed.advance(5000)
    await bed.call(node => node.send('t', 'go'))
  }

  test('the parent receives the result from the retained record', async () => {
    await requestChildAgain(4)
    const requestedAt = bed.now
    await bed.advance(5000)
    expect(received?.[0]).toBeLessThan(requestedAt - 40_000)
  })

  test('the parent receives RUN_LOST after a minute if no record is retained', async () => {
    await requestChildAgain(2)
    await bed.advance(50_000)
    expect(received).toBeUndefined()
    await bed.advance(50_000)
    expect(received).toMatchObject([{ code: 'RUN_LOST' }])
    expect(await task()).toBeNull()
  })
})

describe('each message is consumed once', () => {
  const listen = (node: Node) => node.schedule({ id: 't', name: 'listen' }, { requestId: 'listen' })
  async function send(node: FixtureNode, ...values: string[]): Promise<void> {
    for (const value of values) {
      await on(node, api => api.send('t', 'go', value, { requestId: value }))
      await bed.advance(2000)
    }
  }

  test.each([
    ['equally often', ['b']],
    ['with one side ahead', ['b', 'c', 'd']],
    ['with one message on both sides', ['b', 'a']],
  ])('if both sides restart the run, %s', async (_, values) => {
    await start(2, 2)
    await bed.call(node => node.schedule({ id: 't', name: 'collect', payload: [] }))
    const [one, other] = await split()
    await send(one, 'a')
    await send(other, ...values)
    await heal()
    await send(one, 'z')
    expect(received?.toSorted()).toEqual([...new Set(['a', ...values, 'z'])])
    await bed.expectConverged()
  })

  test.each([
    ['different messages', ['b']],
    ['the same message at different waits', ['b', 'a']],
  ])('if the two sides consume %s', async (_, values) => {
    await start(2, 2)
    await bed.call(listen)
    const [one, other] = await split()
    await send(one, 'a')
    await send(other, ...values)
    await heal()
    await send(one, 'c')
    expect(received).toEqual(['a', 'b', 'c'])
  })

  test('if the other side creates the task again after the run has restarted', async () => {
    await start(2, 2)
    const [one, other] = await split()
    const collect = (node: Node) =>
      node.schedule({ id: 't', name: 'collect', payload: [] }, { requestId: 'collect' })
    await on(one, collect)
    await send(one, 'a', 'b')
    await on(other, collect)
    await heal()
    await send(one, 'c')
    expect(received).toEqual(['a', 'b', 'c'])
  })

  test('if the other side creates the task again', async () => {
    await start(2, 2)
    const [one, other] = await split()
    await on(one, listen)
    await send(one, 'a', 'b')
    await on(other, listen)
    await heal()
    await send(one, 'c')
    expect(received).toEqual(['a', 'b', 'c'])
  })
})
