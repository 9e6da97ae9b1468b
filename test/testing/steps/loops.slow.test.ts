/** `run.each()` resumes at its checkpoint after deploys, crashes, retries and sleeps. */

import { expect, test } from 'vitest'
import { RateLimitError, type Run } from '../../../src/index.ts'
import { meshOf } from '../meshes.ts'

const range = (length: number) => Array.from({ length }, (_, i) => i)
const pagesOf =
  (total: number) =>
  (cursor = 0) => ({
    items: range(total).slice(cursor, cursor + 5),
    cursor: cursor + 5 < total ? cursor + 5 : null,
  })

type Walk = (run: Run, visit: (item: unknown) => Promise<void>) => Promise<unknown>
const plain: Walk = async (run, visit) => {
  for await (const row of run.each('rows', cursor => pagesOf(30)(cursor))) await visit(row)
}

async function start(walk: Walk, options = {}, nodes = 1) {
  const mesh = await meshOf({ nodes })
  const seen: unknown[] = []
  const handler = (run: Run) =>
    walk(run, item => {
      seen.push(item)
      return mesh.sleep(100)
    })
  mesh.node.handle('walk', handler)
  await mesh.node.schedule({ id: 'a', name: 'walk', ...options })
  /** Waits for `count` more items, and then replaces the handler's node. */
  const replace = async (count: number, how: 'deploy' | 'crash' = 'deploy') => {
    const target = seen.length + count
    for (let i = 0; i < 2000 && seen.length < target; i++) await mesh.advance(50)
    if (how === 'crash') mesh.crash(0)
    else await mesh.node.close({ graceMs: 20_000 })
    await mesh.advance('2s')
    const next = await mesh.restart(0)
    next.handle('walk', handler)
  }
  const finish = async () => {
    await mesh.advance('1m')
    return (await mesh.node.runs('a'))[0]
  }
  return { mesh, seen, handler, replace, finish }
}

test.each([
  ['at-least-once', 1],
  ['at-least-once', 3],
  ['exactly-once', 3],
])('deploys repeat no item of an %s loop on %i nodes', async (guarantee, nodes) => {
  const { mesh, seen, replace, finish } = await start(plain, { guarantee, retry: false }, nodes)
  await replace(7)
  await replace(7)
  expect(seen.length).toBeLessThan(30)
  expect((await mesh.node.runs('a'))[0]?.progress).toEqual({ loop: 'rows', done: expect.any(Number) })
  expect(await finish()).toMatchObject({ state: 'completed', attempt: 1, steps: [{ name: 'rows' }] })
  expect(seen).toEqual(range(30))
})

test('an at-most-once loop finishes within the grace period', async () => {
  const { seen, replace } = await start(plain, { guarantee: 'at-most-once' })
  await replace(7)
  expect(seen).toEqual(range(30))
})

test('each crash repeats at most one page, and an advancing loop is not poison', async () => {
  const { seen, replace, finish } = await start(plain)
  for (const _ of range(4)) await replace(7, 'crash')
  expect(await finish()).toMatchObject({ state: 'completed' })
  expect([...new Set(seen)]).toEqual(range(30))
  expect(seen.length).toBeLessThanOrEqual(30 + 4 * 5)
})

test('a retry resumes at the item that threw, even after a step in a finally block', async () => {
  const { seen, finish } = await start(async (run, visit) => {
    try {
      for await (const row of run.each('rows', pagesOf(12))) {
        if (row === 7 && run.attempt === 1) throw new Error('offline')
        if (row > 99) break
        await visit(row)
      }
    } finally {
      await run.step('unlock', () => 1)
    }
  })
  expect(await finish()).toMatchObject({ state: 'completed', attempt: 2 })
  expect(seen).toEqual(range(12))
})

test('a sleep in a catch block does not skip the remaining items', async () => {
  let failures = 0
  const { seen, finish } = await start(async (run, visit) => {
    try {
      for await (const row of run.each('rows', pagesOf(12))) {
        if (row === 7 && failures++ === 0) throw new Error('offline')
        if (row > 99) break
        await visit(row)
      }
    } catch (error) {
      await run.sleep('5s')
      throw error
    }
  })
  await finish()
  expect(seen).toEqual(range(12))
})

