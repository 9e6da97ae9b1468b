import { describe, expect, test } from 'vitest'
import { checkedCallOptions, checkSignal, parseGraceMs } from '../../../src/api/calls/call-options.ts'
import { handlerOptionsOf } from '../../../src/api/handlers/define-handler.ts'
import { isCarillonError } from '../../../src/errors.ts'

function refusal(call: () => unknown): string {
  try {
    call()
  } catch (error) {
    if (isCarillonError(error, 'INVALID')) return error.message
    throw error
  }
  throw new Error('it was accepted')
}

test('valid options are returned unchanged, and undefined becomes an empty object', () => {
  const { signal } = new AbortController()
  const options = { signal, limit: 5 }
  expect(checkedCallOptions(options, ['signal', 'limit'])).toBe(options)
  expect(checkedCallOptions(undefined, [])).toEqual({})
  expect(checkedCallOptions<{ signal?: AbortSignal | undefined }>({ signal: undefined }, ['signal'])).toEqual(
    {},
  )
})

test('an AbortSignal from another realm is accepted', () => {
  expect(() => checkSignal({ aborted: false, addEventListener: () => undefined })).not.toThrow()
})

test.each<[unknown, RegExp]>([
  [null, /^options is null\. Expected an object \{ signal \}/],
  [5000, /^options is 5000\. Expected an object \{ signal \}/],
  ['soon', /^options is "soon"/],
  [[], /^options is \[\]/],
  [
    new AbortController().signal,
    /^options is an AbortSignal\. Expected an options object\. Write \{ signal \}/,
  ],
  [
    { signal: new AbortController() },
    /^signal is an AbortController\. Expected an AbortSignal\. Write controller.signal/,
  ],
  [{ signal: 5000 }, /^signal is 5000\. Expected an AbortSignal, like AbortSignal.timeout\(5000\)/],
  [{ signal: null }, /^signal is null\. Expected an AbortSignal/],
  [{ signl: 5 }, /^signl is not a known option. Did you mean signal\? Valid options: signal\.$/],
  [{ timeout: 5 }, /^timeout is not a known option: .* write signal: AbortSignal.timeout\(5000\)/],
  [
    { payload: 5, priority: 1 },
    /^payload is not a known option: it is a task option, .*\. priority is not a known option: it is a task option/,
  ],
])('the call options %o are rejected', (options, message) => {
  expect(refusal(() => checkedCallOptions(options as object, ['signal' as never]))).toMatch(message)
})

describe('handler options', () => {
  test('accept concurrency and version', () => {
    expect(handlerOptionsOf({ concurrency: 3, version: 2 })).toEqual({ concurrency: 3, version: 2 })
    expect(handlerOptionsOf(undefined)).toEqual({})
  })

  test.each<[unknown, RegExp]>([
    [
      3,
      /^options is 3\. Expected an object \{ concurrency, limit, version, capture, payload, batch, broadcast, backoff, circuitBreaker, retry, timeout, onFailure \}/,
    ],
    [{ concurrency: '3' }, /^concurrency is "3"\. Expected a whole number from 1 to 100000/],
    [{ concurrency: 0 }, /^concurrency is 0/],
    [{ version: 1.5 }, /^version is 1.5\. Expected a whole number/],
    [{ concurrency: Number.POSITIVE_INFINITY }, /^concurrency is Infinity/],
    [{ Concurrency: 3 }, /^Concurrency is not a known option. Did you mean concurrency\?/],
    [{ teamSize: 3 }, /^teamSize is not a known option: write concurrency/],
    [{ attempts: 3 }, /^attempts is not a known option: write retry/],
    [{ retry: 0 }, /^retry is 0/],
    [{ retry: { tries: 2 } }, /^retry.tries is not a known option/],
    [{ timeout: 0 }, /^timeout is 0/],
    [{ priority: 3 }, /^priority is not a known option: it is a task option/],
  ])('reject %o', (options, message) => {
    expect(refusal(() => handlerOptionsOf(options as object))).toMatch(message)
  })
})

describe('close() options', () => {
  test.each([undefined, null, 'SIGTERM', new Event('abort'), { on: () => undefined }, {}])(
    'ignore the event listener argument %o',
    given => {
      expect(parseGraceMs(given as never)).toBeUndefined()
    },
  )

  test.each<[object, RegExp]>([
    [{ graceMs: -1 }, /^graceMs is -1\. Expected milliseconds/],
    [{ graceMs: Number.NaN }, /^graceMs is NaN/],
    [{ timeout: 5000 }, /^timeout is not a known option: write graceMs, in milliseconds/],
  ])('reject %o', (options, message) => {
    expect(parseGraceMs({ graceMs: 5 })).toBe(5)
    expect(refusal(() => parseGraceMs(options))).toMatch(message)
  })
})
