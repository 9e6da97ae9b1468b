/** Tests the handler options for payload schemas and batching. */

import { afterAll, beforeAll, expect, test } from 'vitest'
import {
  createNode,
  defineHandler,
  type HandlerOptions,
  handlerAt,
  type Node,
  type PayloadSchema,
  type Run,
} from '../../../src/index.ts'

/** A Standard Schema, as zod would create, that validates and lowercases an email address. */
const MAIL: PayloadSchema<{ to: string }, { to: string; sentBy: string }> = {
  '~standard': {
    version: 1,
    vendor: 'test',
    validate: value => {
      const { to } = (value ?? {}) as { to?: unknown }
      if (typeof to !== 'string' || !to.includes('@'))
        return { issues: [{ message: 'expected an address', path: ['to'] }] }
      return { value: { to: to.toLowerCase(), sentBy: 'us' } }
    },
  },
}
/** An asynchronous schema, which cannot be checked when a task is scheduled. */
const LATER: PayloadSchema<number> = {
  '~standard': {
    version: 1,
    vendor: 'test',
    validate: async value =>
      typeof value === 'number' ? { value } : { issues: [{ message: 'expected a number' }] },
  },
}

const batches: string[][] = []
const mail = defineHandler({ payload: MAIL }, run => run.payload)
let node: Node

beforeAll(async () => {
  node = (await createNode({
    store: 'memory',
    log: false,
    handlers: {
      mail,
      later: defineHandler({ payload: LATER }, run => run.payload + 1),
      insert: defineHandler({ batch: { max: 10, wait: '20ms' } }, (runs: readonly Run<number>[]) => {
        batches.push(runs.map(({ taskId }) => taskId))
        return runs.map(({ payload }) => (payload === 3 ? new Error('three is too many') : payload * 2))
      }),
    },
  })) as unknown as Node
})

afterAll(() => node.close({ graceMs: 0 }))

const resultOf = async (task: { result(): Promise<unknown> }): Promise<unknown> => task.result()

test('schedule() rejects an invalid payload with the path of the issue', async () => {
  await expect(node.schedule({ name: 'mail', payload: { to: 'ann' } })).rejects.toMatchObject({
    code: 'INVALID',
    field: 'payload',
    message: 'payload does not match the schema of handler "mail": to: expected an address',
  })
  const list = [
    { name: 'mail', payload: { to: 'ann@example.com' } },
    { name: 'mail', payload: {} },
  ]
  await expect(node.schedule(list)).rejects.toMatchObject({ code: 'INVALID', field: '[1].payload' })
})

test('a handler receives the schema output, even when called directly', async () => {
  const task = await node.schedule({ name: 'mail', payload: { to: 'Ann@Example.com' } })
  expect(await resultOf(task)).toEqual({ to: 'ann@example.com', sentBy: 'us' })
  expect(mail({ payload: { to: 'B@example.com' } } as Run<{ to: string }>)).toMatchObject({
    to: 'b@example.com',
  })
})

test('a payload that fails an asynchronous schema fails the run permanently', async () => {
  const task = await node.schedule({ name: 'later', payload: 'one', retry: 5 })
  await expect(task.result()).rejects.toMatchObject({ code: 'RUN_FAILED' })
  const [run] = await node.runs(task.id)
  expect(run).toMatchObject({
    attempt: 1,
    error: { code: 'INVALID', message: expect.stringContaining('expected a number') },
  })
  expect(await resultOf(await node.schedule({ name: 'later', payload: 1 }))).toBe(2)
})

test('a batch handler receives at most the batch size, and each run has its own outcome', async () => {
  const tasks = await node.schedule(
    Array.from({ length: 25 }, (_, payload) => ({ name: 'insert', payload, retry: false as const })),
  )
  const ends = await Promise.allSettled(tasks.map(resultOf))
  expect(ends.map(end => (end.status === 'fulfilled' ? end.value : 'failed'))).toEqual(
    Array.from({ length: 25 }, (_, i) => (i === 3 ? 'failed' : i * 2)),
  )
  expect(Math.max(...batches.map(({ length }) => length))).toBe(10)
  expect(batches.length).toBeLessThan(8)
  expect(batches.flat()).toHaveLength(25)
})