test('no item is skipped when the checkpoints of two partitions merge', async () => {
  const walk: Walk = async (run, visit) => {
    for await (const row of run.each('rows', pagesOf(400))) await visit(row)
  }
  const { mesh, seen, handler, finish } = await start(walk, {}, 3)
  await mesh.advance('1s')
  for (const node of mesh.nodes.slice(1)) node.handle('walk', handler)
  mesh.partition([0], [1, 2])
  await mesh.advance('30s')
  mesh.heal()
  expect(await finish()).toMatchObject({ state: 'completed' })
  expect(new Set(seen).size).toBe(400)
})

test('a replay repeats no step of consecutive loops that finished or ended with break', async () => {
  const { seen, finish } = await start(async (run, visit) => {
    for (const last of [2, 99, 1]) {
      for await (const row of run.each('rows', pagesOf(6))) {
        await run.step('visit', () => visit(row))
        if (row === last) break
      }
      await run.sleep('5s')
    }
  })
  expect(await finish()).toMatchObject({ state: 'completed', attempt: 1 })
  expect(seen).toEqual([3, 6, 2].flatMap(range))
})

test('steps, sleeps and follow-ups belong to their item', async () => {
  const { mesh, seen, replace, finish } = await start(async (run, visit) => {
    for await (const row of run.each('rows', cursor => run.step('fetch', () => pagesOf(8)(cursor)))) {
      run.schedule({ name: 'mail', payload: await run.step('send', () => visit(row).then(() => row)) })
      if (row % 3 === 0) await run.sleep('3s')
    }
    await run.sleep('3s')
    await run.step('send', () => visit(8))
  })
  await replace(2)
  await replace(3)
  mesh.node.handle('mail', () => undefined)
  expect(await finish()).toMatchObject({ state: 'completed', attempt: 1 })
  expect(seen).toEqual(range(9))
  expect(
    mesh
      .ran('mail')
      .map(({ payload }) => payload)
      .sort(),
  ).toEqual(range(8))
})

test('nested loops, parallel loops and parallel steps resume independently', async () => {
  const { seen, replace, finish } = await start((run, visit) => {
    const nested = async () => {
      for await (const a of run.each('outer', pagesOf(3)))
        for await (const b of run.each('inner', pagesOf(7))) await visit(`${a} ${b}`)
    }
    const steps = async () => {
      for (const i of range(9)) await run.step('beside', () => visit(`step ${i}`))
    }
    return Promise.all([nested(), plain(run, visit), steps(), run.sleep('20s')])
  })
  await replace(11)
  await replace(17)
  expect(await finish()).toMatchObject({ state: 'completed', attempt: 1 })
  expect([seen.length, new Set(seen).size]).toEqual([60, 60])
})

test.each<[string, (done: number) => Array<{ n: number }>]>([
  [
    'finished rows disappear',
    done =>
      range(9)
        .slice(done)
        .map(n => ({ n })),
  ],
  ['finished rows are edited', done => range(9).map(n => ({ n, sent: n < done }))],
  ['all rows are edited', done => range(9).map(n => ({ n, id: BigInt(n), done }))],
  ['a row is inserted', done => [...(done > 0 ? [-1] : []), ...range(9)].map(n => ({ n }))],
])('a loop finds its position if %s', async (_, rows) => {
  let done = 0
  const { seen, replace, finish } = await start(async (run, visit) => {
    for await (const { n } of run.each('rows', () => ({ items: rows(done) })))
      await visit(n).then(() => done++)
  })
  await replace(3)
  await finish()
  expect(seen).toEqual(range(9))
})

test('empty pages and falsy cursors do not end a loop', async () => {
  const cursors = [undefined, 0, '', false, null]
  const { seen, finish } = await start(async (run, visit) => {
    const page = (at: (typeof cursors)[number]) => ({
      items: at === false ? [1] : [],
      cursor: cursors[cursors.indexOf(at) + 1],
    })
    for await (const row of run.each('rows', page)) await visit(row)
  })
  expect(await finish()).toMatchObject({ state: 'completed' })
  expect(seen).toEqual([1])
})

