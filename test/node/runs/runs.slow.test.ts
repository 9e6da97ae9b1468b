import { afterEach, beforeEach, describe, expect, test } from 'vitest'
import type { LocalNode } from '../../../src/api/local-node.ts'
import type { Task } from '../../../src/api/types.ts'
import { listed, NodeFixture } from '../fixture.ts'

let bed: NodeFixture

beforeEach(async () => {
  bed = new NodeFixture()
  bed.handle('quick', run => run.payload)
  await bed.start()
})

afterEach(() => bed.stop())

describe('the order of runs', () => {
  test('is by descending priority, then FIFO', async () => {
    const tasks = [0, -5, 10, 0, 100, 10].map((priority, i) => ({ id: `t${i}`, name: 'late', priority }))
    await bed.done(bed.node.schedule(tasks))
    await bed.clock.advanceBy(100)
    bed.handle('late')
    await bed.clock.advanceBy(10)
    expect(bed.entered.map(each => each.task)).toEqual(['t4', 't2', 't5', 't0', 't3', 't1'])
  })

  test('is kept across a restart', async () => {
    const tasks = [1, 50, 100].map(priority => ({ id: `t${priority}`, name: 'late', priority }))
    await bed.done(bed.node.schedule(tasks))
    bed.crash()
    bed.handle('late')
    await bed.start()
    await bed.clock.advanceBy(10)
    expect(bed.entered.map(each => each.task)).toEqual(['t100', 't50', 't1'])
  })

  test('respects the concurrency of the handler', async () => {
    let running = 0
    let most = 0
    const work = async (): Promise<void> => {
      most = Math.max(most, ++running)
      await bed.sleep(100)
      running--
    }
    bed.node.handle('narrow', work, { concurrency: 3 })
    await bed.done(bed.node.schedule(Array.from({ length: 20 }, () => ({ name: 'narrow' }))))
    await bed.clock.advanceBy(650)
    expect(most).toBe(3)
    expect(running).toBeGreaterThan(0)
    await bed.clock.advanceBy(100)
    expect(running).toBe(0)
    expect((await bed.done(bed.node.status())).counters.completed).toBe(20)
  })

  test('does not let a hanging handler block other handlers', async () => {
    bed.handle('hangs', () => bed.sleep(3_600_000))
    await bed.done(bed.node.schedule(Array.from({ length: 1000 }, () => ({ name: 'hangs' }))))
    await bed.clock.advanceBy(100)
    const task = await bed.done(bed.node.schedule({ name: 'quick', payload: 'still quick' }))
    expect(await bed.done(task.result(), 20)).toBe('still quick')
  })
})

