/** `run.all()` with more children than fit into one commit, and with `concurrency`. */

import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { NonRetryableError } from '../../../src/index.ts'
import { hash32, hashAfter } from '../../../src/lib/hash.ts'
import { childIdOf, hashSlotOfId } from '../../../src/model/task/ids/ids.ts'
import { FollowUpDelivery } from '../../../src/protocols/replication/follow-up-delivery.ts'
import { meshOf } from '../meshes.ts'
import { createLimiter } from './limiter.ts'

const numbers = length => Array.from({ length }, (_, i) => i)

/** The task `parent` starts `count` children, each of which calls `work` and returns its number. */
async function fanOut({ count, options = {}, work = () => undefined, bytes = 0, child = {}, nodes = 1 }) {
  const handlers = {
    parent: async run => {
      const tasks = numbers(count).map(n => ({
        name: 'part',
        payload: { n, data: 'x'.repeat(bytes) },
        ...child,
      }))
      return (await run.all(tasks, options)).every((result, n) => result === n)
    },
    part: async run => {
      await work(run, mesh)
      return run.payload.n
    },
  }
  const mesh = await meshOf({ nodes, handlers })
  await mesh.node.schedule({ id: 'parent', name: 'parent' })
  const started = () => mesh.ran('part').map(({ payload }) => payload.n)
  const result = () => mesh.until(mesh.node.result('parent'))
  return { mesh, started, result }
}

/** Returns work that takes a second, and that records how many children were active together. */
function measuredWork(work = (_run, mesh) => mesh.sleep('1s')) {
  const active = new Set()
  const measured = {
    most: 0,
    work: async (run, mesh) => {
      measured.most = Math.max(measured.most, active.add(run.payload.n).size)
      await work(run, mesh)
      active.delete(run.payload.n)
    },
  }
  return measured
}

test.each([
  { count: 2500, bytes: 0 },
  { count: 200, bytes: 20_000 },
])('$count children of $bytes bytes run once, and wake their parent once', async ({ count, bytes }) => {
  const { mesh, started, result } = await fanOut({ count, bytes })
  expect(await result()).toMatchObject({ result: true, steps: [{ kind: 'all', state: 'completed' }] })
  expect(started().toSorted((a, b) => a - b)).toEqual(numbers(count))
  expect(mesh.ran('parent')).toHaveLength(2)
})

test('a mesh has at most 1,000 unacknowledged deliveries, and delivers the rest', async () => {
  const [sent, most] = [new Set(), { size: 0 }]
  const { receive } = FollowUpDelivery.prototype
  const spy = vi.spyOn(FollowUpDelivery.prototype, 'receive').mockImplementation(function (message) {
    if (message.type === 'delivered') sent.delete(message.id)
    else if (!message.id.includes('/>')) most.size = Math.max(most.size, sent.add(message.id).size)
    receive.call(this, message)
  })
  onTestFinished(() => spy.mockRestore())
  const { started, result } = await fanOut({ count: 2200, nodes: 3 })
  expect((await result()).result).toBe(true)
  expect(started()).toHaveLength(2200)
  expect(most.size).toBeGreaterThan(100)
  expect(most.size).toBeLessThanOrEqual(1000)
})

