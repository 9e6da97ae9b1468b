/** Type inference of createNode. tsc checks the types; vitest makes the calls. */

import { describe, expect, expectTypeOf, test } from 'vitest'
import type { createClient } from '../../src/api/create-client.ts'
import type { createNode } from '../../src/api/create-node.ts'
import type { Run } from '../../src/api/handlers/run.ts'
import type { NotJson } from '../../src/api/steps/step-options.ts'
import type {
  Client,
  ClientEvents,
  CommandOptions,
  Handler,
  Node,
  NodeEvents,
  Task,
  TaskFor,
  TaskOptions,
  TasksOf,
} from '../../src/api/types.ts'
import { defineHandler, type PayloadSchema } from '../../src/index.ts'

const handlers = {
  mail: async (run: Run<{ to: string; copies?: number }>) => ({ sent: run.payload.to }),
  count: (_run: Run<number>) => 7,
  ping: () => undefined,
  any: (_run: Run) => 'text',
  maybe: (_run: Run<number | undefined>) => 1,
  // biome-ignore lint/suspicious/noExplicitAny: handlers in plain JavaScript have such payloads
  loose: (_run: Run<any>) => 1,
  names: (_run: Run<string[]>) => 1,
}
type H = typeof handlers

/** A node that only records its calls of schedule(). */
const asked: unknown[] = []
const node = {
  schedule: async (task: unknown) => {
    asked.push(task)
    return Array.isArray(task) ? task.map(() => ({})) : {}
  },
} as unknown as Node<H>

describe('createNode', () => {
  test('infers the node type from the handlers', () => {
    type Made = (options: { handlers: H }) => ReturnType<typeof createNode<H>>
    expectTypeOf<ReturnType<Made>>().toEqualTypeOf<Promise<Node<H>>>()
    expectTypeOf<Awaited<ReturnType<typeof createNode>>>().toExtend<{ close(): Promise<void> }>()
    expect(Object.keys(handlers)).toEqual(['mail', 'count', 'ping', 'any', 'maybe', 'loose', 'names'])
  })

  test('accepts only functions as handlers', () => {
    expectTypeOf<(run: Run<{ a: 1 }>) => Promise<void>>().toExtend<Handler>()
    expectTypeOf<() => void>().toExtend<Handler>()
    expectTypeOf<string>().not.toExtend<Handler>()
    expectTypeOf<Parameters<Handler<Date>>[0]['payload']>().toEqualTypeOf<Date>()
    expect(handlers.count({} as Run<number>)).toBe(7)
  })
})

describe('createClient', () => {
  test('infers the client type from the handlers, without node-only members', () => {
    type Made = (options: { join: string[]; handlers: H }) => ReturnType<typeof createClient<H>>
    expectTypeOf<ReturnType<Made>>().toEqualTypeOf<Promise<Client<H>>>()
    expectTypeOf<Client<H>['schedule']>().toEqualTypeOf<Node<H>['schedule']>()
    expectTypeOf<keyof ClientEvents>().toEqualTypeOf<
      Exclude<keyof NodeEvents, 'started' | 'changed' | 'drained' | 'stopped'>
    >()
    expectTypeOf<Client>().not.toHaveProperty('http')
    expectTypeOf<Client>().not.toHaveProperty('drain')
    expect(Object.keys(handlers)).toHaveLength(7)
  })
})

