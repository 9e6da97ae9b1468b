import { afterEach, beforeEach, describe, expect, test } from 'vitest'
import type { LocalNode } from '../../../src/api/local-node.ts'
import { DEFAULT_OPTIONS } from '../../../src/engine/config.ts'
import { listed, NodeFixture, SHORT_SEGMENTS } from '../fixture.ts'

let bed: NodeFixture

async function startWith(history: Partial<typeof DEFAULT_OPTIONS.store.history> = {}): Promise<void> {
  const { store } = DEFAULT_OPTIONS
  bed = new NodeFixture({ store: { ...store, ranges: 4, history: { ...store.history, ...history } } })
  bed.handle('quick', run => run.payload)
  bed.handle('fails', run => {
    throw new Error(`no luck with ${run.taskId}`)
  })
  await bed.start()
}

beforeEach(() => startWith())
afterEach(() => bed.stop())

describe('a deduplication key', () => {
  test('creates one task for concurrent and later calls', async () => {
    const task = { name: 'quick', key: 'order-17', payload: 1 } as const
    const made = await bed.done(bed.node.schedule([task, task]))
    const again = await bed.done(bed.node.schedule(task))
    expect([...made, again].map(each => each.status)).toEqual(['created', 'exists', 'exists'])
    expect(new Set([...made, again].map(each => each.id)).size).toBe(1)
    expect(await bed.done(again.result())).toBe(1)
    expect(bed.entered).toHaveLength(1)
  })

  test('deduplicates until keyTtl after the task ends, and then creates a new task', async () => {
    const task = { name: 'quick', key: 'order-17', keyTtl: '10m', payload: 1 } as const
    const first = await bed.done(bed.node.schedule(task))
    await bed.done(first.result())
    await bed.clock.advanceBy(590_000)
    const second = await bed.done(bed.node.schedule({ ...task, payload: 2 }))
    expect(second).toMatchObject({ status: 'exists', id: first.id })
    expect(await bed.done(second.result())).toBe(1)
    await bed.clock.advanceBy(11_000)
    const third = await bed.done(bed.node.schedule({ ...task, payload: 3 }))
    expect(third).toMatchObject({ status: 'created', id: first.id })
    expect(await bed.done(third.result())).toBe(3)
    expect(bed.entered).toHaveLength(2)
    expect(new Set(bed.entered.map(each => each.key)).size).toBe(2)
  })

  test('survives a crash and expires during downtime', async () => {
    const task = { name: 'quick', key: 'order-17', keyTtl: '1h' } as const
    await bed.done((await bed.done(bed.node.schedule(task))).result())
    bed.crash()
    await bed.start()
    expect((await bed.done(bed.node.schedule(task))).status).toBe('exists')
    await bed.away(3_601_000)
    expect((await bed.done(bed.node.schedule(task))).status).toBe('created')
    await bed.clock.advanceBy(10)
    expect(bed.entered).toHaveLength(2)
  })

  test('also deduplicates against waiting and dead tasks', async () => {
    const waiting = { name: 'quick', key: 'a', after: '1h' } as const
    await bed.done(bed.node.schedule(waiting))
    expect((await bed.done(bed.node.schedule(waiting))).status).toBe('exists')
    const dead = { name: 'fails', key: 'b', retry: false } as const
    await bed.done(bed.node.schedule(dead))
    await bed.clock.advanceBy(50)
    expect((await bed.done(bed.node.schedule(dead))).status).toBe('exists')
    await bed.clock.advanceBy(50)
    expect(bed.entered).toHaveLength(1)
  })

  test('is scoped to the handler name', async () => {
    const ids = await bed.done(
      bed.node.schedule([
        { name: 'quick', key: 'a' },
        { name: 'quick', key: 'b' },
        { name: 'fails', key: 'a' },
      ]),
    )
    expect(new Set(ids.map(each => each.id)).size).toBe(3)
  })
})

