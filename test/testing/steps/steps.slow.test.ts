/** Workflow handlers resume after waits, crashes and deploys, including on other nodes. */

import { describe, expect, test } from 'vitest'
import type { Run } from '../../../src/api/handlers/run.ts'
import { isCarillonError } from '../../../src/errors.ts'
import { meshOf } from '../meshes.ts'

const DAY = 86_400_000

describe.each([1, 3])('with %i nodes', nodes => {
  test('an order workflow charges once, sleeps, waits for approval and runs child tasks', async () => {
    const done: string[] = []
    const order = async (run: Run<{ id: string }>) => {
      const charge = await run.step('charge', () => {
        done.push(`charge ${run.payload.id}`)
        return { items: [1, 2, 3] }
      })
      await run.sleep('3 days')
      const answer = await run.waitFor<{ who: string }>('approved', { timeout: '7 days' })
      const parts = await run.all<number>(charge.items.map(item => ({ name: 'ship', payload: item })))
      return { parts, by: answer.who }
    }
    const ship = (run: Run<number>) =>
      run.step('ship', () => done.push(`ship ${run.payload}`) && run.payload * 2)
    const mesh = await meshOf({ nodes, handlers: { order, ship } })
    const task = await mesh.node.schedule({ id: 'a', name: 'order', payload: { id: 'a' } })
    await mesh.advance('1h')
    const [run] = await mesh.node.runs('a')
    expect(run).toMatchObject({
      state: 'waiting',
      attempt: 1,
      steps: [
        { name: 'charge', state: 'completed', result: { items: [1, 2, 3] } },
        { name: 'sleep', state: 'waiting' },
      ],
    })
    await mesh.advance('4 days')
    expect(mesh.runs.map(({ outcome }) => outcome)).toEqual(['waiting', 'waiting'])
    const last = nodes - 1
    mesh.crash(last === 0 ? 0 : (mesh.runs.at(-1)?.node as number))
    await mesh.advance('1m')
    const crashed = mesh.runs.at(-1)?.node as number
    await mesh.restart(last === 0 ? 0 : crashed)
    await mesh.advance('1m')
    await mesh.node.send('a', 'approved', { who: 'the boss' })
    await mesh.advance('10s')
    expect(await mesh.node.runs('a')).toMatchObject([
      { state: 'completed', attempt: 1, result: { parts: [2, 4, 6], by: 'the boss' } },
    ])
    expect(done.sort()).toEqual(['charge a', 'ship 1', 'ship 2', 'ship 3'])
    expect(task.id).toBe('a')
  })

  test('completed steps are not repeated after a retry or a crash', async () => {
    const done: string[] = []
    const mesh = await meshOf({ nodes })
    let fails = true
    const handler = async (run: Run) => {
      const a = await run.step('a', () => done.push('a'))
      await run.step('again', () => done.push('again 1'))
      await run.step('again', () => done.push('again 2'))
      if (fails) throw new Error('not yet')
      return a
    }
    for (const node of mesh.nodes) node.handle('work', handler)
    await mesh.node.schedule({ id: 'a', name: 'work', retry: { kind: 'fixed', base: '1m', max: 5 } })
    await mesh.advance('90s')
    fails = false
    for (let i = 0; i < nodes; i++) {
      mesh.crash(i)
      await mesh.restart(i)
      mesh.nodes[i]?.handle('work', handler)
    }
    await mesh.advance('3m')
    expect(await mesh.node.runs('a')).toMatchObject([{ state: 'completed', result: 1 }])
    expect(done).toEqual(['a', 'again 1', 'again 2'])
  })
})

test('a step has retries and a timeout of its own, and its error can be caught', async () => {
  const tries: number[] = []
  const mesh = await meshOf({
    handlers: {
      work: async (run: Run) => {
        const value = await run.step(
          'flaky',
          ({ attempt }) => {
            tries.push(attempt)
            if (attempt < 4) throw new Error('busy')
            return 'there'
          },
          { retry: { kind: 'fixed', base: '1h', max: 5 } },
        )
        const slow = await run
          .step('slow', () => mesh.sleep('10m'), { timeout: '1m' })
          .catch((error: unknown) => isCarillonError(error, 'TIMEOUT') && error.code)
        await run.sleep('1 day')
        return [value, slow]
      },
    },
  })
  const task = await mesh.node.schedule({ id: 'a', name: 'work' })
  await mesh.advance('30m')
  expect(await mesh.node.runs('a')).toMatchObject([
    { state: 'waiting', steps: [{ name: 'flaky', state: 'waiting', error: { message: 'busy' } }] },
  ])
  expect(await mesh.until(task.result(), { within: '2 days' })).toEqual(['there', 'TIMEOUT'])
  expect(tries).toEqual([1, 2, 3, 4])
})

