/** Every place that stores a value either returns its JSON form without loss, or rejects it. */

import fc from 'fast-check'
import { expect, onTestFinished, test } from 'vitest'
import '../seeds.ts'
import type { Run } from '../../src/api/handlers/run.ts'
import { createHttpClient } from '../../src/http/index.ts'
import { enqueue } from '../../src/integrations/outbox/enqueue.ts'
import { meshOf } from './meshes.ts'

const LOSSY = Symbol('lossy')
/** A value with its JSON form, which the generator derives without any serializer. */
type Sample = readonly [value: unknown, json: unknown]

class Fields {
  describe(): string {
    return 'public fields only'
  }
}
class Secret {
  readonly kind = 'secret'
  readonly #cents = 5
  cents(): number {
    return this.#cents
  }
}
const circle: { self?: unknown } = {}
circle.self = circle
const lossyValues: unknown[] = [
  ...[Number.NaN, Number.NEGATIVE_INFINITY, 1n, Symbol('s'), () => 1, new Date(Number.NaN), circle],
  ...[new Map([[1, 2]]), new Set([1]), new WeakRef(circle), /a/, new TypeError('a'), new Uint8Array(1)],
  ...[
    new Response('a'),
    new Headers({ a: 'b' }),
    new FormData(),
    new URLSearchParams('a=b'),
    new Blob(['a']),
  ],
  ...[new Array(1), 'ab'.match(/b/), [1].values(), [Promise.resolve()], new AbortController()],
  ...[new Secret(), new Fields(), Object.create({ inherited: 1 })],
]

const { sample } = fc.letrec<{ sample: Sample }>(tie => {
  const whole = (parts: readonly Sample[], json: unknown): unknown =>
    parts.some(([, each]) => each === LOSSY) ? LOSSY : json
  const object = (make: () => object) =>
    fc
      .dictionary(fc.constantFrom('a', 'b', '0', 'é'), tie('sample'), { minKeys: 1 })
      .map((fields): Sample => {
        const side = (i: 0 | 1) =>
          Object.fromEntries(Object.entries(fields).map(([key, each]) => [key, each[i]]))
        return [Object.assign(make(), side(0), { absent: undefined }), whole(Object.values(fields), side(1))]
      })
  const primitive = fc.oneof(
    fc.constantFrom(null, true, '\ud800', ' {}', '\0'),
    fc.string({ unit: 'grapheme' }),
    fc.double({ noNaN: true, noDefaultInfinity: true }).map(number => number + 0),
  )
  return {
    sample: fc.oneof(
      { maxDepth: 3 },
      primitive.map((value): Sample => [value, value]),
      fc.date({ noInvalidDate: true }).map((date): Sample => [date, date.toISOString()]),
      fc.constantFrom(...lossyValues).map((value): Sample => [value, LOSSY]),
      fc.array(tie('sample'), { maxLength: 3 }).map((items): Sample => {
        const side = (i: 0 | 1) => items.map(item => item[i])
        return [side(0), whole(items, side(1))]
      }),
      tie('sample').map(
        ([value, json]): Sample => [{ toJSON: () => [value] }, json === LOSSY ? json : [json]],
      ),
      object(() => ({})),
      object(() => Object.create(null)),
      object(() => new Fields()),
    ),
  }
})