test.each<[string, unknown, ((run: Run) => unknown)?]>([
  ['same page and cursor twice', 1],
  ['cannot store the cursor', 1n],
  ['cannot contain run.waitFor()', null, run => run.waitFor('go')],
  ['cannot contain run.all()', null, run => run.all([{ name: 'mail' }])],
  ['a step with `undo`', null, run => run.step('a', () => 1, { undo: () => 1 })],
])('invalid use fails without a retry: %s', async (message, cursor, body) => {
  const { finish } = await start(async run => {
    for await (const _ of run.each('rows', () => ({ items: [1], cursor }))) await body?.(run)
  })
  expect(await finish()).toMatchObject({
    state: 'failed',
    attempt: 1,
    error: { message: expect.stringContaining(message) },
  })
})

test('a loop advances through timeouts that are shorter than its page', async () => {
  const walk: Walk = async (run, visit) => {
    for await (const row of run.each('rows', () => ({ items: range(30) }))) await visit(row)
  }
  const { seen, finish } = await start(walk, { timeout: 1500 })
  expect(await finish()).toMatchObject({ state: 'completed', attempt: 3 })
  expect([...new Set(seen)]).toEqual(range(30))
})

test('cancellation stops the loop and compensates earlier steps', async () => {
  const { mesh, seen, finish } = await start(async (run, visit) => {
    await run.step('lock', () => 1, { undo: () => visit('unlock') })
    await plain(run, visit)
  })
  await mesh.advance(250)
  await mesh.node.cancel('a')
  await finish()
  expect(seen).toEqual([0, 1, 2, 'unlock'])
})

test('a RateLimitError resumes at the item that threw', async () => {
  let failures = 0
  const { seen, finish } = await start((run, visit) =>
    plain(run, row => {
      if (row === 7 && failures++ === 0) throw new RateLimitError({ retryAfter: '5s' })
      return visit(row)
    }),
  )
  expect(await finish()).toMatchObject({ state: 'completed' })
  expect(seen).toEqual(range(30))
})

test('a replay check processes no item, and a retry from the loop starts it over', async () => {
  const walk: Walk = async (run, visit) => {
    await plain(run, visit)
    throw new Error('wrong total')
  }
  const { mesh, seen, handler, finish } = await start(walk, { retry: false })
  await mesh.advance('1s')
  await mesh.check({ walk: handler })
  await finish()
  await mesh.node.retry('a', { from: 'rows' })
  await finish()
  expect(seen).toEqual([30, 30].flatMap(range))
})

test('a replay resumes at the item that ended the loop, and creates its follow-up once', async () => {
  const { mesh, seen, handler, finish } = await start(async (run, visit) => {
    let found: number | undefined
    for await (const row of run.each('rows', pagesOf(9))) {
      await visit(row)
      if (row < 2) continue
      found = row
      run.schedule({ name: 'mail' })
      break
    }
    await run.step('after', () => visit('after'))
    await run.sleep('30s')
    return found
  })
  mesh.node.handle('mail', () => undefined)
  await mesh.advance('5s')
  expect(mesh.ran('mail')).toHaveLength(1)
  expect(await mesh.check({ walk: handler })).toMatchObject({ ok: true, findings: [] })
  expect(await finish()).toMatchObject({ state: 'completed', attempt: 1, result: 2 })
  expect(seen).toEqual([0, 1, 2, 'after', 2])
  expect(mesh.ran('mail')).toHaveLength(1)
})

test('cancellation compensates a step that follows a loop with break', async () => {
  const { mesh, seen, finish } = await start(async (run, visit) => {
    for await (const row of run.each('rows', pagesOf(9))) if (row === 2) break
    await run.step('lock', () => 1, { undo: () => visit('unlock') })
    await run.sleep('1h')
  })
  await mesh.advance('5s')
  await mesh.node.cancel('a')
  await finish()
  expect(seen).toEqual(['unlock'])
})

test('a body can remove items from the array of its page', async () => {
  const items = range(6)
  const { seen, finish } = await start(async (run, visit) => {
    for await (const row of run.each('rows', () => ({ items }))) await visit(row).then(() => items.shift())
  })
  await finish()
  expect(seen).toEqual(range(6))
})

