import { expect, test } from 'vitest'
import {
  isHandlerLimit,
  parseHandlerLimit,
  rateText,
  strictestLimit,
} from '../../../../src/model/task/controls/limits.ts'

test('a limit applies per handler, per tenant, or both', () => {
  expect(parseHandlerLimit({ concurrency: 5 })).toEqual({ all: { concurrency: 5 } })
  expect(parseHandlerLimit({ rate: '100/m', per: 'tenant' })).toEqual({
    tenant: { rate: { max: 100, periodMs: 60_000 } },
  })
  expect(
    parseHandlerLimit([{ concurrency: 5 }, { concurrency: 2, per: 'tenant' }, { rate: '5/10s' }]),
  ).toEqual({
    all: { concurrency: 5, rate: { max: 5, periodMs: 10_000 } },
    tenant: { concurrency: 2 },
  })
})

test('rates parse in common notations and round-trip', () => {
  for (const [text, max, periodMs] of [
    ['10/s', 10, 1000],
    ['10 / sec', 10, 1000],
    ['3 per hour', 3, 3_600_000],
    ['7/1m30s', 7, 90_000],
    ['1/day', 1, 86_400_000],
  ] as const) {
    const rate = parseHandlerLimit({ rate: text }).all?.rate
    expect(rate, text).toEqual({ max, periodMs })
    expect(parseHandlerLimit({ rate: rateText({ max, periodMs }) }).all?.rate).toEqual(rate)
  }
})

test('an invalid limit is rejected with the field name', () => {
  for (const [limit, field] of [
    [{}, 'limit'],
    [5, 'limit'],
    [[], 'limit'],
    [{ concurrency: 0 }, 'limit.concurrency'],
    [{ concurrency: '5' }, 'limit.concurrency'],
    [{ rate: 10 }, 'limit.rate'],
    [{ rate: '10' }, 'limit.rate'],
    [{ rate: '0/s' }, 'limit.rate'],
    [{ rate: '10/fortnight' }, 'limit.rate'],
    [{ rate: '10/10ms' }, 'limit.rate'],
    [{ concurrency: 1, per: 'user' }, 'limit.per'],
    [{ max: 5 }, 'limit.max'],
    [{ waiting: 0 }, 'limit.waiting'],
    [[{ concurrency: 1 }, { concurrency: 1.5 }], 'limit[1].concurrency'],
  ] as const)
    expect(() => parseHandlerLimit(limit), JSON.stringify(limit)).toThrow(expect.objectContaining({ field }))
})

test('combining limits takes the strictest value of each field', () => {
  const limits = [
    { concurrency: 5, rate: '100/m' },
    { concurrency: 3, rate: '2/s' },
    { concurrency: 9, per: 'tenant' },
  ].map(each => parseHandlerLimit(each))
  expect(strictestLimit(limits)).toEqual({
    all: { concurrency: 3, rate: { max: 100, periodMs: 60_000 }, otherRates: [{ max: 2, periodMs: 1000 }] },
    tenant: { concurrency: 9 },
  })
  expect(strictestLimit([])).toBeUndefined()
})

test('isHandlerLimit validates limits received from another process', () => {
  for (const limit of [{}, { all: { concurrency: 1 } }, { tenant: { rate: { max: 1, periodMs: 100 } } }])
    expect(isHandlerLimit(limit)).toBe(true)
  for (const limit of [null, 1, { all: 1 }, { all: { concurrency: 0 } }, { tenant: { rate: { max: 1 } } }])
    expect(isHandlerLimit(limit)).toBe(false)
})
