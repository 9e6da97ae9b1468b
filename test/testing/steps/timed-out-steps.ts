/** The tests of timed-out steps that apply to every deployment. */

import { describe, expect, test } from 'vitest'
import type { Run } from '../../../src/index.ts'
import { meshOf } from '../meshes.ts'

export const TIMEOUT = { timeout: '1s' }

export async function shop(nodes: number, task: object, body: (steps, run: Run) => Promise<unknown>) {
  const undone: string[] = []
  const keys: string[] = []
  const order = (run: Run): Promise<unknown> =>
    body((name: string, ms = 0, options = {}, result = name) => {
      const work = async ({ idempotencyKey }): Promise<string> => {
        keys.push(idempotencyKey)
        await mesh.sleep(ms)
        return result
      }
      return run.step(name, work, { undo: value => void undone.push(value), ...options })
    }, run)
  const mesh = await meshOf({ nodes, handlers: { order } })
  await mesh.node.schedule({ id: 'o', name: 'order', retry: false, ...task })
  return { mesh, undone, keys }
}

export function testTimedOutSteps(nodes: number, guarantee: string): void {
  describe.each([
    ['step', { guarantee }, TIMEOUT],
    ['attempt', { guarantee, ...TIMEOUT }, {}],
  ])('after a timeout of the %s', (_, task, options) => {
    test('each step is undone once', async () => {
      const { mesh, undone } = await shop(nodes, task, async step => {
        await step('reserve')
        await Promise.all([step('a', 5000, options), step('b', 5000, options), step('c', 9000, options)])
      })
      await mesh.advance('1m')
      expect(undone.toSorted()).toEqual(['a', 'b', 'c', 'reserve'])
    })

    test('a first step is undone, and a manual retry gives it a new idempotency key', async () => {
      const { mesh, undone, keys } = await shop(nodes, task, step => step('charge', 5000, options))
      await mesh.advance('20s')
      expect(undone).toEqual(['charge'])
      await mesh.node.retry('o')
      await mesh.advance('20s')
      expect([undone.length, new Set(keys).size]).toEqual([2, 2])
    })

    test.each(['completes', 'fails'])('a step is repeated by an attempt that %s', async end => {
      const { mesh, undone } = await shop(nodes, { ...task, retry: 2 }, async (step, { attempt }) => {
        await step('charge', attempt === 1 ? 9000 : 0, options)
        if (end === 'fails') throw new Error('sold out')
      })
      await mesh.advance('30s')
      expect(undone).toEqual(end === 'fails' ? ['charge'] : [])
    })
  })

  test('a step whose timeout was caught is undone after a restart and a cancellation', async () => {
    const payload = 'p'.repeat(100_000)
    const { mesh, undone } = await shop(nodes, { guarantee, payload }, async (step, run) => {
      if (run.payload !== payload) return
      await step('card', 5000, TIMEOUT).catch(() => step('invoice'))
      await run.waitFor('shipped')
    })
    await mesh.advance('10s')
    for (let i = 0; i < nodes; i++) mesh.crash(i)
    await Promise.all(mesh.nodes.map((_, i) => mesh.restart(i)))
    await mesh.advance('5m')
    expect(undone).toEqual([])
    await mesh.node.cancel('o')
    await mesh.advance('1m')
    expect(undone).toEqual(['card', 'invoice'])
  })

  test('a handler that checks its signal still undoes a timed-out step', async () => {
    const retry = { max: 2, kind: 'fixed', base: '1h', jitter: false }
    const { mesh, undone } = await shop(nodes, { guarantee, retry }, async (step, run) => {
      await step('reserve')
      run.signal.throwIfAborted()
      await step('charge', 5000, TIMEOUT)
    })
    await mesh.advance('10s')
    await mesh.node.cancel('o')
    await mesh.advance('1m')
    expect(undone.toSorted()).toEqual(['charge', 'reserve'])
  })

  test('twenty steps that end together are undone promptly', async () => {
    const { mesh, undone } = await shop(nodes, { guarantee }, step =>
      Promise.all(Array.from({ length: 20 }, (_, i) => step(`part-${i}`, 5000, TIMEOUT))),
    )
    await mesh.advance('8s')
    expect([undone.length, new Set(undone).size]).toEqual([20, 20])
  })

  test('a step that ends while a cleanup waits does not hide the step that replaced it', async () => {
    const { mesh, undone } = await shop(nodes, { guarantee }, step =>
      step('card', 5000, TIMEOUT).catch(() => step('invoice').then(() => step('mail', 9000))),
    )
    await mesh.advance('3s')
    await mesh.node.cancel('o')
    await mesh.advance('1m')
    expect(undone).toEqual(['mail', 'invoice', 'card'])
  })

  test.each([
    ['before', '20s'],
    ['after', '1ms'],
  ])('attempts that end %s the rollback share one compensation', async (_, base) => {
    const task = { guarantee, ...TIMEOUT, retry: { max: 3, base, jitter: false } }
    const { mesh, undone, keys } = await shop(nodes, task, step => step('charge', 9000))
    await mesh.advance('2m')
    expect([keys.length, undone]).toEqual([3, ['charge']])
  })

  test('a stored result is not undone if the step has been repeated', async () => {
    const task = { guarantee, retry: { max: 2, base: '10s', jitter: false } }
    const { mesh, undone } = await shop(nodes, task, async (step, { attempt }) => {
      await step('charge', attempt === 1 ? 3000 : 0, TIMEOUT, `charge ${attempt}`)
      throw new Error('sold out')
    })
    await mesh.advance('1m')
    expect([undone, mesh.runs.length]).toEqual([['charge 2'], 2])
  })

  test.each([true, false])(
    'a result arrives during an attempt that fails later (other undo: %s)',
    async hasUndo => {
      const { mesh, undone } = await shop(nodes, { guarantee }, async step => {
        await step('card', 3000, TIMEOUT).catch(() =>
          step('invoice', 9000, hasUndo ? {} : { undo: undefined }),
        )
        throw new Error('sold out')
      })
      await mesh.advance('1m')
      expect(undone).toEqual(hasUndo ? ['invoice', 'card'] : ['card'])
    },
  )

  test('a stored result does not change the replay of a run that completes', async () => {
    const { mesh, undone } = await shop(nodes, { guarantee }, async (step, run) => {
      const paidBy = await step('card', 3000, TIMEOUT).catch(() => step('invoice'))
      await run.sleep('10s')
      return [paidBy, await step('ship')]
    })
    await mesh.advance('20s')
    expect([(await mesh.node.result('o')).result, undone]).toEqual([['invoice', 'ship'], []])
  })

  test('a manual retry of an old recurring run does not reuse the key of an undone step', async () => {
    const { mesh, keys } = await shop(nodes, { guarantee, every: '1h', first: 'now' }, step =>
      step('charge', 5000, TIMEOUT),
    )
    await mesh.advance('2m')
    await mesh.node.retry('o')
    await mesh.advance('10s')
    expect(new Set(keys).size).toBe(2)
  })

  test('a repeated step of a long cancelled run is undone once', async () => {
    const task = { guarantee, retry: 2, every: '10s', max: 2, overlap: 'cancel-old' }
    const { mesh, undone } = await shop(nodes, task, async (step, run) => {
      if (run.id !== mesh.runs[0]!.id) return
      for (let i = 0; i < 101; i++) await run.step('read', () => i)
      await step('charge', run.attempt === 1 ? 30_000 : 0, TIMEOUT)
      await run.waitFor('shipped')
    })
    await mesh.advance('1m')
    expect(undone).toEqual(['charge'])
  })

  test('large results reach their compensations', async () => {
    const { mesh, undone } = await shop(nodes, { guarantee }, async step => {
      const first = await step('first', 0, {}, 'x'.repeat(1_200_000))
      await step('second', 5000, TIMEOUT, first.repeat(2))
    })
    await mesh.advance('30s')
    expect(undone.map(({ length }) => length)).toEqual([1_200_000, 2_400_000])
  })

  test('the step of each recurring run is undone', async () => {
    const task = { guarantee, every: '3s', max: 4 }
    const { mesh, undone } = await shop(nodes, task, step => step('charge', 5000, TIMEOUT))
    await mesh.advance('1m')
    expect(undone).toHaveLength(4)
  })
}