describe('handler input and output', () => {
  test('a handler receives the payload, scheduled time, key and attempt', async () => {
    const at = bed.clock.now() + 500
    await bed.done(bed.node.schedule({ id: 'a', name: 'quick', at, payload: { deep: [1, 'ü', null] } }))
    await bed.clock.advanceBy(1000)
    const [run] = await bed.done(bed.node.runs('a'))
    expect(run).toMatchObject({ state: 'completed', attempt: 1, result: { deep: [1, 'ü', null] } })
    expect(bed.entered).toMatchObject([{ attempt: 1, key: run?.id, fence: undefined }])
    expect(run?.scheduledAt).toBe(at)
    expect(run?.startedAt).toBe(at)
  })

  test('progress is visible during a run, and logs afterwards', async () => {
    bed.handle('talks', async run => {
      run.log('from %s', 'within', 1)
      run.progress({ percent: 40 })
      await bed.sleep(1000)
      run.progress({ percent: 80 })
      run.log('nearly')
    })
    await bed.done(bed.node.schedule({ id: 'a', name: 'talks' }))
    await bed.clock.advanceBy(500)
    expect((await bed.done(bed.node.task('a')))?.open).toMatchObject([
      { state: 'running', progress: { percent: 40 } },
    ])
    await bed.clock.advanceBy(1000)
    const lines = await bed.done(bed.node.logs('a'))
    expect(lines.map(each => each.line)).toEqual(['from within 1', 'nearly'])
    expect((await bed.done(bed.node.logs(lines[0]?.run as string))).length).toBe(2)
  })

  test('a Date in a payload or result becomes a string', async () => {
    const since = new Date(0)
    const got: unknown[] = []
    bed.node.handle('dated', run => {
      got.push(run.payload)
      return { since }
    })
    const task = (await bed.done(bed.node.schedule({ name: 'dated', payload: { since } }))) as Task
    got.push(await bed.done(task.result()))
    expect(got).toEqual([{ since: '1970-01-01T00:00:00.000Z' }, { since: '1970-01-01T00:00:00.000Z' }])
  })

  test('non-Error and unreadable thrown values produce an error message', async () => {
    const thrown: Record<string, unknown> = {
      text: 'a text',
      object: { some: 'object' },
      nothing: undefined,
      hostile: new Proxy({}, { get: () => assertNever(), getPrototypeOf: () => assertNever() }),
    }
    bed.handle('throws', run => {
      throw thrown[run.taskId]
    })
    const ids = Object.keys(thrown)
    await bed.done(bed.node.schedule(ids.map(id => ({ id, name: 'throws', retry: false }))))
    await bed.clock.advanceBy(10)
    const messages: Array<string | undefined> = []
    for (const id of ids) messages.push((await bed.done(bed.node.runs(id)))[0]?.error?.message)
    expect(messages.slice(0, 3)).toEqual(['a text', '{"some":"object"}', 'undefined'])
    expect(messages[3]).toContain('cannot be read')
  })

  test('an unserializable or oversized result completes the run, which has the reason', async () => {
    const circular: { self?: unknown } = {}
    circular.self = circular
    const results: Record<string, unknown> = {
      bigint: 1n,
      function: () => 1,
      symbol: Symbol('s'),
      circular,
      large: 'x'.repeat(2 ** 21),
    }
    bed.handle('returns', run => results[run.taskId])
    const ids = Object.keys(results)
    await bed.done(bed.node.schedule(ids.map(id => ({ id, name: 'returns' }))))
    await bed.clock.advanceBy(60_000)
    for (const id of ids) {
      const [run] = await bed.done(bed.node.runs(id))
      expect(run).toMatchObject({ state: 'completed', attempt: 1 })
      expect(run).not.toHaveProperty('result')
      expect(run?.resultError).toContain('The handler completed, but its result')
      expect(bed.startsOf(id)).toHaveLength(1)
    }
  })

  test('a thenable that calls back twice ends once', async () => {
    const twice = {
      // biome-ignore lint/suspicious/noThenProperty: it is what is tested
      then(resolve: (value: unknown) => void, reject: (error: unknown) => void) {
        resolve('first')
        reject(new Error('second'))
      },
    }
    bed.handle('twice', () => twice)
    const task = await bed.done(bed.node.schedule({ name: 'twice' }))
    expect(await bed.done(task.result())).toBe('first')
    expect((await bed.done(bed.node.status())).counters).toMatchObject({ completed: 1, failed: 0 })
  })
})

describe('follow-up tasks', () => {
  test('are created once when the run completes', async () => {
    bed.handle('parent', run => run.schedule({ name: 'quick', payload: run.attempt }))
    const task = await bed.done(bed.node.schedule({ id: 'p', name: 'parent' }))
    const child = await bed.done(task.result())
    await bed.clock.advanceBy(10)
    expect(bed.entered.map(each => each.task)).toEqual(['p', child])
    expect(await bed.done(bed.node.runs(child as string))).toMatchObject([{ result: 1 }])
  })

  test('are not created by a failed attempt', async () => {
    bed.handle('parent', run => {
      const id = run.schedule({ name: 'quick', payload: run.attempt })
      if (run.attempt === 1) throw new Error('no luck')
      return id
    })
    const retry = { kind: 'fixed', base: '1s' } as const
    const task = await bed.done(bed.node.schedule({ name: 'parent', retry }))
    const child = await bed.done(task.result(), 3000)
    await bed.clock.advanceBy(10)
    expect(bed.entered.filter(each => each.name === 'quick')).toHaveLength(1)
    expect(await bed.done(bed.node.runs(child as string))).toMatchObject([{ result: 2 }])
  })

  test('survive a crash if and only if the completion does', async () => {
    const seen = new Set<number>()
    for (const seed of Array.from({ length: 30 }, (_, i) => `follow-up ${i}`)) {
      const crashing = new NodeFixture({}, { seed })
      crashing.handle('parent', run => run.schedule({ name: 'child', after: '1h' }))
      await crashing.start()
      await crashing.done(crashing.node.schedule({ id: 'p', name: 'parent', after: 1000, retry: false }))
      await crashing.clock.runUntil(() => crashing.entered.length > 0, 2000)
      await crashing.clock.advanceBy(Number(seed.split(' ')[1]) * 0.02)
      crashing.crash()
      crashing.handle('parent', () => 'again')
      await crashing.start()
      await crashing.clock.advanceBy(10)
      const [run] = await crashing.done(crashing.node.runs('p'))
      const children = (await crashing.done(listed(crashing.node.tasks({ name: 'child' })))).length
      expect([run?.state, children]).toEqual(['completed', run?.result === 'again' ? 0 : 1])
      seen.add(children)
      await crashing.stop()
    }
    expect(seen).toEqual(new Set([0, 1]))
  })

  test('can be delayed and have several follow-ups of their own', async () => {
    bed.handle('parent', run => {
      const { depth } = run.payload as { depth: number }
      if (depth > 0)
        for (let i = 0; i < 2; i++)
          run.schedule({ name: 'parent', after: 100, payload: { depth: depth - 1 } })
    })
    await bed.done(bed.node.schedule({ name: 'parent', payload: { depth: 4 } }))
    await bed.clock.advanceBy(1000)
    expect(bed.entered).toHaveLength(1 + 2 + 4 + 8 + 16)
    expect(new Set(bed.entered.map(each => each.key)).size).toBe(31)
  })

  test('fail the run with TOO_MANY beyond 1,000', async () => {
    bed.handle('parent', run => {
      for (let i = 0; i < 1001; i++) run.schedule({ name: 'quick' })
    })
    const task = await bed.done(bed.node.schedule({ name: 'parent', retry: false }))
    await expect(bed.done(task.result())).rejects.toMatchObject({
      code: 'RUN_FAILED',
      cause: { code: 'TOO_MANY' },
    })
  })

  test('are rejected after the handler has finished', async () => {
    const late: unknown[] = []
    bed.handle('parent', run => {
      bed.sleep(100).then(() => {
        try {
          run.schedule({ name: 'quick' })
        } catch (error) {
          late.push(error)
        }
      })
    })
    await bed.done(bed.node.schedule({ name: 'parent' }))
    await bed.clock.advanceBy(200)
    expect(late).toEqual([expect.objectContaining({ code: 'CONFLICT' })])
  })
})