test('limited steps in the body run once through a rate limit error and a deploy', async () => {
  let failures = 0
  const { mesh, seen, replace, finish } = await start(
    async (run, visit) => {
      for await (const row of run.each('rows', pagesOf(12))) {
        const send = () =>
          row === 7 && failures++ === 0
            ? Promise.reject(new RateLimitError({ retryAfter: '9s' }))
            : visit(row)
        await run.step('send', send, { limit: 'partner' })
      }
    },
    { after: '1s', retry: false },
  )
  const declare = () => mesh.node.handle('sync', () => 1, { limit: { name: 'partner', rate: '2/s' } })
  declare()
  await replace(3)
  declare()
  await mesh.advance('8s')
  expect(seen.length).toBeLessThanOrEqual(7)
  expect(await finish()).toMatchObject({ state: 'completed', attempt: 1 })
  expect(seen).toEqual(range(12))
})

test('a retry from the loop repeats the steps of its items', async () => {
  const walk: Walk = async (run, visit) => {
    for await (const row of run.each('rows', pagesOf(3))) await run.step('send', () => visit(row))
    throw new Error('wrong total')
  }
  const { mesh, seen, finish } = await start(walk, { retry: false })
  await finish()
  await mesh.node.retry('a', { from: 'rows' })
  await finish()
  expect(seen).toEqual([3, 3].flatMap(range))
})

test.each(['at-least-once', 'exactly-once'])(
  'progress renews the attempts of an %s saga, even in its last attempt',
  async guarantee => {
    const failures = new Map<unknown, number>()
    const walk: Walk = async (run, visit) => {
      await run.step('lock', () => 1, { undo: () => visit('unlock') })
      await plain(run, async row => {
        await run.sleep(row === 12 ? '5s' : 0)
        failures.set(row, (failures.get(row) ?? 0) + 1)
        if (row === 25 || (Number(row) % 6 === 0 && failures.get(row)! < 3)) throw new Error('offline')
        await visit(row)
      })
    }
    const { seen, finish } = await start(walk, { guarantee, retry: 3 })
    expect(await finish()).toMatchObject({ state: 'failed', attempt: 13 })
    expect([seen, failures.get(25)]).toEqual([[...range(25), 'unlock'], 3])
  },
)

test('a page that starts again in every attempt does not renew the attempts', async () => {
  const { finish } = await start(async run => {
    for await (const { n } of run.each('rows', () => ({
      items: range(4).map(n => ({ n, at: run.attempt })),
    })))
      if (n === 2) throw new Error('bad row')
  })
  expect(await finish()).toMatchObject({ state: 'failed', attempt: 5 })
})

test.each([
  ['', '5s', 'completed'],
  ['0', 0, 'completed'],
  ['start', '5s', 'failed'],
  [2, 0, 'failed'],
  [2, '5s', 'failed'],
])('a last cursor of %j, with sleeps of %s, does not repeat the loop', async (last, pause, state) => {
  const { seen, finish } = await start(async (run, visit) => {
    const page = (cursor: unknown) => {
      const from = Number(cursor) || 0
      return { items: [from, from + 1], cursor: from < 4 ? from + 2 : last }
    }
    for await (const row of run.each('rows', page)) await run.sleep(pause).then(() => visit(row))
  })
  expect(await finish()).toMatchObject({ state, attempt: 1 })
  // A resumed loop finds this cycle only at its landmark.
  expect(seen).toEqual(last === 2 && pause !== 0 ? [...range(6), 2, 3] : range(6))
})

test('a loop that deletes its rows can use the cursor 0 for every page', async () => {
  const rows = range(7)
  const { finish } = await start(async run => {
    for await (const row of run.each('rows', () => ({
      items: rows.slice(0, 3),
      cursor: rows.length > 3 ? 0 : null,
    })))
      if (row > 0) rows.splice(1, 1)
  })
  expect([(await finish())?.state, rows]).toEqual(['completed', [0]])
})

test.each([
  [{ nextCursor: 2 }, 'failed', 'nextCursor'],
  [{ meta: { has_more: true } }, 'failed', 'meta.has_more'],
  [{ scroll: 'a' }, 'completed', 'scroll'],
  [{ cursor: undefined, NextToken: 'a' }, 'completed', 'NextToken'],
])('a page with %j does not end the loop silently', async (fields, state, field) => {
  const { mesh, finish } = await start(async (run, visit) => {
    for await (const row of run.each('rows', () => ({ items: [1], ...fields }))) await visit(row)
  })
  const run = await finish()
  expect(run?.state).toBe(state)
  expect(run?.error?.message ?? JSON.stringify(await mesh.node.logs('a'))).toContain(field)
})
