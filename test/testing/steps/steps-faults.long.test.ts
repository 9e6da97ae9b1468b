/** Regression tests for workflow runs, based on what their handlers observe. */

import fc from 'fast-check'
import { expect, test } from 'vitest'
import type { Run } from '../../../src/api/handlers/run.ts'
import { meshOf } from '../meshes.ts'

const code = (error: unknown): unknown => (error as { code?: string }).code

test('messages keep their order over a restart', async () => {
  const mesh = await meshOf({
    handlers: {
      work: async (run: Run) => {
        if (run.payload === undefined) {
          for (const name of ['a', 'b', 'c', 'd']) await run.step(name, () => name)
          await run.sleep('1h')
          return run.restart(1)
        }
        await run.sleep('1h')
        return [await run.waitFor('x'), await run.waitFor('x')]
      },
    },
  })
  const task = await mesh.node.schedule({ id: 'a', name: 'work' })
  await mesh.advance('30m')
  await mesh.node.send('a', 'x', 1)
  await mesh.advance('1h')
  await mesh.node.send('a', 'x', 2)
  expect(await mesh.until(task.result(), { within: '2h' })).toEqual([1, 2])
})

test.each([
  ['sleep first', (run: Run) => [run.sleep('1m').then(() => 'slept'), run.waitFor('late')]],
  ['wait first', (run: Run) => [run.waitFor('late'), run.sleep('1m').then(() => 'slept')]],
])('a race has the same winner on replay: %s', async (_, both) => {
  const ends: unknown[] = []
  const work = async (run: Run): Promise<void> => {
    ends.push(await Promise.race(both(run)))
    await run.step('then', () => undefined)
    await run.sleep('30m')
    await run.sleep('30m')
  }
  const mesh = await meshOf({ handlers: { work } })
  const task = await mesh.node.schedule({ id: 'a', name: 'work' })
  await mesh.advance('10m')
  await mesh.node.send('a', 'late', 'came')
  await mesh.until(task.result(), { within: '2h' })
  expect(ends.length).toBeGreaterThan(2)
  expect(new Set(ends)).toEqual(new Set(['slept']))
})

test('a sleep that has lost a race does not win it when it wakes the run', async () => {
  const ends: unknown[] = []
  const work = async (run: Run): Promise<void> => {
    const late = run.sleep('10m').then(() => 'slept')
    const all = Promise.all(Array.from({ length: 20 }, () => run.waitFor('x')))
    ends.push(await Promise.race([late, all.then(() => 'came')]))
    await run.sleep('1h')
  }
  const mesh = await meshOf({ handlers: { work } })
  const task = await mesh.node.schedule({ id: 'a', name: 'work' })
  for (let i = 0; i < 20; i++) await mesh.node.send('a', 'x', i)
  await mesh.until(task.result(), { within: '2h' })
  expect(ends.length).toBeGreaterThan(2)
  expect(new Set(ends)).toEqual(new Set(['came']))
})

test('a step that lost a race does not win it when it is executed again', async () => {
  const ends: unknown[] = []
  const work = async (run: Run): Promise<void> => {
    const slow = run.step('slow', async () => {
      if (run.attempt === 1) await mesh.sleep('1h')
      return 'slow'
    })
    const all = Promise.all(Array.from({ length: 100 }, () => run.step('quick', () => undefined)))
    ends.push(await Promise.race([slow, all.then(() => 'quick')]))
    await slow
  }
  const mesh = await meshOf({ handlers: { work } })
  await mesh.node.schedule({ id: 'a', name: 'work', timeout: '1m', retry: { max: 2 } })
  await mesh.advance('2h')
  expect(ends).toEqual(['quick', 'quick'])
})

test('results from one commit are delivered in the same order on every replay', async () => {
  const orders = new Map<string, string[]>()
  const work = async (run: Run<Array<[number, number]>>): Promise<void> => {
    const fails = async (ms: number): Promise<void> => {
      await mesh.sleep(ms)
      throw new Error('no')
    }
    const kinds = [
      (name: string, ms: number) => run.step(name, () => mesh.sleep(ms)),
      (name: string, ms: number) => run.step(name, () => mesh.sleep(ms), { timeout: '1m' }),
      (name: string, ms: number) => run.step(name, () => fails(ms)),
      (name: string, ms: number) => run.step(name, () => mesh.sleep('1s'), { timeout: ms }),
      (name: string, ms: number) => run.sleep(ms, { name }),
      (name: string, ms: number) => run.waitFor(name, { timeout: ms }),
    ]
    const order: number[] = []
    const ends = run.payload.map(async ([kind, ms], i) => {
      await kinds[kind]?.(`n${i}`, ms).catch(() => undefined)
      order.push(i)
    })
    await Promise.all(ends)
    orders.set(run.taskId, [...(orders.get(run.taskId) ?? []), order.join()])
    await run.sleep('1h')
  }
  const mesh = await meshOf({ nodes: 3, handlers: { work } })
  const part = fc.tuple(fc.nat(5), fc.integer({ min: 100, max: 108 }))
  const payloads = fc.sample(fc.array(part, { minLength: 4, maxLength: 10 }), { seed: 1, numRuns: 60 })
  for (const payload of payloads) await mesh.node.schedule({ name: 'work', payload })
  await mesh.advance('2h')
  expect(orders.size).toBe(60)
  for (const [first, ...later] of orders.values()) expect(later).toEqual([first])
})

