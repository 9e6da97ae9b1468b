import fc from 'fast-check'
import { beforeEach, describe, expect, test } from 'vitest'
import { CarillonError, isCarillonError } from '../../../../src/errors.ts'
import { ByteReader, ByteWriter } from '../../../../src/lib/bytes.ts'
import { Definition, type DefinitionInput, writeDefinition } from '../../../../src/model/task/definition.ts'
import { idOfKey } from '../../../../src/model/task/ids/derived-ids.ts'
import { defineTask, type TaskDefaults } from '../../../../src/model/task/options/validate.ts'
import {
  DEFAULT_POLICY,
  PROFILES,
  type Profile,
  policyText,
} from '../../../../src/model/task/policy/policy.ts'

const NOW = Date.UTC(2030, 0, 31, 9)

function defaultsOf(profile: Profile = 'balanced'): TaskDefaults {
  let isGenerated = 0
  return {
    policy: PROFILES[profile],
    policyText: policyText(PROFILES[profile]),
    mintId: () => `isGenerated-${isGenerated++}`,
    idOfKey,
    now: () => NOW,
  }
}

let defaults: TaskDefaults
beforeEach(() => {
  defaults = defaultsOf()
})

/** Defines the task twice. The second call can take the fast path, because the handler name is cached. */
function define(options: unknown, at?: string): DefinitionInput {
  const first = defineTask(options as never, defaults, at)
  const second = defineTask(options as never, defaults, at)
  const { id: _, ...rest } = first
  expect(second).toMatchObject(first.isGenerated ? rest : first)
  return first
}

function refusal(options: unknown, at?: string, profile?: Profile): CarillonError {
  try {
    defineTask(options as never, profile === undefined ? defaults : defaultsOf(profile), at)
  } catch (error) {
    if (isCarillonError(error, 'INVALID')) return error
    throw error
  }
  throw new Error('it was accepted')
}

function policyOf(input: DefinitionInput): object {
  return input.policyText === '' ? {} : JSON.parse(input.policyText)
}

describe('one-shot times', () => {
  test.each<[string, object, number]>([
    ['now', {}, NOW],
    ['after, in ms', { after: 1500 }, NOW + 1500],
    ['after, as text', { after: '10m' }, NOW + 600_000],
    ['at, a Date', { at: new Date(NOW + 5) }, NOW + 5],
    ['at, in ms', { at: NOW + 7 }, NOW + 7],
    ['at, with an offset', { at: '2030-01-31T10:00:00+01:00' }, NOW],
    ['at, UTC', { at: '2030-01-31T09:00:00.250Z' }, NOW + 250],
    ['at, local time', { at: '2030-01-31T10:00', tz: 'Europe/Paris' }, NOW],
    ['at, local date', { at: '2030-02-01', tz: 'Europe/Paris' }, Date.UTC(2030, 0, 31, 23)],
    ['at, in the past', { at: NOW - 1000 }, NOW - 1000],
  ])('%s', (_, options, at) => {
    expect(define({ name: 'x', ...options }).schedule).toEqual({ kind: 'at', at })
  })
})