describe('task queries', () => {
  test('tasks() filters by tag, name and state across pages', async () => {
    const tasks = Array.from({ length: 1200 }, (_, i) => ({
      id: `t${i}`,
      name: i % 2 === 0 ? 'even' : 'odd',
      after: '1h',
      tags: i % 100 === 0 ? ['hundred', 'all'] : ['all'],
    }))
    await bed.done(bed.node.schedule(tasks))
    await bed.done(bed.node.pause('t7'))
    const count = async (filter: object): Promise<number> =>
      new Set((await bed.done(listed(bed.node.tasks(filter)))).map(each => each.id)).size
    expect(await count({})).toBe(1200)
    expect(await count({ tag: 'all' })).toBe(1200)
    expect(await count({ tag: 'hundred' })).toBe(12)
    expect(await count({ name: 'odd' })).toBe(600)
    expect(await count({ tag: 'hundred', name: 'odd' })).toBe(0)
    expect(await count({ state: 'paused' })).toBe(1)
    expect(await count({ state: 'scheduled' })).toBe(1199)
  })

  test('a page ends before its payloads exceed the frame size', async () => {
    const payload = 'x'.repeat(250_000)
    const ids = Array.from({ length: 40 }, (_, i) => `large${i}`)
    await bed.done(bed.node.schedule(ids.map(id => ({ id, name: 'quick', after: '1h', payload }))))
    const page = await bed.done(
      (bed.node as unknown as LocalNode).taskPage({}, { after: undefined, limit: 500 }),
    )
    expect(page.tasks.length).toBe(Math.ceil((4 * 1024 * 1024) / 250_002))
    expect(page.after).toMatch(/^\d+\/large/)
    const all = await bed.done(listed(bed.node.tasks()))
    expect(all.map(each => each.id).sort()).toEqual([...ids].sort())
  })

  test('task() returns the definition and state', async () => {
    await bed.done(
      bed.node.schedule({ id: 'a', name: 'quick', cron: '0 9 * * 1-5', tz: 'Europe/Paris', tags: ['x'] }),
    )
    const task = await bed.done(bed.node.task('a'))
    expect(task).toMatchObject({
      id: 'a',
      name: 'quick',
      state: 'scheduled',
      schedule: { kind: 'cron', pattern: '0 9 * * 1-5', tz: 'Europe/Paris' },
      policy: { tags: ['x'], guarantee: 'at-least-once' },
      occurrences: 0,
      lastAt: null,
      open: [],
    })
    expect(task?.nextAt).toBe(Date.UTC(2025, 0, 1, 8))
    expect(await bed.done(bed.node.task('b'))).toBeNull()
  })
})

function assertNever(): never {
  throw new Error('do not touch')
}

test('off() removes only the given listener', async () => {
  const heard: string[] = []
  const removed = () => heard.push('removed')
  bed.node.on('run', () => heard.push('kept'))
  bed.node.on('run', removed).off('run', removed)
  await bed.done(bed.node.schedule({ name: 'quick' }))
  await bed.clock.advanceBy(1000)
  expect(heard).toEqual(['kept'])
})

test('preview() returns five occurrences by default', () => {
  expect(bed.node.preview({ cron: '0 9 * * *', tz: 'Europe/Paris' })).toHaveLength(5)
})
