/**
 * When a handler changes during a run, each step, wait and child task is matched by identity and keeps its own result.
 */

import { describe, expect, test } from 'vitest'
import type { Run } from '../../../src/api/handlers/run.ts'
import type { TaskOptions } from '../../../src/model/task/options/options.ts'
import { meshOf } from '../meshes.ts'

type Work = (run: Run) => unknown

const part = (payload: unknown, more?: Partial<TaskOptions>): TaskOptions => ({
  name: 'part',
  payload,
  ...more,
})

/** Runs `before` until it suspends, then deploys `after`. `made` records the child tasks that ran. */
async function changed(before: Work, after: Work, nodes = 1) {
  const made: unknown[] = []
  const handlers = {
    part: async (run: Run<{ hours?: number } | string>) => {
      const { hours = 0 } = typeof run.payload === 'string' ? {} : run.payload
      if (hours > 0) await run.sleep(`${hours}h`)
      made.push(run.payload)
      return run.payload
    },
  }
  const mesh = await meshOf({ nodes, handlers })
  const use = (work: Work) => {
    for (const node of mesh.nodes) node.handle('work', work)
  }
  use(before)
  const task = await mesh.node.schedule({ id: 'a', name: 'work', retry: false })
  await mesh.advance('10m')
  if (after !== before) use(after)
  return { mesh, made, use, result: () => mesh.until(task.result(), { within: '9 days' }) }
}

describe('after steps are inserted before an active wait', () => {
  const waits: Record<string, Work> = {
    'a message': run => run.waitFor('go'),
    'a message in time': run => run.waitFor('go', { timeout: '2 days' }),
    'a sleep': run => run.sleep('3h', { name: 'rest' }).then(() => 'sent'),
    tasks: run => run.all<string>([part({ hours: 2 })]).then(() => 'sent'),
    'the pause of a step': run =>
      run.step(
        'try',
        ({ attempt }) => {
          if (attempt === 1) throw new Error('busy')
          return 'sent'
        },
        { retry: { kind: 'fixed', base: '3h', max: 2 } },
      ),
  }
  test.each(Object.entries(waits))('the wait for %s still completes', async (_, wait) => {
    const seen: unknown[] = []
    const { mesh, made, result } = await changed(wait, async run => {
      await run.sleep('1 day', { name: 'new' })
      seen.push(await run.step('new', () => 'new'))
      return wait(run)
    })
    await mesh.node.send('a', 'go', 'sent')
    const from = mesh.now
    expect(await result()).toBe('sent')
    expect(made.length).toBeLessThan(2)
    expect(new Set(seen)).toEqual(new Set(['new']))
    // The handler is replayed when the original wait ends, and that wait is not repeated.
    expect((mesh.now - from) / 3_600_000).toBeLessThan(27)
    expect(mesh.ran('work').length).toBeLessThan(9)
  })
})

describe('after a deploy, child tasks', () => {
  const all = (run: Run, ...payloads: unknown[]) => run.all<unknown>(payloads.map(each => part(each)))

  test('keep their results when tasks with the same handler are inserted before them', async () => {
    const seen: unknown[] = []
    const { made, result } = await changed(
      async run => {
        await all(run, 'price')
        await run.sleep('1h')
      },
      async run => {
        seen.push(await run.all([part('stock')], { added: true }), await all(run, 'price', 'tax'))
        await run.sleep('1h')
      },
    )
    await result()
    expect(seen.slice(-2)).toEqual([['stock'], ['price', 'tax']])
    expect(made).toEqual(['price', 'stock', 'tax'])
  })

  test.each([1, 3])('can be added, removed and reordered (%i nodes)', async nodes => {
    let entered = 0
    const [slow, never] = [{ hours: 2 }, { hours: 99 }]
    const { mesh, made, result } = await changed(
      run => Promise.all([all(run, 'a', slow, never), run.sleep('1h')]),
      run => {
        entered++
        return all(run, 'new', slow, 'a')
      },
      nodes,
    )
    expect(await result()).toEqual(['new', slow, 'a'])
    expect(made).toEqual(['a', 'new', slow])
    expect(entered).toBeLessThan(6)
    await mesh.advance('5 days')
    expect(made).toHaveLength(3)
  })

  test('may be split between two calls', async () => {
    const [slow, slower] = [{ hours: 2 }, { hours: 4 }]
    const { made, result } = await changed(
      run => all(run, slow, slower),
      async run => [...(await all(run, slow)), ...(await all(run, slower))],
    )
    expect(await result()).toEqual([slow, slower])
    expect(made).toEqual([slow, slower])
  })

  test('are matched by key even if their payload changed', async () => {
    const keyed = (run: Run, to: string) =>
      run.all<unknown>([part(to, { key: 'parcel' }), part(to)], { added: true })
    const { made, result } = await changed(
      async run => {
        await keyed(run, 'Ann')
        await run.sleep('1h')
      },
      run => keyed(run, 'Bob'),
    )
    expect(await result()).toEqual(['Ann', 'Bob'])
    expect(made).toEqual(['Ann', 'Ann', 'Bob'])
  })

  test('are not restarted if their payload differs on every replay', async () => {
    let clock = 0
    const work = async (run: Run) => {
      const first = await all(run, `${++clock}`, { hours: 1, clock })
      await run.sleep('1h')
      return first
    }
    const { made, result } = await changed(work, work)
    expect(await result()).toEqual(['1', { hours: 1, clock: 1 }])
    expect(made).toHaveLength(2)
  })

  test('are not shared between named groups', async () => {
    const named = (run: Run, name: string) => run.all<unknown>([part('same')], { name })
    const { made, result } = await changed(
      async run => {
        await named(run, 'old')
        await run.sleep('1h')
      },
      async run => [await named(run, 'new'), await named(run, 'old')],
    )
    expect(await result()).toEqual([['same'], ['same']])
    expect(made).toEqual(['same', 'same'])
  })
})

test('named waits for the same message are kept separate', async () => {
  const { mesh, result } = await changed(
    async run => {
      const sales = await run.waitFor('yes', { name: 'sales' })
      await run.sleep('1 day')
      return sales
    },
    async run => {
      const boss = await run.waitFor('yes', { name: 'boss' })
      return { boss, sales: await run.waitFor('yes', { name: 'sales' }) }
    },
  )
  await mesh.node.send('a', 'yes', 1)
  await mesh.advance('1m')
  expect((await mesh.node.runs('a'))[0]?.steps).toMatchObject([
    { name: 'yes', state: 'completed' },
    { name: 'yes', state: 'waiting' },
  ])
  await mesh.node.send('a', 'yes', 2)
  expect(await result()).toEqual({ boss: 1, sales: 2 })
})