describe('retention', () => {
  test('a run stays available after its task leaves the list of ended tasks', async () => {
    await bed.stop()
    await startWith({ completedMax: 3 })
    const ids = ['a', 'b', 'c', 'd', 'e']
    for (const id of ids) {
      const task = await bed.done(bed.node.schedule({ id, name: 'quick', payload: id }))
      await bed.done(task.result())
    }
    for (const id of ids)
      expect(await bed.done(bed.node.runs(id))).toMatchObject([{ state: 'completed', result: id }])
  })

  test('results expire by age', async () => {
    const task = await bed.done(bed.node.schedule({ id: 'a', name: 'quick', payload: 7 }))
    await bed.clock.advanceBy(2 * 86_400_000)
    expect(await bed.done(task.result())).toBe(7)
    await bed.clock.advanceBy(2 * 86_400_000)
    await expect(bed.done(task.result())).rejects.toMatchObject({ code: 'NOT_FOUND' })
  })

  test('results survive a crash', async () => {
    const task = await bed.done(bed.node.schedule({ id: 'a', name: 'quick', payload: { n: 7 } }))
    await bed.done(task.result())
    bed.crash()
    await bed.start()
    expect(await bed.done(bed.node.runs('a'))).toMatchObject([{ state: 'completed', result: { n: 7 } }])
  })

  test('a busy handler evicts neither failures nor the results of other handlers', async () => {
    await bed.stop()
    await startWith({ completedMax: 3, deadMax: 3 })
    bed.handle('other', () => 'still here')
    await bed.clock.advanceBy(1)
    await bed.done(bed.node.schedule({ id: 'dead', name: 'fails', retry: false }))
    await bed.done(bed.node.schedule({ id: 'other', name: 'other' }))
    await bed.clock.advanceBy(50)
    await bed.done(bed.node.schedule(Array.from({ length: 100 }, () => ({ name: 'quick' }))))
    await bed.clock.advanceBy(50)
    expect(await bed.done(bed.node.runs('other'))).toMatchObject([{ result: 'still here' }])
    expect(await bed.done(bed.node.runs('dead'))).toMatchObject([
      { state: 'failed', error: { name: 'Error', message: 'no luck with dead' } },
    ])
  })

  test('dead tasks beyond deadMax are dropped and cannot be retried', async () => {
    await bed.stop()
    await startWith({ deadMax: 2 })
    for (const id of ['a', 'b', 'c']) {
      await bed.done(bed.node.schedule({ id, name: 'fails', retry: false }))
      await bed.clock.advanceBy(20)
    }
    await bed.clock.advanceBy(12_000)
    const dead = await bed.done(listed(bed.node.tasks({ state: 'dead' })))
    expect(dead.map(each => each.id)).toEqual(['b', 'c'])
    await expect(bed.done(bed.node.retry('a'))).rejects.toMatchObject({ code: 'NOT_FOUND' })
    expect((await bed.done(bed.node.status())).tasks.dead).toBe(2)
  })

  test('startup drops the oldest dead tasks beyond deadMax', async () => {
    await bed.stop()
    await startWith({ deadMax: 2 })
    for (const id of ['a', 'b', 'c', 'd']) {
      await bed.done(bed.node.schedule({ id, name: 'fails', retry: false }))
      await bed.clock.advanceBy(id === 'd' ? 0.3 : 20)
    }
    bed.crash()
    await bed.start()
    await bed.clock.advanceBy(12_000)
    const dead = await bed.done(listed(bed.node.tasks({ state: 'dead' })))
    expect(dead.map(each => each.id)).toEqual(['c', 'd'])
    expect(await bed.done(bed.node.task('b'))).toBeNull()
  })

  test('pagination returns each dead task once while some are being removed', async () => {
    const ids = Array.from({ length: 1100 }, (_, i) => `d${i}`)
    await bed.done(bed.node.schedule(ids.map(id => ({ id, name: 'fails', retry: false }))))
    await bed.clock.advanceBy(1000)
    expect((await bed.done(listed(bed.node.tasks({ state: 'dead' })))).map(each => each.id).sort()).toEqual(
      [...ids].sort(),
    )
    const node = bed.node as unknown as LocalNode
    const seen: string[] = []
    let after: string | undefined
    do {
      const page = await bed.done(node.taskPage({ state: 'dead' }, { after, limit: 300 }))
      seen.push(...page.tasks.map(each => each.id))
      after = page.after ?? undefined
      // Remove the task at the cursor. The next page must still start after it.
      await bed.done(bed.node.cancel(page.tasks.at(-1)?.id as string))
    } while (after !== undefined)
    expect(seen.sort()).toEqual([...ids].sort())
  })

  test('dead tasks are kept for 30 days', async () => {
    await bed.done(bed.node.schedule({ id: 'a', name: 'fails', retry: false }))
    await bed.clock.advanceBy(50)
    await bed.away(29 * 86_400_000)
    expect((await bed.done(bed.node.task('a')))?.state).toBe('dead')
    await bed.away(86_400_000)
    await bed.clock.advanceBy(2000)
    expect(await bed.done(bed.node.task('a'))).toBeNull()
    expect(await bed.done(listed(bed.node.tasks({ state: 'dead' })))).toEqual([])
  })

  test('the runs of a recurring task are listed newest first, even after a crash', async () => {
    await bed.stop()
    await startWith({ perTaskMax: 3 })
    await bed.done(bed.node.schedule({ id: 'a', name: 'quick', every: '1s' }))
    await bed.clock.advanceBy(10_000)
    const kept = bed.entered.slice(-3).map(each => each.key)
    const runs = await bed.done(bed.node.runs('a'))
    expect(runs.map(each => each.id).slice(0, 3)).toEqual(kept.toReversed())
    await bed.done(bed.node.pause('a'))
    bed.crash()
    await bed.start()
    expect((await bed.done(bed.node.runs('a', { limit: 3 }))).map(each => each.id)).toEqual(kept.toReversed())
  })

  test('an undefined result is omitted, and a null result is kept', async () => {
    bed.handle('nothing', () => undefined)
    bed.handle('null', () => null)
    await bed.done(
      bed.node.schedule([
        { id: 'a', name: 'nothing' },
        { id: 'b', name: 'null' },
      ]),
    )
    await bed.clock.advanceBy(50)
    const [a] = await bed.done(bed.node.runs('a'))
    const [b] = await bed.done(bed.node.runs('b'))
    expect([a?.state, a && 'result' in a]).toEqual(['completed', false])
    expect(b).toMatchObject({ state: 'completed', result: null })
  })
})

test('a failed run in the index can be retried even if its task is evicted during the read', async () => {
  await bed.stop()
  bed = new NodeFixture(SHORT_SEGMENTS)
  let fails = true
  bed.handle('fails', () => {
    if (fails) throw new Error('no luck')
  })
  await bed.start()
  await bed.done(bed.node.schedule({ name: 'fails', id: 'a', every: '1h', retry: false }))
  const run = await bed.done(bed.node.trigger('a'))
  await bed.until(bed.now + 500)
  await bed.away(1000)
  await bed.until(bed.now + 2000)
  fails = false
  expect(await bed.done(bed.node.retry(run))).toBe(run)
  await bed.until(bed.now + 1000)
  expect((await bed.done(bed.node.runs('a'))).find(({ id }) => id === run)?.state).toBe('completed')
})