test('a race keeps its winner on replay after the loser has settled', async () => {
  const ends: unknown[] = []
  const mesh = await meshOf({
    handlers: {
      work: async (run: Run) => {
        const first = await Promise.race([run.waitFor('late'), run.sleep('1h').then(() => 'slept')])
        ends.push(first)
        await run.sleep('1 day')
        return first
      },
    },
  })
  const task = await mesh.node.schedule({ id: 'a', name: 'work' })
  await mesh.advance('2h')
  await mesh.node.send('a', 'late', 'came')
  expect(await mesh.until(task.result(), { within: '2 days' })).toBe('slept')
  expect(new Set(ends)).toEqual(new Set(['slept']))
})

describe('messages', () => {
  const waits = async (run: Run) => [await run.waitFor('x'), await run.waitFor('x'), await run.waitFor('y')]

  test('are buffered in order if they arrive early, even before the task starts', async () => {
    const mesh = await meshOf({ nodes: 3, handlers: { waits } })
    await mesh.node.schedule({ id: 'a', name: 'waits', after: '1h' })
    await mesh.node.send('a', 'x', 1)
    await mesh.node.send('a', 'y', 'why')
    await mesh.advance('30m')
    expect(mesh.runs).toEqual([])
    await mesh.node.send('a', 'x', 2)
    await mesh.advance('31m')
    expect(await mesh.node.runs('a')).toMatchObject([{ state: 'completed', result: [1, 2, 'why'] }])
  })

  test('survive rescheduling of their task', async () => {
    const mesh = await meshOf({ handlers: { waits } })
    await mesh.node.schedule({ id: 'a', name: 'waits', after: '1h' })
    for (const name of ['x', 'x', 'y']) await mesh.node.send('a', name, name)
    await mesh.node.schedule({ id: 'a', name: 'waits', after: '3h' })
    await mesh.advance('2h')
    expect(mesh.runs).toEqual([])
    await mesh.advance('2h')
    expect((await mesh.node.runs('a'))[0]).toMatchObject({ state: 'completed', result: ['x', 'x', 'y'] })
    expect(mesh.runs).toHaveLength(1)
  })

  test('that do not come in time throw TIMEOUT', async () => {
    const late = async (run: Run) => run.waitFor('x', { timeout: '2 days' }).catch(({ code }) => code)
    const mesh = await meshOf({ handlers: { late } })
    const task = await mesh.node.schedule({ id: 'a', name: 'late' })
    const from = mesh.now
    expect(await mesh.until(task.result(), { within: '3 days' })).toBe('TIMEOUT')
    expect(mesh.now - from).toBeCloseTo(2 * DAY, -4)
  })

  test('for an unknown task are rejected', async () => {
    const mesh = await meshOf({ handlers: { waits } })
    await expect(mesh.node.send('a', 'x')).rejects.toMatchObject({ code: 'NOT_FOUND' })
  })
})