// A null cursor ends a loop, and a merge patch is not stored itself. Those two places get the value in an array.
test('generated values return as their JSON form from every place, or are rejected', async () => {
  let value: unknown
  const handlers = {
    echo: (run: Run) => run.payload,
    result: () => value,
    step: (run: Run) => run.step('a', () => value),
    retriedStep: (run: Run) => run.step('a', () => value, { retry: 2 }),
    childPayload: async (run: Run) => (await run.all([{ name: 'echo', payload: value }]))[0],
    childResult: async (run: Run) => (await run.all([{ name: 'result' }]))[0],
    followUp: (run: Run) => run.schedule({ name: 'echo', payload: value }),
    restart: (run: Run) => (run.payload === undefined ? run.restart(value) : run.payload),
    message: (run: Run) => run.waitFor('value'),
    corrected: (run: Run) => (run.payload === undefined ? Promise.reject(new Error('empty')) : run.payload),
    progress: (run: Run) => {
      run.progress(value)
      return JSON.parse(JSON.stringify(value))
    },
    cursor: async (run: Run) => {
      const page = (cursor?: unknown[]) => (cursor ? { items: cursor } : { items: [], cursor: [value] })
      for await (const item of run.each('a', page)) return item
    },
  }
  const mesh = await meshOf({ handlers })
  const { node } = mesh
  const start = (name: string, payload?: unknown) => node.schedule({ name, payload, retry: false })
  const resultOf = async (name: string, payload?: unknown) => (await start(name, payload)).result()
  const corrected = async (change: object) => {
    const task = await start('corrected')
    await node.result(task.id)
    await node.retry(task.id, change)
    return task.result()
  }
  /** Returns the body that the HTTP client sends. */
  const sentBy = async (call: (client: ReturnType<typeof createHttpClient>) => Promise<unknown>) => {
    let body = ''
    const fetch = async (_: unknown, init?: RequestInit) => {
      body = String(init?.body)
      return Response.json({ id: 'a', run: 'a', tasks: [{ id: 'a' }] })
    }
    await call(createHttpClient({ url: 'http://node.invalid', token: 'a', fetch }))
    return [JSON.parse(body)].flat()[0]
  }
  const places: Record<string, () => Promise<unknown>> = {
    ...Object.fromEntries(
      ['result', 'step', 'retriedStep', 'childPayload', 'childResult', 'restart', 'cursor', 'progress'].map(
        name => [name, () => resultOf(name)],
      ),
    ),
    payload: () => resultOf('echo', value),
    followUp: async () => (await node.result((await resultOf('followUp')) as string)).result,
    message: async () => {
      const task = await start('message')
      await node.send(task.id, 'value', value)
      return task.result()
    },
    retryPayload: () => corrected({ payload: value }),
    retryMerge: async () => ((await corrected({ merge: { list: [value] } })) as { list: unknown[] }).list[0],
    outbox: async () => {
      let row: unknown[] = []
      const query = async (_: unknown, ...values: unknown[]) => (row = values.flat())
      await enqueue(query as never, { name: 'echo', payload: value })
      return JSON.parse(String(row.find(each => String(each).startsWith('['))))[0].payload
    },
    httpPayload: async () => (await sentBy(api => api.schedule({ name: 'a', payload: value }))).payload,
    httpMessage: async () => (await sentBy(api => api.send('a', 'value', value))).value,
    httpRetry: async () => (await sentBy(api => api.retry('a', { payload: value }))).payload,
  }
  const isRejection = /cannot be stored, because it is/
  await fc.assert(
    fc.asyncProperty(sample, async ([given, json]) => {
      value = given
      const reads = Object.entries(places).map(async ([place, read]) => [
        place,
        await read().catch((error: Error) => (isRejection.test(error.message) ? LOSSY : error)),
      ])
      const got = Object.fromEntries(await mesh.until(Promise.all(reads)))
      expect(got).toEqual(Object.fromEntries(Object.keys(places).map(place => [place, json])))
    }),
    { numRuns: 80, examples: lossyValues.map((each): [Sample] => [[each, LOSSY]]) },
  )
})

test('a deeply nested merge patch is rejected with its field', async () => {
  const { node } = await meshOf()
  const merge = Array.from({ length: 4000 }).reduce<object>(a => ({ a }), {})
  await expect(node.retry('a', { merge })).rejects.toThrow(/^merge\.a\.a.*nested more than 1000 levels/)
})

test('a BigInt is stored if it has toJSON()', async () => {
  const mesh = await meshOf({ handlers: { echo: (run: Run) => run.payload } })
  Object.defineProperty(BigInt.prototype, 'toJSON', {
    value: function (this: bigint) {
      return String(this)
    },
    configurable: true,
  })
  onTestFinished(() => void Reflect.deleteProperty(BigInt.prototype, 'toJSON'))
  expect(
    await mesh.until((await mesh.node.schedule({ name: 'echo', payload: { id: 5n } })).result()),
  ).toEqual({ id: '5' })
})