describe('concurrency', () => {
  test('limits the active children across groups, starts them in order, and shows the progress', async () => {
    const measured = measuredWork()
    const { mesh, started, result } = await fanOut({
      count: 2100,
      options: { concurrency: 70 },
      work: measured.work,
    })
    await mesh.advance('20.5s')
    const [run] = await mesh.node.runs('parent')
    expect(run).toMatchObject({
      progress: { done: 1400, total: 2100 },
      steps: [{ tasks: { count: 2100, ended: 1400 } }],
    })
    const { idPrefix, slot } = run.children[1]
    expect(run.steps[0].tasks.open[0]).toBe(childIdOf(idPrefix, 401, slot))
    expect(await mesh.node.task(run.steps[0].tasks.open[0])).toMatchObject({
      state: 'running',
      payload: { n: 1400 },
    })
    expect((await result()).result).toBe(true)
    expect([measured.most, started(), mesh.ran('parent').length]).toEqual([70, numbers(2100), 2])
  })

  test('counts a child that sleeps or waits for a retry', async () => {
    const measured = measuredWork(async run => {
      await run.sleep('1m')
      if (run.attempt === 1) throw new Error('busy')
    })
    const { result } = await fanOut({ count: 9, options: { concurrency: 2 }, work: measured.work })
    expect([(await result()).result, measured.most]).toEqual([true, 2])
  })

  test.each(['at-least-once', 'at-most-once', 'exactly-once'])(
    'holds for %s children in a mesh',
    async guarantee => {
      const measured = measuredWork()
      const { started, result } = await fanOut({
        count: 20,
        nodes: 3,
        options: { concurrency: 3 },
        work: measured.work,
        child: { guarantee },
      })
      expect([(await result()).result, measured.most, started().length]).toEqual([true, 3, 20])
    },
  )

  test('also limits the children that a manual retry restarts', async () => {
    let isBroken = true
    const measured = measuredWork()
    const work = async (run, mesh) => {
      await measured.work(run, mesh)
      if (isBroken && run.payload.n % 2 === 0) throw new NonRetryableError('broken')
    }
    const { mesh, started, result } = await fanOut({ count: 12, options: { concurrency: 2 }, work })
    expect((await result()).state).toBe('failed')
    isBroken = false
    await mesh.node.retry('parent')
    await mesh.advance('1m')
    expect([(await result()).result, measured.most, started().slice(12)]).toEqual([
      true,
      2,
      [0, 2, 4, 6, 8, 10],
    ])
    expect(await Array.fromAsync(mesh.node.tasks())).toEqual([])
  })

  test.each([0, 1.5, '2'])('rejects %j', async concurrency => {
    const { started, result } = await fanOut({ count: 1, options: { concurrency } })
    expect([(await result()).error.message, started()]).toEqual([expect.stringContaining('concurrency'), []])
  })

  test('puts each child into the given slot', () => {
    for (const n of numbers(256)) {
      const prefix = `run${'x'.repeat(n % 7)}/c0.1.`
      expect(hashSlotOfId(childIdOf(prefix, n, n))).toBe(n)
      expect(hashAfter(prefix)(String(n))).toBe(hash32(prefix + n))
    }
  })
})

test.each([1, 3])('a crash of the owner repeats only the active children, on %i nodes', async nodes => {
  const { mesh, started, result } = await fanOut({
    count: 1100,
    nodes,
    options: { concurrency: 50 },
    work: (_, mesh) => mesh.sleep('1s'),
  })
  await mesh.advance('10.5s')
  const [{ node }] = mesh.ran('parent')
  mesh.crash(node)
  await mesh.restart(node)
  await mesh.advance('2m')
  expect((await result()).result).toBe(true)
  expect(new Set(mesh.ran('part').map(({ task }) => task)).size).toBe(1100)
  expect(started().length).toBeLessThanOrEqual(1150)
})

