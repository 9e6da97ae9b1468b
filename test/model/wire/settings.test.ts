import fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { CorruptBytes } from '../../../src/lib/bytes.ts'
import {
  applyEntryChange,
  entriesOf,
  mergeSettings,
  NO_SETTING,
  readSetting,
  type Setting,
  settingText,
  versionOf,
} from '../../../src/model/wire/settings.ts'
import { runs } from '../../support/tasks.ts'

const YEAR = 366 * 86_400_000

const step = fc.record({
  entry: fc.constantFrom('a', 'b', '__proto__'),
  value: fc.oneof(
    fc.constant(null),
    fc.integer(),
    fc.jsonValue().filter(value => value !== null),
  ),
})

/** Applies the steps sequentially as the writer `by`. */
const withSteps = (from: Setting, steps: readonly { entry: string; value: unknown }[], by: string): Setting =>
  steps.reduce(
    (setting, each, i) => applyEntryChange(setting, { ...each, version: null }, `${by}-${i}`, i),
    from,
  )

const branches = fc
  .tuple(fc.array(step), fc.array(step), fc.array(step), fc.array(step))
  .map(([common, ...rest]) => {
    const base = withSteps(NO_SETTING, common, 'base')
    return rest.map((steps, i) => withSteps(base, steps, `w${i}`)) as [Setting, Setting, Setting]
  })

describe('a shared setting', () => {
  test('converges in any merge order', () => {
    fc.assert(
      fc.property(branches, ([a, b, c]) => {
        const text = settingText(mergeSettings(mergeSettings(a, b), c))
        expect(settingText(mergeSettings(c, mergeSettings(b, a)))).toBe(text)
        expect(settingText(mergeSettings(mergeSettings(a, b), mergeSettings(c, a)))).toBe(text)
      }),
      runs(300),
    )
  })

  test('round-trips through its text form', () => {
    fc.assert(
      fc.property(branches, ([a]) => {
        expect(settingText(readSetting(settingText(a)))).toBe(settingText(a))
      }),
      runs(100),
    )
  })

  test('keeps the entries added on both sides of a partition', () => {
    const a = applyEntryChange(NO_SETTING, { entry: 'a', value: 1, version: null }, 'w1-0', 1)
    const b = applyEntryChange(NO_SETTING, { entry: 'b', value: 2, version: null }, 'w2-0', 1)
    expect([...entriesOf(mergeSettings(a, b))]).toEqual([
      ['a', { value: 1, version: 'w1-0' }],
      ['b', { value: 2, version: 'w2-0' }],
    ])
  })

  test('lets a removal win over concurrent edits, until the entry is recreated', () => {
    const base = applyEntryChange(NO_SETTING, { entry: 'key', value: 1, version: null }, 'w-0', 1)
    const removed = applyEntryChange(base, { entry: 'key', value: null, version: 'w-0' }, 'w1-1', 2)
    const edited = withSteps(
      base,
      [2, 3, 4].map(value => ({ entry: 'key', value })),
      'w2',
    )
    const both = mergeSettings(edited, removed)
    expect(entriesOf(both).size).toBe(0)
    expect(versionOf(both, 'key')).toBeNull()
    const again = applyEntryChange(both, { entry: 'key', value: 5, version: null }, 'w-9', 3)
    expect(entriesOf(mergeSettings(again, edited)).get('key')).toEqual({ value: 5, version: 'w-9' })
  })

  test('drops tombstones after a year', () => {
    const removed = withSteps(
      NO_SETTING,
      [
        { entry: 'old', value: 1 },
        { entry: 'old', value: null },
      ],
      'w',
    )
    expect(applyEntryChange(removed, { entry: 'new', value: 1, version: null }, 'w-2', YEAR / 2).size).toBe(2)
    expect(applyEntryChange(removed, { entry: 'new', value: 1, version: null }, 'w-2', YEAR + 2).size).toBe(1)
  })

  test('parses fuzzed text or throws CorruptBytes', () => {
    const text = settingText(
      withSteps(
        NO_SETTING,
        [
          { entry: 'a', value: { b: [1] } },
          { entry: 'b', value: null },
        ],
        'w',
      ),
    )
    const bad = fc.oneof(
      fc.string(),
      fc.jsonValue().map(value => JSON.stringify(value)),
      fc.tuple(fc.nat(text.length - 1), fc.string({ minLength: 1, maxLength: 2 })).map(([at, by]) => {
        return text.slice(0, at) + by + text.slice(at + 1)
      }),
    )
    fc.assert(
      fc.property(bad, given => {
        try {
          const read = readSetting(given)
          expect(settingText(readSetting(settingText(read)))).toBe(settingText(read))
        } catch (error) {
          expect(error).toBeInstanceOf(CorruptBytes)
        }
      }),
      runs(1000),
    )
  })
})