describe('child tasks', () => {
  const failing = (run: Run<number>) => {
    if (run.payload === 2) throw Object.assign(new Error('two'), { retryable: false })
    return run.payload
  }
  const three = [1, 2, 3].map(payload => ({ name: 'child', payload }))

  test.each([
    ['all', { name: 'CarillonError', message: /1 of 3 child tasks failed\. First error: two/ }],
    ['first-failure', { name: 'CarillonError', message: /1 of 3/ }],
  ] as const)('reject run.all() if one fails with until: %s', async (until, error) => {
    const parent = (run: Run) => run.all(three, { until }).catch(({ name, message }) => ({ name, message }))
    const mesh = await meshOf({ nodes: 3, handlers: { child: failing, parent } })
    await mesh.node.schedule({ id: 'a', name: 'parent' })
    await mesh.advance('1m')
    const [run] = await mesh.node.runs('a')
    expect(run?.state).toBe('completed')
    expect(run?.result).toMatchObject({ name: error.name, message: expect.stringMatching(error.message) })
  })

  test('each report their outcome with until: settled', async () => {
    const parent = async (run: Run) =>
      (await run.all(three, { until: 'settled' })).map(({ status }) => status)
    const mesh = await meshOf({ handlers: { child: failing, parent } })
    await mesh.node.schedule({ id: 'a', name: 'parent' })
    await mesh.advance('1m')
    expect(await mesh.node.runs('a')).toMatchObject([{ result: ['fulfilled', 'rejected', 'fulfilled'] }])
  })

  test.each([false, true])('are cancelled with their parent, unless detached (%s)', async detached => {
    const ended: unknown[] = []
    const child = async (run: Run) => {
      await run.sleep('1h')
      ended.push(run.payload)
    }
    const parent = (run: Run) => run.all(three, { detached })
    const mesh = await meshOf({ nodes: 3, handlers: { child, parent } })
    await mesh.node.schedule({ id: 'a', name: 'parent' })
    await mesh.advance('1m')
    expect(await mesh.node.cancel('a')).toBe(true)
    await mesh.advance('2h')
    expect(ended.sort()).toEqual(detached ? [1, 2, 3] : [])
    for await (const task of mesh.node.tasks()) expect(task).toBe('none is left')
  })
})

describe('a permanently failed run', () => {
  const undone: unknown[] = []
  const trip = async (run: Run) => {
    await run.step('car', () => 'a car', { undo: result => undone.push(result) })
    await run.step('hotel', () => 'a room', { undo: result => undone.push(result) })
    await run.step('insurance', () => 'none')
    await run.sleep('2h')
    throw new Error('no flight')
  }

  test.each([1, 3])('compensates its steps in reverse order (%i nodes)', async nodes => {
    undone.length = 0
    const mesh = await meshOf({ nodes, handlers: { trip } })
    await mesh.node.schedule({ id: 'a', name: 'trip', retry: { kind: 'immediate', max: 2 } })
    await mesh.advance('5h')
    expect(undone).toEqual(['a room', 'a car'])
    expect(await mesh.node.runs('a')).toMatchObject([{ state: 'failed', error: { message: 'no flight' } }])
  })

  test('compensates its steps if it timed out while waiting', async () => {
    undone.length = 0
    const mesh = await meshOf({ handlers: { trip } })
    await mesh.node.schedule({ id: 'a', name: 'trip', retry: false, timeout: '1h' })
    await mesh.advance('90m')
    expect(undone).toEqual(['a room', 'a car'])
    expect(await mesh.node.runs('a')).toMatchObject([{ state: 'failed', error: { code: 'TIMEOUT' } }])
  })

  test('starts from the beginning when retried after compensation', async () => {
    undone.length = 0
    const mesh = await meshOf({ handlers: { trip } })
    await mesh.node.schedule({ id: 'a', name: 'trip', retry: false })
    await mesh.advance('3h')
    mesh.node.handle('trip', async run => [await run.step('car', () => 'another')])
    await mesh.node.retry('a')
    await mesh.advance('1m')
    expect(await mesh.node.runs('a')).toMatchObject([{ state: 'completed', result: ['another'] }])
  })
})

