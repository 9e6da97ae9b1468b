/**
 * A step gives the same value on first execution and on replay. A step whose result cannot be stored is not repeated.
 */

import { inspect } from 'node:util'
import { expect, test } from 'vitest'
import type { Run } from '../../../src/api/handlers/run.ts'
import { isCarillonError } from '../../../src/errors.ts'
import { meshOf } from '../meshes.ts'

/** Returns the value of `get` for each invocation of a handler that sleeps afterwards. */
async function seenBy(get: (run: Run) => Promise<unknown>): Promise<unknown[]> {
  const seen: unknown[] = []
  const work = async (run: Run) => {
    seen.push(await get(run))
    await run.sleep('1h')
  }
  const mesh = await meshOf({ handlers: { work } })
  await mesh.node.schedule({ name: 'work', retry: false })
  await mesh.advance('1 day')
  expect(seen).toHaveLength(2)
  return seen
}

test.each([
  [-0, 0],
  [new Date(0), '1970-01-01T00:00:00.000Z'],
  [
    { at: new Date(0), no: undefined, list: [1, undefined] },
    { at: '1970-01-01T00:00:00.000Z', list: [1, null] },
  ],
  [undefined, undefined],
  ['text', 'text'],
  [false, false],
])('the step result %s is returned as %s, both initially and on replay', async (value, given) => {
  const [first, second] = await seenBy(run => run.step('one', () => value))
  expect([first, second]).toStrictEqual([given, given])
})

const declined = Object.assign(
  new TypeError('declined', { cause: new Error('no money', { cause: 'why' }) }),
  {
    status: 402,
    code: 23505,
    details: { left: 3 },
    agent: () => 'what JSON has no place for',
  },
)

test('a step error keeps its name, message, cause and JSON properties', async () => {
  const failing = (run: Run) =>
    run.step('pay', () => {
      throw declined
    })
  const errors = await seenBy(run => failing(run).catch((error: unknown) => error))
  for (const error of errors) {
    expect(error).toMatchObject({ name: 'TypeError', message: 'declined', status: 402, code: 23505 })
    expect(error).toMatchObject({ details: { left: 3 }, cause: { message: 'no money', cause: 'why' } })
    expect(error).not.toHaveProperty('agent')
    expect(Object.keys(error as object)).not.toContain('cause')
  }
})

test.each<[string, (run: Run) => Promise<unknown>, string]>([
  ['a wait', run => run.waitFor('never', { timeout: 10 }), 'TIMEOUT'],
  ['tasks', run => run.all([{ name: 'none', payload: 'x'.repeat(300_000) }]), 'INVALID'],
])('an error from %s is a CarillonError, both initially and on replay', async (_, get, code) => {
  const errors = await seenBy(async run => {
    try {
      return await get(run)
    } catch (error) {
      return error
    }
  })
  for (const error of errors) expect(isCarillonError(error, code as 'TIMEOUT')).toBe(true)
})

const circle: { self?: unknown } = {}
circle.self = circle

test.each<[string, unknown]>([
  ['a large text', 'x'.repeat(4_200_000)],
  ['a circle', circle],
  ['a BigInt', 1n],
  ['NaN', Number.NaN],
  ['a Response', new Response()],
  ['a function', () => 1],
])('returning %s from a step fails the run permanently without repeating the step', async (_, value) => {
  const done: string[] = []
  const work = (run: Run) => run.step('one', () => done.push(run.taskId) && value)
  const retried = (run: Run) =>
    run.step('one', () => done.push(run.taskId) && value, { retry: { base: '1s', max: 9 } })
  const mesh = await meshOf({ handlers: { work, retried } })
  for (const name of ['work', 'retried'] as const)
    await mesh.node.schedule({ id: name, name, retry: { base: '1s', max: 9 } })
  await mesh.advance('1 day')
  expect(done.toSorted()).toEqual(['retried', 'work'])
  expect(await mesh.node.runs('work')).toMatchObject([
    { state: 'failed', attempt: 1, error: { code: 'INVALID', message: expect.stringContaining('result') } },
  ])
})

