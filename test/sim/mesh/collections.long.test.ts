/** Tests how checkers measure an engine's collections, including private fields. */

import { expect, test } from 'vitest'
import { measureCollections } from '../../../sim/mesh/collections.ts'

class Part {
  readonly #names = new Set(['a', 'b'])
  readonly list = [this.#names.size, undefined, 3]
}

class Foreign {
  readonly many = new Array(100).fill(0)
}

class Whole {
  readonly #parts = new Map([
    [1, new Part()],
    [2, new Part()],
  ])
  readonly #foreign = new Foreign()
  readonly #options = { zones: ['x'], whole: this as unknown }

  get size(): number {
    return this.#parts.size + this.#foreign.many.length + this.#options.zones.length
  }
}

test('measureCollections counts entries by class and field and skips excluded objects', () => {
  const found = measureCollections(new Whole(), each => each instanceof Foreign)
  expect(Object.fromEntries(found)).toEqual({
    'Whole.#parts': 2,
    'Part.#names': 4,
    'Part.list': 4,
    'Whole.#options.zones': 1,
  })
})

test('measureCollections leaks no globals', () => {
  const before = Object.keys(globalThis)
  measureCollections(new Whole(), () => false)
  expect(Object.keys(globalThis)).toEqual(before)
})