describe('a new version of a handler', () => {
  test('can use run.version to keep the old steps for old runs', async () => {
    const mesh = await meshOf()
    const did: string[] = []
    mesh.node.handle('work', async run => {
      await run.step('one', () => did.push('one'))
      await run.sleep('1h')
      await run.step('two', () => did.push('two'))
    })
    await mesh.node.schedule({ id: 'old', name: 'work' })
    await mesh.advance('1m')
    const next = async (run: Run) => {
      if (run.version < 2) await run.step('one', () => did.push('one again'))
      else await run.step('first', () => did.push('first'))
      await run.sleep('1h')
      await run.step('inserted', () => did.push(`inserted in ${run.version}`))
    }
    mesh.node.handle('work', next, { version: 2 })
    await mesh.node.schedule({ id: 'new', name: 'work' })
    await mesh.advance('3h')
    expect(did).toEqual(['one', 'first', 'inserted in 1', 'inserted in 2'])
  })

  test('fails the run if it omits a completed step, and a retry succeeds once the step is restored', async () => {
    const mesh = await meshOf()
    const done: string[] = []
    const pay = (run: Run) => run.step('pay', () => done.push('paid'), { undo: () => done.push('paid back') })
    const whole = async (run: Run) => {
      await pay(run)
      await run.step('charge', () => 1)
      await run.sleep('1h')
    }
    mesh.node.handle('work', whole)
    await mesh.node.schedule({ id: 'a', name: 'work', retry: false })
    await mesh.advance('1m')
    mesh.node.handle('work', async run => {
      await pay(run)
      await run.sleep('1h')
    })
    await mesh.advance('2h')
    expect(await mesh.node.runs('a')).toMatchObject([
      { state: 'failed', error: { code: 'STEPS_CHANGED', message: expect.stringContaining('"charge"') } },
    ])
    mesh.node.handle('work', whole)
    await mesh.node.retry('a')
    await mesh.advance('2h')
    expect(await mesh.node.runs('a')).toMatchObject([{ state: 'completed' }])
    expect(done).toEqual(['paid'])
  })
})

test('restart() replaces the payload, clears the steps and keeps the messages', async () => {
  const seen: number[] = []
  const loop = async (run: Run<number>) => {
    const value = await run.waitFor<number>('next')
    await run.step('add', () => seen.push(run.payload + value))
    if (seen.length < 3) return run.restart(run.payload + value)
    return run.payload
  }
  const mesh = await meshOf({ handlers: { loop } })
  await mesh.node.schedule({ id: 'a', name: 'loop', payload: 100 })
  for (const value of [1, 2, 3]) await mesh.node.send('a', 'next', value)
  await mesh.advance('10s')
  expect(seen).toEqual([101, 103, 106])
  expect(await mesh.node.runs('a')).toMatchObject([{ state: 'completed', result: 103 }])
})

test('a paused workflow does not wake until it is resumed', async () => {
  const mesh = await meshOf({ handlers: { work: async (run: Run) => run.sleep('1h') } })
  await mesh.node.schedule({ id: 'a', name: 'work' })
  await mesh.advance('1m')
  await mesh.node.pause('a')
  await mesh.advance('5h')
  expect(await mesh.node.runs('a')).toMatchObject([{ state: 'waiting' }])
  await mesh.node.resume('a')
  await mesh.advance('1m')
  expect(await mesh.node.runs('a')).toMatchObject([{ state: 'completed' }])
})

test('tasks with suspended runs are listed under the state waiting', async () => {
  const child = (run: Run) => run.sleep('1 day')
  const handlers = {
    child,
    ask: (run: Run) => run.waitFor('approved', { timeout: '2 days' }),
    split: (run: Run) => run.all<void>([{ name: 'child' }, { name: 'child' }]),
  }
  const mesh = await meshOf({ handlers })
  await mesh.node.schedule({ id: 'ask', name: 'ask' })
  await mesh.node.schedule({ id: 'daily', name: 'ask', every: '1 day' })
  await mesh.node.schedule({ id: 'later', name: 'ask', after: '3 days' })
  await mesh.node.schedule({ id: 'split', name: 'split' })
  await mesh.node.send('later', 'approved')
  await mesh.node.trigger('daily')
  await mesh.advance('2h')
  const states = async (state?: 'waiting' | 'running') => {
    const found: Record<string, string> = {}
    for await (const task of mesh.node.tasks({ state }))
      if (task.name !== 'child') found[task.id] = task.state
    return found
  }
  expect(await states()).toEqual({ ask: 'waiting', daily: 'scheduled', later: 'scheduled', split: 'waiting' })
  expect(await states('waiting')).toEqual({ ask: 'waiting', daily: 'scheduled', split: 'waiting' })
  expect(await states('running')).toEqual({})
  const [split] = await mesh.node.runs('split')
  const { tasks } = split?.steps?.[0] ?? {}
  expect(tasks).toMatchObject({
    count: 2,
    ended: 0,
    failed: 0,
    open: [expect.any(String), expect.any(String)],
  })
  expect(await mesh.node.task(tasks?.open[0] ?? '')).toMatchObject({ name: 'child', state: 'waiting' })
})

