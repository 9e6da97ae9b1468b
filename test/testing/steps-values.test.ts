/**
 * A step gives the same value on first execution and on replay. A step whose result cannot be stored is not repeated.
 */

import { expect, test } from 'vitest'
import type { Run } from '../../src/api/handlers/run.ts'
import { isCarillonError } from '../../src/errors.ts'
import { meshOf } from './meshes.ts'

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
  [Number.NaN, null],
  [Number.POSITIVE_INFINITY, null],
  [-0, 0],
  [new Date(0), '1970-01-01T00:00:00.000Z'],
  [
    { at: new Date(0), no: undefined, list: [undefined] },
    { at: '1970-01-01T00:00:00.000Z', list: [null] },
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
  ['a large text', 'x'.repeat(300_000)],
  ['a circle', circle],
  ['a BigInt', 1n],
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