describe('recurring schedules', () => {
  test('every is phase-aligned to 1970, so that the same definition is made at each start', () => {
    expect(define({ name: 'x', every: '1h' }).schedule).toEqual({
      kind: 'every',
      everyMs: 3_600_000,
      from: 'phase',
      anchor: 0,
    })
  })

  test('every is aligned to anchor, or else to start', () => {
    expect(define({ name: 'x', every: '1h', start: NOW }).schedule).toMatchObject({ anchor: NOW, start: NOW })
    expect(
      define({ name: 'x', every: '1h', anchor: new Date(5), from: 'completion' }).schedule,
    ).toMatchObject({
      anchor: 5,
      from: 'completion',
    })
  })

  test('a cron pattern is stored with short names that every release can read', () => {
    expect(define({ name: 'x', cron: '0 9 * January Monday' }).schedule).toMatchObject({
      pattern: '0 9 * Jan Mon',
    })
  })

  test('cron has a zone, UTC by default, and a DST policy', () => {
    expect(define({ name: 'x', cron: '0 9 * * 1-5' }).schedule).toEqual({
      kind: 'cron',
      pattern: '0 9 * * 1-5',
      tz: 'UTC',
      dst: { gap: 'auto', overlap: 'auto' },
    })
    const options = {
      cron: '@daily',
      tz: 'Europe/Paris',
      dst: { gap: 'skip' },
      max: 3,
      jitter: '1m',
      end: '2031-01-01',
    }
    expect(define({ name: 'x', ...options }).schedule).toEqual({
      kind: 'cron',
      pattern: '@daily',
      tz: 'Europe/Paris',
      dst: { gap: 'skip', overlap: 'auto' },
      max: 3,
      jitterMs: 60_000,
      end: Date.UTC(2031, 0, 1, 23) - 1,
    })
  })
})

describe('the policy', () => {
  test('is omitted when all options have default values', () => {
    expect(define({ name: 'x' }).policyText).toBe('')
    expect(define({ name: 'x', guarantee: 'at-least-once', priority: 0, tags: [] }).policyText).toBe('')
  })

  test('stores only non-default values', () => {
    const options = {
      name: 'x',
      priority: 5,
      timeout: '30s',
      overlap: 'skip',
      every: 1000,
      tags: ['a'],
      precision: 'low',
    }
    expect(policyOf(define(options))).toEqual({
      priority: 5,
      timeoutMs: 30_000,
      overlap: 'skip',
      tags: ['a'],
      precision: 'low',
    })
  })

  test.each<[unknown, object]>([
    [false, { max: 1 }],
    [3, { max: 3 }],
    [
      { max: 2, base: '2s' },
      { max: 2, baseMs: 2000 },
    ],
    [
      { kind: 'fixed', base: 10, maxDelay: '1d' },
      { kind: 'fixed', baseMs: 10, maxDelayMs: 86_400_000, jitter: false },
    ],
    [
      { kind: 'immediate', jitter: true },
      { kind: 'immediate', jitter: true },
    ],
  ])('reads retry %j', (retry, expected) => {
    expect(policyOf(define({ name: 'x', retry }))).toEqual({
      retry: { ...DEFAULT_POLICY.retry, ...expected },
    })
  })

  test('reads misfire', () => {
    expect(policyOf(define({ name: 'x', misfire: 'skip' }))).toEqual({
      misfire: { kind: 'skip', max: 100, afterMs: 60_000 },
    })
    expect(policyOf(define({ name: 'x', misfire: { kind: 'all', max: 7, after: '5m' } }))).toEqual({
      misfire: { kind: 'all', max: 7, afterMs: 300_000 },
    })
  })

  test('takes unset options from the profile', () => {
    defaults = defaultsOf('performance')
    expect(policyOf(define({ name: 'x' }))).toEqual({ precision: 'high', guarantee: 'exactly-once' })
    expect(policyOf(define({ name: 'x', guarantee: 'at-least-once', precision: 'low' }))).toEqual({
      precision: 'low',
    })
    defaults = defaultsOf('economy')
    expect(policyOf(define({ name: 'x' }))).toEqual({ precision: 'low', guarantee: 'at-most-once' })
  })
})