describe('schedule', () => {
  test('infers the awaited result type from the handler', async () => {
    const mail = await node.schedule({ name: 'mail', payload: { to: 'a' } })
    expectTypeOf(mail).toEqualTypeOf<Task<{ sent: string }>>()
    expectTypeOf(mail.result).returns.resolves.toEqualTypeOf<{ sent: string }>()
    const count = await node.schedule({ name: 'count', payload: 1, after: '5s' })
    expectTypeOf(count).toEqualTypeOf<Task<number>>()
    const ping = await node.schedule({ name: 'ping', every: '1m' })
    expectTypeOf(ping).toEqualTypeOf<Task<undefined>>()
    expect(asked.splice(0)).toHaveLength(3)
  })

  test('accepts a name without a local handler, with an unknown result type', async () => {
    const other = await node.schedule({ name: 'elsewhere', payload: { what: 'ever' } })
    expectTypeOf(other).toEqualTypeOf<Task<unknown>>()
    const named = 'a' as string
    expectTypeOf(await node.schedule({ name: named, payload: 5 })).toEqualTypeOf<Task<unknown>>()
    const command = await node.schedule({ command: 'ls' })
    expectTypeOf(command).toEqualTypeOf<Task<unknown>>()
    expect(asked.splice(0)).toHaveLength(3)
  })

  test('rejects a payload of the wrong type', async () => {
    // @ts-expect-error `to` must be a string
    await node.schedule({ name: 'mail', payload: { to: 5 } })
    // @ts-expect-error the payload must be a number
    await node.schedule({ name: 'count', payload: 'one' })
    // @ts-expect-error no such option
    await node.schedule({ name: 'ping', everyMs: 5 })
    // @ts-expect-error a task has a name or a command
    await node.schedule({ payload: 5 })
    expect(asked.splice(0)).toHaveLength(4)
  })

  test('requires a payload if the handler declares one', async () => {
    // @ts-expect-error the payload is required
    await node.schedule({ name: 'mail' })
    // @ts-expect-error the payload must be a number
    await node.schedule({ name: 'count', payload: undefined })
    await node.schedule({ name: 'ping' })
    await node.schedule({ name: 'any' })
    await node.schedule({ name: 'maybe' })
    await node.schedule({ name: 'loose' })
    await node.schedule({ name: 'elsewhere' })
    expect(asked.splice(0)).toHaveLength(7)
  })

  test("takes the input type of a payload schema, and gives the handler the schema's output type", () => {
    const work = async (points: PayloadSchema<{ x: string }, { x: number }>) => {
      const checked = defineHandler({ payload: points }, run => run.payload.x)
      const typed = node as unknown as Node<{ checked: typeof checked }>
      return (await typed.schedule({ name: 'checked', payload: { x: '5' } })).result()
    }
    expectTypeOf(work).returns.resolves.toEqualTypeOf<number>()
    expect(work).toBeTypeOf('function')
  })

  test('accepts tasks with an untyped payload', async () => {
    const known: TaskFor<H, 'count'> = { name: 'count', payload: 1 }
    expectTypeOf(await node.schedule(known)).toEqualTypeOf<Task<number>>()
    const plain: TaskOptions = { name: 'count', payload: 1 }
    await node.schedule(plain)
    const parsed = JSON.parse('{ "name": "count", "payload": 1 }')
    await node.schedule(parsed)
    await node.schedule({ name: 'count', payload: parsed.payload })
    await node.schedule([known, plain, parsed])
    expect(asked.splice(0)).toHaveLength(5)
  })

  test('rejects wrong payloads and unknown options in a list', async () => {
    // @ts-expect-error `to` must be a string
    await node.schedule([{ name: 'ping' }, { name: 'mail', payload: { to: 5 } }])
    // @ts-expect-error no such field
    await node.schedule([{ name: 'mail', payload: { to: 'a', too: 5 } }])
    // @ts-expect-error no such option
    await node.schedule([{ name: 'ping', crom: '* * * * *' }])
    // @ts-expect-error no such option, of a name without a handler
    await node.schedule([{ name: 'elsewhere', crom: '* * * * *' }])
    // @ts-expect-error a task has a name or a command
    await node.schedule([{ payload: 5 }])
    const texts = ['one'].map(payload => ({ name: 'count' as const, payload }))
    // @ts-expect-error the payload must be a number
    await node.schedule(texts)
    expect(asked.splice(0)).toHaveLength(6)
  })

  test('infers a tuple from an array literal', async () => {
    const list = await node.schedule([
      { name: 'mail', payload: { to: 'a' } },
      { name: 'count', payload: 1 },
      { name: 'elsewhere' },
      { command: 'ls' },
    ])
    expectTypeOf(list).toEqualTypeOf<[Task<{ sent: string }>, Task<number>, Task<unknown>, Task<unknown>]>()
    const [mail, count] = list
    expectTypeOf(mail.result).returns.resolves.toEqualTypeOf<{ sent: string }>()
    expectTypeOf(count.result).returns.resolves.toEqualTypeOf<number>()
    // @ts-expect-error the tuple has four elements
    expect(list[4]).toBeUndefined()
    expect(list).toHaveLength(4)
    expect(asked.splice(0)).toHaveLength(1)
  })

  test('infers an array from an array variable', async () => {
    const tasks = [1, 2, 3].map(payload => ({ name: 'count' as const, payload }))
    const made = await node.schedule(tasks)
    expectTypeOf(made).toEqualTypeOf<Task<number>[]>()
    expect(made).toHaveLength(3)
    const others: readonly (TaskOptions | CommandOptions)[] = [{ name: 'a' }, { command: 'ls' }]
    expectTypeOf(await node.schedule(others)).toEqualTypeOf<Task[]>()
    const mixed = [{ name: 'count' as const, payload: 1 }, { command: 'ls' }]
    await node.schedule(mixed)
    await node.schedule([1, 2].map(n => (n > 1 ? { name: 'any', payload: n } : { name: 'ping' })))
    await node.schedule([{ name: 'names', payload: ['a', 'b'] }, ...tasks])
    const listOf = <Name extends string>(name: Name) =>
      (node as unknown as Node).schedule([{ name, payload: 5 }])
    await listOf('a')
    expect(asked.splice(0)).toHaveLength(6)
  })
})

