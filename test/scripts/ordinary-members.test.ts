import { expect, test } from 'vitest'
import { withOrdinaryMembers } from '../../scripts/package/ordinary-members.ts'

const SOURCE = `
  export class Base {
    static #made = 0
    #count = 1
    next
    constructor() { Base.#made++ }
    get #double() { return 2 * this.#count }
    #name() { return 'base' }
    static has(value) { return #count in value }
    describe() {
      const outer = this
      const inner = new (class { #count = 'inner'; read() { return [this.#count, outer.#double] } })()
      return [this
        .#name(), ++this.#count, this.next?.#count, Base.#made, '.#count', ...inner.read()]
    }
  }
  export class Derived extends Base {
    #count = 10
    #name() { return 'derived' }
    own() { return [this.#name(), this.#count] }
    stack() { return this.#trace() }
    #trace() { return new Error().stack }
  }`

const load = includesFields =>
  import(
    `data:text/javascript,${encodeURIComponent(withOrdinaryMembers('module.js', SOURCE, includesFields))}`
  )

test.each([true, false])('classes behave the same after the rewrite (with fields: %s)', async withFields => {
  const { Base, Derived } = await load(withFields)
  const derived = new Derived()
  expect(derived.describe()).toEqual(['base', 2, undefined, 1, '.#count', 'inner', 4])
  expect(derived.own()).toEqual(['derived', 10])
  expect([Base.has(derived), Base.has({})]).toEqual([true, false])
  expect(derived.stack()).toContain('#trace')
})

test('fields stay hidden unless they are included', async () => {
  const [hidden, included] = [await load(false), await load(true)]
  expect(Object.keys(new hidden.Base())).toEqual(['next'])
  expect(Object.keys(new included.Base())).toEqual(['#count', 'next'])
  expect(Object.getOwnPropertyNames(hidden.Base.prototype)).toContain('#name')
})