describe('ids and keys', () => {
  test('a single task gets an ID in a locally owned range, but a task in a batch does not', () => {
    const asked: boolean[] = []
    const mintId = (isSingle: boolean): string => {
      asked.push(isSingle)
      return `isGenerated-${asked.length}`
    }
    const near = (options: object, at?: string): readonly boolean[] => {
      asked.length = 0
      // Twice, as in define().
      for (let i = 0; i < 2; i++) defineTask({ name: 'x', ...options }, { ...defaults, mintId }, at)
      return [...asked]
    }
    for (const options of [
      {},
      { after: 5000 },
      { at: NOW + 5000 },
      { every: '1m' },
      { after: '1h', tags: ['a'] },
    ])
      expect(near(options)).toEqual([true, true])
    expect(near({ after: 5000 }, '[0]')).toEqual([false, false])
  })

  test('a user-supplied ID is not marked as generated', () => {
    expect(define({ name: 'x', id: 'report:2030-01_31.a' })).toMatchObject({
      id: 'report:2030-01_31.a',
      isGenerated: false,
      ifAbsent: false,
      keyTtlMs: 0,
    })
    expect(define({ name: 'x' })).toMatchObject({ isGenerated: true, ifAbsent: false })
  })

  test("a keyed task's ID is derived from its name and key", () => {
    const a = define({ name: 'x', key: 'order-17 ü' })
    expect(a).toMatchObject({ isGenerated: false, ifAbsent: true, keyTtlMs: 86_400_000 })
    expect(a.id).toMatch(/^key-[0-9a-v]{32,}$/)
    expect(define({ name: 'x', key: 'order-17 ü', keyTtl: '1h' })).toMatchObject({
      id: a.id,
      keyTtlMs: 3_600_000,
    })
    expect(define({ name: 'y', key: 'order-17 ü' }).id).not.toBe(a.id)
    expect(define({ name: 'x', key: 'order-18 ü' }).id).not.toBe(a.id)
  })

  test('fields that are undefined count as left out', () => {
    const all = {
      id: undefined,
      payload: undefined,
      after: undefined,
      at: undefined,
      cron: undefined,
      retry: undefined,
    }
    expect(define({ name: 'x', ...all })).toMatchObject({
      isGenerated: true,
      policyText: '',
      payload: undefined,
    })
    expect(define({ name: 'x', retry: { max: undefined } }).policyText).toBe('')
  })
})

describe('payloads', () => {
  test.each([
    [null],
    [0],
    [''],
    ['text ü 🙂'],
    [false],
    [[1, [2, [3]]]],
    [{ a: { b: [null, 'c'] }, d: true }],
    [{ left: undefined }],
    [Object.assign(Object.create(null), { a: 1 })],
    [new Date(NOW)],
    [
      new (class Order {
        id = 5
      })(),
    ],
  ])('%o is stored as JSON.stringify writes it', payload => {
    expect(define({ name: 'x', payload }).payload).toBe(JSON.stringify(payload))
  })

  test('may have 256 KiB as JSON, and not a byte more', () => {
    const most = 'ü'.repeat((256 * 1024 - 2) / 2)
    expect(Buffer.byteLength(define({ name: 'x', payload: most }).payload as string)).toBe(256 * 1024)
    const error = refusal({ name: 'x', payload: `${most}a` })
    expect(error).toMatchObject({ field: 'payload' })
    expect(error.message).toMatch(/262145 bytes.*262144/)
  })

  const circle: Record<string, unknown> = {}
  circle.round = circle
  let deep: unknown = 1
  for (let i = 0; i < 5000; i++) deep = [deep]
  test.each<[string, unknown]>([
    ['a function', () => 1],
    ['a symbol', Symbol('s')],
    ['NaN', Number.NaN],
    ['Infinity', Number.POSITIVE_INFINITY],
    ['a BigInt', 5n],
    ['a nested BigInt', { a: [5n] }],
    ['a cycle', circle],
    ['a nested function', { a: { b: () => 1 } }],
    ['a nested symbol', [Symbol('s')]],
    ['a nested NaN', { a: [1, Number.NaN] }],
    ['undefined in an array', [1, undefined]],
    ['a hole in an array', new Array(2)],
    ['a Map', new Map([[1, 2]])],
    ['a Set in an object', { a: new Set([1]) }],
    ['bytes', new Uint8Array(3)],
    ['a Promise', { a: Promise.resolve(1) }],
    ['an Error', { error: new Error('lost') }],
    ['an invalid Date in a field', { at: new Date(Number.NaN) }],
    ['a toJSON that throws', { toJSON: () => { throw new Error('no') } }], // biome-ignore format: one line each
    ['what is nested too deep', deep],
  ])('rejects %s', (_, payload) => {
    const error = refusal({ name: 'x', payload }, '[3]')
    expect(error.field).toMatch(/^\[3\]\.payload/)
    expect(error.message).toMatch(/^\[3\]\.payload.*JSON/s)
    // The fast path gives the same error.
    define({ name: 'x' })
    expect(refusal({ name: 'x', payload }, '[3]').message).toBe(error.message)
  })
})

