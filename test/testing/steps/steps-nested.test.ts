/** Tests nested calls inside a step, the tasks that a step schedules, and step retries. */

import { expect, test } from 'vitest'
import type { Run } from '../../../src/api/handlers/run.ts'
import { meshOf } from '../meshes.ts'

test.each<[string, (run: Run) => Promise<unknown>]>([
  ['a step', run => run.step('inner', () => 'done')],
  ['a step with retries', run => run.step('inner', () => 'done', { retry: 3 })],
  ['a wait', run => run.waitFor('x')],
  ['a group', run => run.all([{ name: 'child' }])],
])('%s inside a step is rejected, even after an await', async (_, inner) => {
  const done: unknown[] = []
  const work = async (run: Run) => {
    await run.step('before', () => 'done')
    await run.step('outer', async () => {
      await null
      done.push(await inner(run))
    })
  }
  const mesh = await meshOf({ handlers: { work, child: () => done.push('child') } })
  await mesh.node.schedule({ id: 'a', name: 'work', retry: 9 })
  await mesh.advance('1 day')
  expect(await mesh.node.runs('a')).toMatchObject([
    { state: 'failed', attempt: 1, error: { code: 'INVALID', message: expect.stringContaining('"outer"') } },
  ])
  expect(done).toEqual([])
})

test('a step started by a callback of a finished step does not count as nested', async () => {
  const work = async (run: Run) => {
    let later: Promise<string> | undefined
    await run.step('first', () => {
      later = new Promise(done => setImmediate(done)).then(() => run.step('second', () => 'done'))
    })
    return [await later, await run.step('third', () => 'done')]
  }
  const mesh = await meshOf({ handlers: { work } })
  const task = await mesh.node.schedule({ name: 'work', retry: false })
  expect(await mesh.until(task.result())).toEqual(['done', 'done'])
})

test.each([1, 3])(
  'tasks scheduled in a step are created once, and not by failed step attempts (%i nodes)',
  async nodes => {
    const came: unknown[] = []
    const work = async (run: Run) => {
      const ids = await run.step(
        'plan',
        ({ attempt }) => {
          const list = ['x', 'y'].map(name => run.schedule({ name: 'later', payload: `${name}${attempt}` }))
          if (attempt === 1) throw new Error('busy')
          return list
        },
        { retry: { base: '1m', max: 2 } },
      )
      await run.step('more', () => run.schedule({ name: 'later', payload: 'z' }))
      run.schedule({ name: 'later', payload: 'at the end' })
      await run.sleep('1h')
      if (run.attempt === 1) throw new Error('once more')
      return new Set(ids).size
    }
    const mesh = await meshOf({ nodes, handlers: { work, later: (run: Run) => came.push(run.payload) } })
    await mesh.node.schedule({ id: 'a', name: 'work', retry: { base: '1m', max: 2 } })
    await mesh.advance('30m')
    expect(came.toSorted()).toEqual(['x2', 'y2', 'z'])
    await mesh.advance('1 day')
    expect(came.toSorted()).toEqual(['at the end', 'x2', 'y2', 'z'])
    expect(await mesh.node.runs('a')).toMatchObject([{ state: 'completed', result: 2 }])
  },
)

test.each(['300ms', '10m'])('the attempt count of a step with a %s backoff survives a crash', async base => {
  const tries: number[] = []
  const work = (run: Run) =>
    run.step(
      'call',
      ({ attempt }) => {
        tries.push(attempt)
        throw new Error('away')
      },
      { retry: { kind: 'fixed', base, max: 6 } },
    )
  const mesh = await meshOf({ handlers: { work } })
  await mesh.node.schedule({ id: 'a', name: 'work', retry: false })
  await mesh.advance(base === '10m' ? '45m' : 1300)
  expect(tries.length).toBeGreaterThan(3)
  mesh.crash(0)
  await mesh.restart(0)
  await mesh.advance('3h')
  expect(tries.length).toBeLessThanOrEqual(7)
  expect(tries).toEqual(tries.toSorted((a, b) => a - b))
  expect(await mesh.node.runs('a')).toMatchObject([{ state: 'failed' }])
})

test('a run frees its handler slot during step backoff', async () => {
  const order = (run: Run) =>
    run.step(
      'pay',
      () => {
        if (run.payload === 'away') throw new Error('away')
      },
      { retry: { kind: 'fixed', base: '10m', max: 9 } },
    )
  const mesh = await meshOf({ concurrency: 1, handlers: { order } })
  await mesh.node.schedule({ name: 'order', payload: 'away', retry: false })
  await mesh.advance('15m')
  const other = await mesh.node.schedule({ name: 'order' })
  await mesh.advance('1m')
  expect(await mesh.node.runs(other.id)).toMatchObject([{ state: 'completed' }])
})

test('a sleep inside a step is not confused with a later sleep', async () => {
  const work = async (run: Run) => {
    await run.step('poll', () => run.sleep('100ms'))
    await run.sleep('1h')
    await run.sleep('1h')
  }
  const mesh = await meshOf({ handlers: { work } })
  await mesh.node.schedule({ id: 'a', name: 'work' })
  await mesh.advance('90m')
  expect((await mesh.node.runs('a'))[0]?.state).toBe('waiting')
  await mesh.advance('1h')
  expect((await mesh.node.runs('a'))[0]?.state).toBe('completed')
})