describe('a failed child of a call with several groups', () => {
  /** The payloads are large, so that each group has eight children. */
  async function failTwo(parent) {
    const broken = new Set([2, 20])
    const tasks = numbers(22).map(n => ({ name: 'part', payload: [n, 'x'.repeat(250_000)] }))
    function part({ payload: [n] }) {
      if (broken.has(n)) throw new NonRetryableError('broken')
    }
    const mesh = await meshOf({ handlers: { parent: run => parent(run, tasks), part } })
    await mesh.node.schedule({ id: 'parent', name: 'parent', retry: false })
    const stateSoon = () => mesh.advance('1m').then(async () => (await mesh.node.result('parent')).state)
    expect(await stateSoon()).toBe('failed')
    broken.clear()
    const repeated = () =>
      mesh
        .ran('part')
        .slice(22)
        .map(({ payload }) => payload[0])
    return { mesh, stateSoon, repeated }
  }

  test.each([
    ['throws', (run, tasks) => run.all(tasks)],
    [
      'throws after a step and a sleep',
      (run, tasks) =>
        run.all(tasks).catch(async error => {
          await run.step('notify', () => 1)
          await run.sleep('10s')
          throw error
        }),
    ],
    [
      'throws the first reason',
      async (run, tasks) => {
        const failed = (await run.all(tasks, { until: 'settled' })).find(({ reason }) => reason)
        if (failed !== undefined) throw failed.reason
      },
    ],
  ])('restarts with a manual retry of a parent that %s', async (_, parent) => {
    const { mesh, stateSoon, repeated } = await failTwo(parent)
    await mesh.node.retry('parent')
    expect([await stateSoon(), repeated()]).toEqual(['completed', [2, 20]])
  })

  test.each([false, true])(
    'resumes its parent once all such children succeed (reversed: %s)',
    async isReversed => {
      const { mesh, stateSoon } = await failTwo((run, tasks) => run.all(tasks))
      const dead = mesh.ran('part').filter(({ payload }) => [2, 20].includes(payload[0]))
      const states = []
      for (const { task } of isReversed ? dead.toReversed() : dead) {
        await mesh.node.retry(task)
        states.push(await stateSoon())
      }
      expect([states, mesh.ran('parent').length]).toEqual([['failed', 'completed'], 3])
    },
  )
})

test('calls under a limiter get their own children if they arrive in another order', async () => {
  let invocations = 0
  function parent(run) {
    const [isFirst, limit] = [++invocations === 1, createLimiter(2)]
    const start = async payload => {
      await mesh.sleep((payload === 'b') === isFirst ? 10 : 50)
      return (await run.all([{ name: 'part', payload }]))[0]
    }
    return Promise.all(['a', 'b'].map(id => limit(() => start(id))))
  }
  const mesh = await meshOf({ handlers: { parent, part: run => run.payload } })
  const { id } = await mesh.node.schedule({ name: 'parent' })
  expect((await mesh.until(mesh.node.result(id))).result).toEqual(['a', 'b'])
  expect([invocations > 1, mesh.ran('part').map(({ payload }) => payload)]).toEqual([true, ['b', 'a']])
})

test('an invalid child in a later group starts no child', async () => {
  const tasks = numbers(1500).map(n => ({ name: 'part', ...(n === 1499 && { every: '1s' }) }))
  const mesh = await meshOf({ handlers: { parent: run => run.all(tasks), part() {} } })
  const { id } = await mesh.node.schedule({ name: 'parent', retry: false })
  expect([(await mesh.until(mesh.node.result(id))).error.code, mesh.ran('part')]).toEqual(['INVALID', []])
})

test('more than 100,000 children fail the run at once', async () => {
  const { result } = await fanOut({ count: 100_001 })
  expect(await result()).toMatchObject({ attempt: 1, error: { message: expect.stringContaining('100000') } })
})

test.each(['the first failure', 'a cancellation'])('%s stops the children of every group', async cause => {
  const work = async (run, mesh) => {
    await mesh.sleep('1s')
    if (run.payload.n === 25 && cause === 'the first failure') throw new NonRetryableError('broken')
  }
  const { mesh, started, result } = await fanOut({
    count: 2100,
    options: { concurrency: 10, until: 'first-failure' },
    work,
  })
  await mesh.advance('3.5s')
  if (cause === 'a cancellation') await mesh.node.cancel('parent')
  await mesh.advance('5m')
  expect((await result()).state).toBe(cause === 'a cancellation' ? 'cancelled' : 'failed')
  expect(started().length).toBeLessThanOrEqual(50)
  expect(await Array.fromAsync(mesh.node.tasks({ state: 'scheduled' }))).toEqual([])
})

test.each(['x', '"'])('a child can return 256 KiB of %s', async character => {
  const large = character.repeat((256 * 1024 - 2) / (JSON.stringify(character).length - 2))
  const parent = async run => (await run.all([{ name: 'part' }]))[0] === large
  const mesh = await meshOf({ nodes: 3, handlers: { parent, part: () => large } })
  const { id } = await mesh.node.schedule({ name: 'parent' })
  expect((await mesh.until(mesh.node.result(id))).result).toBe(true)
})