test.each<[unknown, string]>([
  [5n, 'payload cannot be stored, because it is a BigInt (convert it to a string). Expected a JSON value.'],
  [
    { order: [1, { total: 5n }] },
    'payload.order[1].total cannot be stored, because it is a BigInt (convert it to a string). Expected a JSON value.',
  ],
  [
    { toJSON: () => undefined },
    'payload cannot be stored, because it is an object whose toJSON() returns no JSON value. Expected a JSON value.',
  ],
  [
    { toJSON: () => { throw new Error('no') } }, // biome-ignore format: one line
    'payload cannot be stored, because it is an object that JSON.stringify rejects (no). Expected a JSON value.',
  ],
])('the error for invalid payload %# gives the path and the cause', (payload, message) => {
  expect(refusal({ name: 'x', payload }).message).toBe(message)
})

test('a negative delay makes the task due now', () => {
  const { schedule, madeAt } = define({ name: 'x', after: -5 })
  expect(schedule).toEqual({ kind: 'at', at: madeAt })
})

describe('validation errors name the field, the value and the allowed values', () => {
  test.each<[unknown, RegExp | string, RegExp | string, RegExp | string]>([
    [{}, 'name', 'undefined', /name of a handler|1 to 200/],
    [{ name: '' }, 'name', '""', '1 to 200'],
    [{ name: 'a b' }, 'name', '"a b"', /letters, digits/],
    [{ name: 'a/b' }, 'name', '"a/b"', /letters, digits/],
    [{ name: 'x\n' }, 'name', '"x\\n"', /letters, digits/],
    [{ name: 'a'.repeat(201) }, 'name', '...', '1 to 200'],
    [{ name: 5 }, 'name', '5', '1 to 200'],
    [{ name: 'x', id: 'a@b' }, 'id', '"a@b"', '1 to 200'],
    [{ name: 'x', id: null }, 'id', 'null', '1 to 200'],
    [{ name: 'x', after: 'soon' }, 'after', /['"]soon['"]/, "'10m'"],
    [{ name: 'x', after: '1M' }, 'after', /['"]1M['"]/, "'10m'"],
    [{ name: 'x', after: 'P1M' }, 'after', /['"]P1M['"]/, 'cron'],
    [{ name: 'x', after: 1_800_000_005_000 }, 'after', '1800000005000', 'the option `at`'],
    [{ name: 'x', after: { toJSON: () => 'PT10M' } }, 'after', 'not the string "PT10M"', "'10m'"],
    [{ name: 'x', after: Number.NaN }, 'after', /NaN|null/, "'10m'"],
    [{ name: 'x', after: {} }, 'after', '{}', "'10m'"],
    [{ name: 'x', after: Number.MAX_SAFE_INTEGER }, 'after', '9007199254740991', /year/],
    [{ name: 'x', at: 'tomorrow' }, 'at', '"tomorrow"', 'ISO 8601'],
    [{ name: 'x', at: '2030-01-31T09:00:00' }, 'at', '"2030-01-31T09:00:00"', /needs tz/],
    [{ name: 'x', at: '2030-02-30', tz: 'UTC' }, 'at', '"2030-02-30"', 'ISO 8601'],
    [{ name: 'x', at: '2030-01-31T24:00', tz: 'UTC' }, 'at', '"2030-01-31T24:00"', 'ISO 8601'],
    [{ name: 'x', at: '2030-02-30T00:00:00Z' }, 'at', '"2030-02-30T00:00:00Z"', 'ISO 8601'],
    [{ name: 'x', at: new Date(Number.NaN) }, 'at', /invalid date/i, 'ISO 8601'],
    [{ name: 'x', at: {} }, 'at', '{}', 'ISO 8601'],
    [{ name: 'x', at: Number.POSITIVE_INFINITY }, 'at', /Infinity|null/, 'ISO 8601'],
    [{ name: 'x', at: 1, after: 1 }, /^(at|after)$/, '1', /only one of/],
    [{ name: 'x', every: '1s', cron: '* * * * *' }, /^(every|cron)$/, '', /only one of/],
    [{ name: 'x', every: 99 }, 'every', '99', '100 ms'],
    [{ name: 'x', every: '1s', from: 'start' }, 'from', '"start"', "'completion'"],
    [{ name: 'x', from: 'phase' }, 'from', '"phase"', 'every'],
    [{ name: 'x', cron: '* * * *' }, 'cron', '* * * *', ''],
    [{ name: 'x', cron: '61 * * * *' }, 'cron', '61', '0-59'],
    [{ name: 'x', cron: '0 0 30 2 *' }, 'cron', '0 0 30 2 *', ''],
    [{ name: 'x', cron: '0 9 * * *', tz: 'Paris' }, 'tz', 'Paris', 'Europe/Paris'],
    [{ name: 'x', cron: '0 9 * * *', dst: { gap: 'jump' } }, 'dst.gap', '"jump"', "'shift'"],
    [{ name: 'x', dst: {} }, 'dst', '{}', 'cron'],
    [{ name: 'x', every: '1h', start: NOW, end: NOW - 1 }, 'end', String(NOW - 1), 'start'],
    [{ name: 'x', cron: '0 9 * * *', end: NOW - 1 }, 'cron', '0 9 * * *', 'at least one occurrence'],
    [{ name: 'x', max: 3 }, 'max', '3', '`every`, `cron` or `rrule`'],
    [{ name: 'x', every: '1h', max: 0 }, 'max', '0', 'from 1'],
    [{ name: 'x', guarantee: 'twice' }, 'guarantee', '"twice"', "'exactly-once'"],
    [{ name: 'x', precision: 1 }, 'precision', '1', "'high'"],
    [{ name: 'x', priority: 101 }, 'priority', '101', '-100 to 100'],
    [{ name: 'x', priority: 0.5 }, 'priority', '0.5', 'whole number'],
    [{ name: 'x', retry: 0 }, 'retry', '0', 'number of attempts'],
    [{ name: 'x', retry: { max: 0 } }, 'retry.max', '0', 'from 1'],
    [{ name: 'x', retry: { kind: 'slowly' } }, 'retry.kind', '"slowly"', "'exponential'"],
    [{ name: 'x', retry: { base: 'long' } }, 'retry.base', /['"]long['"]/, "'10m'"],
    [{ name: 'x', timeout: 0 }, 'timeout', '0', '1 ms'],
    [{ name: 'x', timeout: '30d' }, 'timeout', /['"]30d['"]/, '24 days'],
    [{ name: 'x', misfire: 'never' }, 'misfire', '"never"', "'skip'"],
    [{ name: 'x', misfire: { max: 0 } }, 'misfire.max', '0', 'from 1'],
    [{ name: 'x', misfire: { after: 'x' } }, 'misfire.after', 'x', "'10m'"],
    [{ name: 'x', overlap: 'yes', every: 1000 }, 'overlap', '"yes"', "'queue-one'"],
    [{ name: 'x', tags: 'a' }, 'tags', '"a"', '20'],
    [{ name: 'x', tags: [''] }, 'tags[0]', '""', '1 to 100'],
    [{ name: 'x', tags: ['a', 5] }, 'tags[1]', '5', '1 to 100'],
    [{ name: 'x', tags: new Array(21).fill('a') }, 'tags', '"a"', '20'],
    [{ name: 'x', key: '' }, 'key', '""', '1 to 512'],
    [{ name: 'x', key: 'a'.repeat(513) }, 'key', '...', '1 to 512'],
    [{ name: 'x', key: 'a', id: 'b' }, 'key', '"a"', 'id'],
    [{ name: 'x', keyTtl: '1h' }, 'keyTtl', '"1h"', 'key'],
    [{ name: 'x', key: 'a', keyTtl: '-1h' }, 'keyTtl', '-1h', "'10m'"],
    [{ command: 'ls', payload: 1 }, /^(command|payload)$/, '', 'command'],
    [{ command: '' }, 'command', '""', 'shell command'],
  ])('%j', (options, field, value, allowed) => {
    const error = refusal(options)
    if (typeof field === 'string') expect(error.field).toBe(field)
    else expect(error.field).toMatch(field)
    expect(error.message).toContain(error.field)
    expect(error.message).toMatch(typeof value === 'string' ? new RegExp(escaped(value)) : value)
    expect(error.message).toMatch(typeof allowed === 'string' ? new RegExp(escaped(allowed)) : allowed)
    expect(error.message.length).toBeLessThan(700)
    // In a list, the index comes first.
    const listed = refusal(options, '[17]')
    expect(listed.field).toBe(`[17].${error.field}`)
    expect(listed.message).toContain(listed.field)
  })

  test.each([
    ['email.send', "like { name: 'email.send', payload: {}, after: '10m' }"],
    ['*/5 * * * *', "like { name: 'the name of a handler', payload: {}, cron: '*/5 * * * *' }"],
    [() => 1, 'one object of task options'],
  ])('suggests an options object for the positional argument %o', (first, text) => {
    expect(refusal(first).message).toContain(text)
  })

  test.each([[undefined], [null], [5], ['x'], [[]], [() => 1]])('rejects %o as a task', options => {
    expect(refusal(options, '[2]').message).toMatch(/^\[2\] is .*task options/)
    expect(refusal(options).message).toMatch(/task options/)
  })

  test.each<[object, string, string]>([
    [{ name: 'x', nmae: 'y' }, 'nmae', 'Did you mean name?'],
    [{ name: 'x', crons: '* * * * *' }, 'crons', 'Did you mean cron?'],
    [{ name: 'x', Priority: 1 }, 'Priority', 'Did you mean priority?'],
    [{ name: 'x', retry: { bsae: 5 } }, 'retry.bsae', 'Did you mean base?'],
    [{ name: 'x', dst: { gaps: 'skip' }, cron: '@daily' }, 'dst.gaps', 'Did you mean gap?'],
    [{ name: 'x', zzzzzz: 1 }, 'zzzzzz', 'payload'],
  ])('suggests the nearest name for %j', (options, field, hint) => {
    const error = refusal(options)
    expect(error.field).toBe(field)
    expect(error.message).toContain(hint)
  })

  test('tags that are too long after JSON escaping fail validation', () => {
    const error = refusal({ name: 'x', tags: new Array(20).fill('\u0001'.repeat(100)) })
    expect(error).toMatchObject({ field: 'tags' })
    expect(error.message).toMatch(/8000 bytes/)
    expect(error.message.length).toBeLessThan(300)
  })

  test('an at-most-once task rejects retry, even if the guarantee comes from the profile', () => {
    expect(refusal({ name: 'x', guarantee: 'at-most-once', retry: 3 })).toMatchObject({ field: 'retry' })
    const error = refusal({ name: 'x', retry: { max: 3 } }, '', 'economy')
    expect(error.message).toMatch(/^retry is .*at-most-once/)
    expect(
      defineTask({ name: 'x', retry: 3, guarantee: 'at-least-once' }, defaultsOf('economy')).policyText,
    ).not.toBe('')
  })
})

test('valid options round-trip through encoding', () => {
  const caller = new Uint8Array(8).fill(7)
  const accepted = [
    {
      name: 'a'.repeat(200),
      id: 'b'.repeat(200),
      payload: { a: 'ü' },
      tags: new Array(20).fill('字'.repeat(100)),
    },
    { name: 'x', cron: '0 9 * * *', tz: 'Europe/Paris', key: 'k', keyTtl: '1w', retry: 3 },
    { name: 'x', every: '1d', jitter: '1h', max: 5, misfire: { kind: 'all' } },
    { name: 'x', at: NOW },
  ]
  for (const options of accepted) {
    const input = define(options)
    const out = new ByteWriter(64)
    writeDefinition(out, input, caller, 9)
    const bytes = out.take()
    const read = new Definition(new ByteReader(bytes), bytes.length)
    expect(read).toMatchObject({ id: input.id, name: input.name, keyTtlMs: input.keyTtlMs, requestNumber: 9 })
    expect(read.schedule).toEqual(input.schedule)
    expect(read.policy).toEqual({ ...DEFAULT_POLICY, ...policyOf(input) })
    expect(Buffer.from(read.payload).toString()).toBe(input.payload ?? '')
  }
})

describe('any input', () => {
  const FIELDS = [
    ...[
      'id',
      'name',
      'payload',
      'command',
      'after',
      'at',
      'every',
      'from',
      'anchor',
      'cron',
      'tz',
      'dst',
      'start',
      'end',
    ],
    ...[
      'max',
      'jitter',
      'guarantee',
      'precision',
      'priority',
      'retry',
      'timeout',
      'misfire',
      'overlap',
      'tags',
      'key',
    ],
    ...['keyTtl', 'kind', 'base', 'gap', '__proto__', 'constructor', 'toJSON'],
  ]
  const value: fc.Arbitrary<unknown> = fc.oneof(
    fc.anything({
      withBigInt: true,
      withDate: true,
      withMap: true,
      withSet: true,
      withTypedArray: true,
      withSparseArray: true,
    }),
    fc.constantFrom(
      '1h',
      '10m',
      'x',
      '* * * * *',
      '0 0 29 2 *',
      'UTC',
      'Europe/Paris',
      'phase',
      'once',
      'fixed',
      'skip',
    ),
    fc.constantFrom<unknown>(
      0,
      1,
      100,
      1000,
      NOW,
      -NOW,
      1e15,
      8.64e15,
      2 ** 53,
      0.5,
      new Date(NOW),
      '2030-01-31',
      '0000-01-01',
    ),
    fc.dictionary(
      fc.constantFrom(...FIELDS),
      fc.constantFrom<unknown>(1, '1s', 'fixed', 'skip', true, undefined, null),
    ),
  )

  test('is either rejected as INVALID or can be encoded', () => {
    const out = new ByteWriter(1024)
    let accepted = 0
    const check = (options: unknown) => {
      let input: DefinitionInput
      try {
        input = defineTask(options as never, defaults, '[0]')
      } catch (error) {
        if (!isCarillonError(error, 'INVALID')) throw error
        expect(error.field).toMatch(/^\[0\]/)
        return
      }
      accepted++
      out.reset()
      writeDefinition(out, input, new Uint8Array(8), 1)
      const bytes = out.take()
      new Definition(new ByteReader(bytes), bytes.length).schedule
    }
    fc.assert(
      fc.property(
        fc.oneof(
          fc.anything({ withBigInt: true, withNullPrototype: true }),
          fc.dictionary(fc.constantFrom(...FIELDS), value, { maxKeys: 4 }),
          fc
            .dictionary(fc.constantFrom(...FIELDS), value, { maxKeys: 3 })
            .map(options => ({ ...options, name: 'x' })),
        ),
        check,
      ),
      { numRuns: 5000 },
    )
    expect(accepted).toBeGreaterThan(100)
  })

  test('throwing getters and proxies cause a CarillonError', () => {
    const angry = (): never => {
      throw new Error('not today')
    }
    const options = [
      Object.defineProperty({ name: 'x' }, 'at', { enumerable: true, get: angry }),
      Object.defineProperty({ payload: 1 }, 'name', { enumerable: true, get: angry }),
      new Proxy({ name: 'x' }, { ownKeys: angry }),
      new Proxy({ name: 'x' }, { get: angry }),
      { name: 'x', payload: new Proxy({}, { get: angry, ownKeys: angry, getPrototypeOf: angry }) },
      { name: 'x', tags: new Proxy([], { get: angry }) },
    ]
    for (const each of options) expect(() => define(each)).toThrow(CarillonError)
  })
})

function escaped(text: string): string {
  return text.replace(/[.*+?^${}()|[\]\\]/g, '\\$&')
}

test('options are stored in the order of earlier releases, so an upgrade does not replace tasks', () => {
  const task = {
    ...{ name: 'x', keep: '1d', timeout: '1s', misfire: 'all', retry: 2, startWithin: '1m', label: 'gpu' },
    ...{ tags: ['a'], priority: 1, precision: 'low', guarantee: 'exactly-once' },
  }
  const recurring = define({
    ...task,
    every: '1h',
    overlap: 'skip',
    jitter: '1s',
    max: 3,
    end: NOW + 1e9,
    start: NOW,
  })
  expect(Object.keys(JSON.parse(recurring.policyText)).join(' ')).toBe(
    'guarantee precision priority overlap tags label startWithinMs retry misfire timeoutMs keep',
  )
  expect(Object.keys(recurring.schedule).join(' ')).toBe('kind everyMs from anchor start end max jitterMs')
  expect(define({ ...task, inOrder: true, tenant: 't' }).policyText).toContain(
    '"label":"gpu","inOrder":true,"startWithinMs"',
  )
})

test("a task's policy does not depend on earlier tasks with the same name", () => {
  const options = fc.record(
    {
      guarantee: fc.constantFrom('at-least-once', 'at-most-once', 'twice', undefined),
      priority: fc.constantFrom(0, 1, 1000),
      precision: fc.constantFrom('high', 'low'),
      timeout: fc.constantFrom('1s', 1000, 'soon'),
      startWithin: fc.constantFrom('1m', '2m'),
      label: fc.constantFrom('a', 'b'),
      retry: fc.constant(false),
    },
    { requiredKeys: [] },
  )
  const profiles = fc.constantFrom(...(Object.keys(PROFILES) as Profile[]))
  const outcome = (task: object, profile: Profile) => {
    try {
      return defineTask(task as never, defaultsOf(profile)).policyText
    } catch (error) {
      return (error as CarillonError).field
    }
  }
  let names = 0
  fc.assert(
    fc.property(options, options, fc.nat(6), profiles, profiles, (first, other, at, before, profile) => {
      // The second task differs in at most one option.
      const second = { ...first, ...Object.fromEntries(Object.entries(other).slice(at, at + 1)) }
      outcome({ ...first, name: 'used' }, before)
      expect(outcome({ ...second, name: 'used' }, profile)).toBe(
        outcome({ ...second, name: `new-${names++}` }, profile),
      )
    }),
    { seed: 1, numRuns: 2000 },
  )
})

test('an inherited option stays ignored after another task sets it as an own property', () => {
  const inherited = Object.assign(Object.create({ guarantee: 'at-most-once' }), { name: 'heir' })
  const before = define(inherited).policyText
  expect(define({ name: 'heir', guarantee: 'at-most-once' }).policyText).not.toBe(before)
  expect(define(inherited).policyText).toBe(before)
})