test('a crash after a wait consumes an attempt', async () => {
  const attempts: number[] = []
  const mesh = await meshOf({
    handlers: {
      work: async (run: Run) => {
        await run.sleep('1h')
        attempts.push(run.attempt)
        if (attempts.length === 1) await mesh.sleep('10m')
      },
    },
  })
  await mesh.node.schedule({ id: 'a', name: 'work' })
  await mesh.advance('65m')
  mesh.crash(0)
  await mesh.restart(0)
  await mesh.advance('1m')
  expect(attempts).toEqual([1, 2])
})

test('work outside steps continues after a race whose loser is still waiting', async () => {
  const mesh = await meshOf({
    handlers: {
      work: async (run: Run) => {
        const first = await Promise.race([run.waitFor('x'), run.sleep('2s').then(() => 'slept')])
        await mesh.sleep('20s')
        return run.step('after', () => first)
      },
    },
  })
  const task = await mesh.node.schedule({ id: 'a', name: 'work' })
  expect(await mesh.until(task.result())).toBe('slept')
})

test('scheduling the same task again does not restart a suspended run', async () => {
  const mesh = await meshOf({
    handlers: {
      work: async (run: Run) => {
        await run.step('charge', () => 1)
        await run.sleep('3h')
      },
    },
  })
  const schedule = () => mesh.node.schedule({ id: 'a', name: 'work', payload: 1 })
  const from = mesh.now
  await schedule()
  await mesh.advance('1h')
  expect(await schedule()).toMatchObject({ status: 'exists' })
  await mesh.advance('150m')
  const runs = await mesh.node.runs('a')
  expect(runs).toMatchObject([{ state: 'completed' }])
  expect(runs[0]?.startedAt).toBeLessThan(from + 1000)
})

test('scheduling the same task again does not repeat the steps of a crashed run', async () => {
  const done: string[] = []
  const work = async (run: Run) => {
    await run.step('charge', () => done.push('charge'))
    await run.step('slow', () => mesh.sleep('10s'))
  }
  const mesh = await meshOf({ handlers: { work } })
  await mesh.node.schedule({ id: 'a', name: 'work' })
  await mesh.advance('5s')
  mesh.crash(0)
  await mesh.restart(0)
  expect(await mesh.node.schedule({ id: 'a', name: 'work' })).toMatchObject({ status: 'exists' })
  await mesh.advance('1m')
  expect(await mesh.node.runs('a')).toMatchObject([{ state: 'completed', attempt: 2 }])
  expect(done).toEqual(['charge'])
})

test('replay does not duplicate lines logged before a sleep, wait, child group or step backoff', async () => {
  let tries = 0
  const tour = async (run: Run) => {
    run.log('Rome')
    await run.sleep('1 day')
    run.log('Oslo')
    await run.waitFor('ticket')
    run.log('Bonn')
    await run.all([{ name: 'rest' }])
    run.log('Kiel')
    const fly = () => {
      run.log('flies', ++tries)
      if (tries === 1) throw new Error('fog')
    }
    await run.step('fly', fly, { retry: { max: 2, base: '1h' } })
    run.log('home')
    await Promise.all([unpack(run), wash(run)])
    run.log('done')
  }
  const unpack = async (run: Run) => {
    run.log('unpacks')
    await run.sleep('1h')
    run.log('has unpacked')
  }
  const wash = async (run: Run) => {
    run.log('washes')
    await run.sleep('2h')
    run.log('has washed')
  }
  const mesh = await meshOf({ handlers: { tour, rest: (run: Run) => run.sleep('1h') } })
  const { id } = await mesh.node.schedule({ name: 'tour' })
  await mesh.advance('2 days')
  await mesh.node.send(id, 'ticket')
  await mesh.advance('1 day')
  const lines = (await mesh.node.logs(id)).map(({ line }) => line)
  const start = ['Rome', 'Oslo', 'Bonn', 'Kiel', 'flies 1', 'flies 2', 'home', 'unpacks', 'washes']
  expect(lines).toEqual([...start, 'has unpacked', 'has washed', 'done'])
})