test('all runs of a batch are retried if the handler throws', async () => {
  let tries = 0
  node.handle(
    'flaky',
    runs => {
      if (++tries === 1) throw new Error('no connection')
      return runs.map(() => 'done')
    },
    { batch: 5 },
  )
  const tasks = await node.schedule(
    Array.from({ length: 5 }, () => ({ name: 'flaky', retry: { max: 3, base: 10 } })),
  )
  expect(await Promise.all(tasks.map(resultOf))).toEqual(Array(5).fill('done'))
})

test('an invalid batch result fails the run without a retry', async () => {
  let calls = 0
  node.handle('counted', () => ({ rowCount: ++calls }), { batch: 5 })
  const task = await node.schedule({ name: 'counted', retry: { max: 5, base: 1 } })
  await expect(task.result()).rejects.toMatchObject({ code: 'RUN_FAILED' })
  expect(calls).toBe(1)
})

test('a hanging batch does not capture later runs, and batched runs cannot use steps', async () => {
  let free = (): void => undefined
  const seen: string[] = []
  node.handle(
    'hangs',
    async runs => {
      seen.push(...runs.map(({ payload }) => payload as string))
      if (runs[0]?.payload === 'first') await new Promise<void>(resolve => (free = resolve))
      if (runs[0]?.payload === 'steps') await runs[0].step('one', () => 1)
    },
    { batch: 5 },
  )
  await node.schedule({ name: 'hangs', payload: 'first' })
  await expect.poll(() => seen).toEqual(['first'])
  const later = await node.schedule({ name: 'hangs', payload: 'later' })
  await expect.poll(async () => (await node.status()).runs.queued).toBeGreaterThan(0)
  free()
  await later.result()
  const task = await node.schedule({ name: 'hangs', payload: 'steps', retry: false })
  await expect(task.result()).rejects.toMatchObject({ cause: { code: 'UNSUPPORTED' } })
})

test('payloads are validated after JSON serialization, including those of follow-up tasks', async () => {
  const when: PayloadSchema<{ at: string }> = {
    '~standard': {
      version: 1,
      vendor: 'test',
      validate: value =>
        typeof (value as { at?: unknown }).at === 'string'
          ? { value: value as { at: string } }
          : { issues: [{ message: 'expected a text', path: ['at'] }] },
    },
  }
  node.handle('dated', (run: Run<{ at: string }>) => run.payload.at, { payload: when })
  const task = await node.schedule({ name: 'dated', payload: { at: new Date(0) } })
  expect(await resultOf(task)).toBe('1970-01-01T00:00:00.000Z')
  node.handle('maker', run => run.schedule({ name: 'dated', payload: { at: 1 } }))
  const maker = await node.schedule({ name: 'maker', retry: false })
  await expect(maker.result()).rejects.toMatchObject({ cause: { code: 'INVALID' } })
})

test('invalid handler options are rejected with the expected value', () => {
  expect(() => defineHandler({ batch: 0 }, () => undefined)).toThrow(/batch .*1 to 1000/)
  expect(() => defineHandler({ payload: {} as never }, () => undefined)).toThrow(/Standard Schema/)
  expect(() => node.handle('x', () => undefined, { batchSize: 3 } as never)).toThrow(/write batch/)
})

test('HandlerOptions is compatible with any non-batch handler', async () => {
  const options: HandlerOptions = { concurrency: 5, version: 2 }
  node.handle('any', (run: Run<number>) => run.payload + run.version, options)
  node.handle(
    'defined',
    defineHandler(options, (run: Run<number>) => run.payload + run.version),
  )
  const tasks = await node.schedule(['any', 'defined'].map(name => ({ name, payload: 1 })))
  expect(await Promise.all(tasks.map(resultOf))).toEqual([3, 3])
  // @ts-expect-error: a batch handler receives an array
  node.handle('several', (run: Run<number>) => run.payload, { batch: 10 })
})

test('handle() merges its options with those of defineHandler()', async () => {
  const doubled = defineHandler({ version: 3 }, (run: Run<{ to: string }>) => [run.version, run.payload])
  node.handle('more', doubled, { payload: MAIL })
  const task = await node.schedule({ name: 'more', payload: { to: 'A@b.c' } })
  expect(await resultOf(task)).toEqual([3, { to: 'a@b.c', sentBy: 'us' }])
  const file = handlerAt(new URL('file:///there.ts')) as () => unknown
  expect(() => node.handle('file', file, { batch: 5 })).toThrow('Use defineHandler()')
})