test('a step with an unstorable result is not repeated if the handler wraps its error', async () => {
  let calls = 0
  const work = (run: Run) =>
    run
      .step('charge', () => ({ seen: new Set([++calls]) }))
      .catch((cause: unknown) => Promise.reject(new Error('Cannot charge', { cause })))
  const mesh = await meshOf({ handlers: { work } })
  await mesh.node.schedule({ id: 'work', name: 'work' })
  await mesh.advance('1h')
  expect(calls).toBe(1)
  expect((await mesh.node.runs('work'))[0]?.error?.causes?.[0]?.message).toContain('result.seen')
})

test('a parent continues if it does not read the unstorable result of a child', async () => {
  const child = (run: Run) => (run.payload === 'fetch' ? new Response() : run.payload)
  const parent = async (run: Run) => {
    const results = await run.all(['fetch', 'ok'].map(payload => ({ name: 'child', payload })))
    return results[1]
  }
  const mesh = await meshOf({ handlers: { parent, child } })
  expect(await mesh.until((await mesh.node.schedule({ name: 'parent' })).result())).toBe('ok')
})

class CardDeclined extends Error {}
const errorWith = (fields: object) => Object.assign(new CardDeclined('declined'), fields)
const request = { url: '/pay', headers: { 'x-partner': 'SECRET' }, _header: 'Authorization: SECRET', circle }

test.each<[string, unknown, object]>([
  ['its class name', errorWith({ code: 11000 }), { name: 'CardDeclined', code: 11000 }],
  [
    'a response with a cycle and a large body',
    errorWith({ config: request, response: { data: 'x'.repeat(99_000), status: 404, request } }),
    { config: { url: '/pay' }, response: { status: 404 } },
  ],
  [
    'a fetch response',
    errorWith({
      response: new Response('', { status: 429 }),
      headers: new Headers({ 'retry-after': '5', cookie: 'SECRET' }),
    }),
    { response: { status: 429 }, headers: { 'retry-after': '5' } },
  ],
  ['the fields of a plain object', { status: 402, code: 7, request }, { status: 402, code: 7 }],
  ['a plain cause', new Error('failed', { cause: { status: 500, request } }), { cause: { status: 500 } }],
  [
    'inner errors, and reports the omitted ones',
    new AggregateError(Array.from({ length: 60 }, (_, code) => errorWith({ code }))),
    {
      errors: [
        ...Array.from({ length: 50 }, (_, code) => ({ code })),
        { message: expect.stringContaining('not stored') },
      ],
    },
  ],
])('a step error keeps %s, without request headers', async (_, thrown, expected) => {
  for (const error of await seenBy(run =>
    run.step('pay', () => Promise.reject(thrown)).catch(error => error),
  )) {
    expect(error).toMatchObject(expected)
    expect(inspect(error, { depth: null })).not.toContain('SECRET')
  }
})

test.each([false, true])('a run can be found by the details of its error (in a step: %s)', async isInStep => {
  const inner = Array.from({ length: 12 }, (_, i) => errorWith({ code: `ECONN${i}` }))
  const fail = () =>
    Promise.reject(errorWith({ code: 11000, response: { status: 409 }, cause: new AggregateError(inner) }))
  const mesh = await meshOf({ handlers: { save: (run: Run) => (isInStep ? run.step('a', fail) : fail()) } })
  const task = await mesh.node.schedule({ name: 'save', retry: false })
  await expect(mesh.until(task.result())).rejects.toMatchObject({ cause: { code: 11000, status: 409 } })
  const where = {
    'error.name': 'CardDeclined',
    'error.code': 11000,
    'error.status': 409,
    'error.causes.code': 'ECONN1',
  }
  for (const filter of [{ where }, { text: 'econn2' }, { text: 'not stored' }])
    expect(await Array.fromAsync(mesh.node.runs(filter))).toHaveLength(1)
})