describe('steps', () => {
  const order = async (run: Run<{ id: string }, { approved: { by: string } }>) => {
    const { by } = await run.waitFor('approved')
    const note = await run.waitFor<{ text: string }>('note')
    const parcels = await run.all<number>([{ name: 'ship' }])
    return { by, text: note.text, parcels }
  }
  const sent: unknown[] = []
  const ofOrders = { send: async (...call: unknown[]) => sent.push(call) } as unknown as Node<
    H & { order: typeof order }
  >

  test('use the declared message and result types', async () => {
    expectTypeOf(order).returns.resolves.toEqualTypeOf<{ by: string; text: string; parcels: number[] }>()
    expectTypeOf(order).toExtend<Handler>()
    await ofOrders.send('a', 'approved', { by: 'ann' })
    await ofOrders.send('a', 'note', ['any'])
    // @ts-expect-error `by` must be a string
    await ofOrders.send('a', 'approved', { by: 5 })
    expect(sent).toHaveLength(3)
  })

  test('return the JSON-serialized type of their result', () => {
    type Json = string | number | null | Json[] | { [key: string]: Json }
    const work = async (run: Run) => ({
      at: await run.step('at', () => new Date(), { undo: at => expectTypeOf(at).toEqualTypeOf<string>() }),
      deep: await run.step('deep', async () => ({ n: 1, all: [new Date()] })),
      pair: await run.step('pair', (): [Date, number] => [new Date(), 1]),
      json: await run.step('json', (): Json => null),
    })
    expectTypeOf<Omit<Awaited<ReturnType<typeof work>>, 'json'>>().toEqualTypeOf<{
      at: string
      deep: { n: number; all: string[] }
      pair: [string, number]
    }>()
    expectTypeOf(work).returns.resolves.toExtend<{ json: Json }>()
    expect(work).toBeTypeOf('function')
  })

  test('mark the parts of their result that JSON cannot represent', () => {
    const work = async (run: Run) => ({
      response: await run.step('a', () => fetch('')),
      report: await run.step('b', () => ({ total: 1, failed: new Set<string>(), error: new Error() })),
      nothings: await run.step('c', () => Promise.all([''].map(async () => {}))),
      nothing: await run.step('d', async () => {}),
      lookalike: await run.step('e', () => ({ name: '', message: '', stack: '', none: [] })),
    })
    expectTypeOf<Awaited<ReturnType<typeof work>>>().toEqualTypeOf<{
      response: NotJson<Response>
      report: { total: number; failed: NotJson<Set<string>>; error: NotJson<Error> }
      nothings: null[]
      nothing: ReturnType<() => void>
      lookalike: { name: string; message: string; stack: string; none: never[] }
    }>()
    expect(work).toBeTypeOf('function')
  })

  test('can be wrapped by a generic function', () => {
    const tried = <T>(run: Run, fn: () => Promise<T>): Promise<T> => run.step('tried', fn, { retry: 3 })
    const work = (run: Run) => tried(run, async () => 1)
    expectTypeOf(work).returns.resolves.toEqualTypeOf<number>()
    expect(work).toBeTypeOf('function')
  })

  test('default to unknown without type annotations', () => {
    const plain = async (run: Run) => [await run.waitFor('x'), await run.all([{ name: 'x' }])] as const
    expectTypeOf(plain).returns.resolves.toEqualTypeOf<readonly [unknown, [unknown]]>()
    expect(plain).toBeTypeOf('function')
  })
})

describe('exported types', () => {
  test('TaskFor infers the payload type from the handler name', () => {
    expectTypeOf<TaskFor<H, 'count'>['payload']>().toEqualTypeOf<number | undefined>()
    expectTypeOf<TaskFor<H, 'mail'>['name']>().toEqualTypeOf<'mail'>()
    expectTypeOf<TaskFor<H, 'elsewhere'>['payload']>().toEqualTypeOf<unknown>()
    const task: TaskFor<H, 'count'> = { name: 'count', payload: 1 }
    expect(task.payload).toBe(1)
  })

  test('TasksOf keeps order and length', () => {
    type Made = TasksOf<H, readonly [{ name: 'count' }, { command: 'x' }, { name: 'any' }]>
    expectTypeOf<Made>().toEqualTypeOf<[Task<number>, Task, Task<string>]>()
    expectTypeOf<TasksOf<H, []>>().toEqualTypeOf<[]>()
    const none: TasksOf<H, []> = []
    expect(none).toEqual([])
  })

  test('a listener gets the event of its type', () => {
    expectTypeOf<Parameters<NodeEvents['clock-jump']>[0]['byMs']>().toEqualTypeOf<number>()
    expectTypeOf<Parameters<NodeEvents['missed']>[0]>().toHaveProperty('count')
    const heard: number[] = []
    const listener: NodeEvents['clock-jump'] = event => heard.push(event.byMs)
    listener({ type: 'clock-jump', byMs: 5 })
    expect(heard).toEqual([5])
  })

  test('Run has the declared payload type', () => {
    expectTypeOf<Run<{ a: number }>['payload']>().toEqualTypeOf<{ a: number }>()
    expectTypeOf<Run['payload']>().toEqualTypeOf<unknown>()
    expectTypeOf<Node['schedule']>().toBeCallableWith({ name: 'anything', payload: 1 })
    expect(handlers.any({} as Run)).toBe('text')
  })
})