test('a step that waits for the replay to finish does not start after a cancel', async () => {
  const begun: string[] = []
  const work = async (run: Run): Promise<void> => {
    const kept = Array.from({ length: 300 }, () => run.step('quick', () => undefined))
    if (run.attempt === 1) throw await Promise.all(kept)
    void kept[100]?.then(() => mesh.node.cancel('a'))
    await run.step('next', () => void begun.push(run.signal.aborted ? 'cancelled' : 'in time'))
  }
  const mesh = await meshOf({ handlers: { work } })
  await mesh.node.schedule({ id: 'a', name: 'work', retry: { max: 2 } })
  await mesh.advance('1h')
  expect((await mesh.node.runs({ task: 'a' }).page()).runs[0]?.state).toBe('cancelled')
  expect(begun).toEqual([])
})

test('a replay check preserves the winner of a race against a sleep', async () => {
  const work = async (run: Run): Promise<void> => {
    const first = await Promise.race([run.sleep('1h'), run.waitFor('paid').then(() => 'paid')])
    if (first !== 'paid') throw new Error('too late')
    await run.step('ship', () => undefined)
    await run.waitFor('arrived')
  }
  const mesh = await meshOf({ handlers: { work } })
  await mesh.node.schedule({ id: 'a', name: 'work' })
  await mesh.node.send('a', 'paid', true)
  await mesh.advance('1m')
  expect(await mesh.check({ work })).toMatchObject({ runs: 1, goOn: 1, findings: [] })
})

test('a timed-out wait stays timed out after a crash, even if the message has arrived', async () => {
  const mesh = await meshOf({ nodes: 3 })
  const [worker, other] = [mesh.nodes[0], mesh.nodes[1]]
  const begun: string[] = []
  const work = async (run: Run): Promise<unknown> => {
    const how = await run.waitFor('x', { timeout: '1m' }).catch(code)
    return run.step(String(how), async () => {
      begun.push(String(how))
      await mesh.sleep('10m')
      return how
    })
  }
  worker?.handle('work', work)
  await mesh.node.schedule({ id: 'a', name: 'work' })
  await mesh.advance('5m')
  mesh.crash(0)
  await mesh.advance('1m')
  await other?.send('a', 'x', 'came')
  await mesh.restart(0)
  mesh.nodes[0]?.handle('work', work)
  await mesh.advance('20m')
  expect(begun).toEqual(['TIMEOUT', 'TIMEOUT'])
  expect(await other?.runs('a')).toMatchObject([{ state: 'completed', result: 'TIMEOUT' }])
})

test('a run cancelled during a step starts no further step and frees its slot', async () => {
  const did: string[] = []
  const mesh = await meshOf()
  const work = async (run: Run): Promise<void> => {
    for (const name of ['one', 'two'])
      await run.step(name, async () => {
        await mesh.sleep('10m')
        did.push(`${run.taskId} ${name}`)
      })
  }
  mesh.node.handle('work', work, { concurrency: 1 })
  await mesh.node.schedule({ id: 'a', name: 'work' })
  await mesh.advance('1m')
  await mesh.node.cancel('a')
  await mesh.node.schedule({ id: 'b', name: 'work' })
  await mesh.advance('1h')
  expect(did).toEqual(['a one', 'b one', 'b two'])
})

test('an endless loop of sleeps fails with TOO_MANY', async () => {
  const mesh = await meshOf({
    handlers: {
      work: async (run: Run) => {
        for (;;) await run.sleep(1)
      },
    },
  })
  const task = await mesh.node.schedule({ id: 'a', name: 'work', retry: 5 })
  const failed = task.result().catch((error: Error) => code(error.cause))
  expect(await mesh.until(failed, { within: '5m' })).toBe('TOO_MANY')
  expect(mesh.runs).toHaveLength(1)
})

test('a restart() during a partition wins over an older attempt that is still in a step', async () => {
  const begun: unknown[] = []
  const work = async (run: Run): Promise<unknown> => {
    begun.push(run.payload)
    if (run.payload === undefined) {
      const isFirst = begun.length === 1
      await run.step('one', () => (isFirst ? mesh.sleep('10m') : undefined))
      return run.restart('again')
    }
    await run.sleep('30m')
    return run.payload
  }
  const mesh = await meshOf({ nodes: 3, handlers: { work } })
  const task = await mesh.node.schedule({ id: 'a', name: 'work' })
  await mesh.advance('1m')
  const heal = mesh.partition([mesh.runs[0]?.node as number])
  await mesh.advance('5m')
  heal()
  expect(begun.slice(0, 3)).toEqual([undefined, undefined, 'again'])
  expect(await mesh.until(task.result(), { within: '2h' })).toBe('again')
})

test('a child result is not lost on an owner that just recovered from a partition', async () => {
  const part = (run: Run<number>) => mesh.sleep(run.payload)
  const work = (run: Run) => run.all([{ name: 'part', payload: run.payload }])
  const mesh = await meshOf({ nodes: 3, handlers: { part, work } })
  const heal = mesh.partition([2])
  await mesh.advance('1m')
  const tasks = Array.from({ length: 300 }, (_, n) => ({ name: 'work', payload: 10_000 + 20 * n }))
  await mesh.node.schedule(tasks)
  await mesh.advance('10s')
  heal()
  await mesh.advance('2m')
  expect(await Array.fromAsync(mesh.node.tasks())).toEqual([])
})
