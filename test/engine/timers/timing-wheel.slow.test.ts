import fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { TimingWheel } from '../../../src/engine/timers/timing-wheel.ts'

/** The reference implementation: a list that is sorted on each take. */
class SortedList {
  #entries: Array<{ due: number; order: number }> = []
  add(due: number, order: number): void {
    this.#entries.push({ due, order })
  }
  has(order: number): boolean {
    return this.#entries.some(entry => entry.order === order)
  }
  remove(order: number): void {
    this.#entries = this.#entries.filter(entry => entry.order !== order)
  }
  take(now: number, max: number): number[] {
    this.#entries.sort((a, b) => a.due - b.due || a.order - b.order)
    const taken = this.#entries.filter(entry => entry.due <= now).slice(0, max)
    this.#entries = this.#entries.slice(taken.length)
    return taken.map(entry => entry.order)
  }
  get size(): number {
    return this.#entries.length
  }
  get min(): number {
    return this.#entries.reduce((min, entry) => Math.min(min, entry.due), Number.POSITIVE_INFINITY)
  }
  clear(): void {
    this.#entries = []
  }
}

const boundary = fc.constantFrom(
  0,
  1,
  255,
  256,
  257,
  2 ** 16 - 1,
  2 ** 16,
  2 ** 16 + 1,
  2 ** 24,
  2 ** 32,
  2 ** 40,
)
const fraction = fc.constantFrom(0, 0, 0, 0.25, 0.5, 0.999)
const span = fc.oneof(
  { weight: 4, arbitrary: fc.tuple(fc.nat(4), fraction).map(([ms, part]) => ms + part) },
  { weight: 3, arbitrary: fc.tuple(fc.nat(700), fraction).map(([ms, part]) => ms + part) },
  { weight: 2, arbitrary: fc.tuple(fc.nat(200_000), fraction).map(([ms, part]) => ms + part) },
  { weight: 2, arbitrary: fc.tuple(boundary, fraction).map(([ms, part]) => ms + part) },
  { weight: 1, arbitrary: fc.double({ min: 0, max: 2 ** 42, noNaN: true }) },
)
const delta = fc.oneof({ weight: 6, arbitrary: span }, { weight: 1, arbitrary: span.map(ms => -ms) })
const max = fc.constantFrom(1, 2, 3, 10, 1000)
const start = fc.constantFrom(
  0,
  0.5,
  -3,
  250,
  65_530.7,
  2 ** 24 - 2,
  2 ** 40 - 3.5,
  1.8e12,
  1_812_345_678_901.234,
)

type Command =
  | { type: 'add'; delta: number; times: number }
  | { type: 'addForever' }
  | { type: 'cancel'; pick: number }
  | { type: 'cancelStale'; pick: number }
  | { type: 'advance' | 'jumpBack'; delta: number; max: number }
  | { type: 'toNext'; max: number }
  | { type: 'rebase'; delta: number }
  | { type: 'clear' }

const command: fc.Arbitrary<Command> = fc.oneof(
  {
    weight: 50,
    arbitrary: fc.record({ type: fc.constant('add'), delta, times: fc.integer({ min: 1, max: 3 }) }),
  },
  { weight: 5, arbitrary: fc.record({ type: fc.constant('addForever') }) },
  { weight: 20, arbitrary: fc.record({ type: fc.constant('cancel'), pick: fc.nat() }) },
  { weight: 5, arbitrary: fc.record({ type: fc.constant('cancelStale'), pick: fc.nat() }) },
  { weight: 20, arbitrary: fc.record({ type: fc.constant('advance'), delta: span, max }) },
  { weight: 5, arbitrary: fc.record({ type: fc.constant('jumpBack'), delta: span, max }) },
  { weight: 20, arbitrary: fc.record({ type: fc.constant('toNext'), max }) },
  { weight: 5, arbitrary: fc.record({ type: fc.constant('rebase'), delta }) },
  { weight: 1, arbitrary: fc.record({ type: fc.constant('clear') }) },
) as fc.Arbitrary<Command>

/** Applies each operation to both the wheel and the reference list. */
class Pair {
  readonly wheel: TimingWheel<number>
  readonly list = new SortedList()
  readonly handles: number[] = []
  readonly dues: number[] = []
  now: number
  /** `nextDue` is exact until the first cancel, and a lower bound afterwards. */
  exact = true

  constructor(now: number) {
    this.now = now
    this.wheel = new TimingWheel(now, { capacity: 64 })
  }

  add(due: number): void {
    const order = this.handles.length
    const handle = this.wheel.add(due, order)
    expect(Number.isSafeInteger(handle)).toBe(true)
    this.handles.push(handle)
    this.dues.push(due)
    this.list.add(due, order)
  }

  cancel(order: number): void {
    const handle = this.handles[order] as number
    const live = this.list.has(order)
    expect(this.wheel.dueOf(handle)).toBe(live ? this.dues[order] : undefined)
    expect(this.wheel.cancel(handle)).toBe(live)
    expect(this.wheel.cancel(handle)).toBe(false)
    this.list.remove(order)
    if (live) this.exact = false
  }

  advance(max: number): number {
    const out = [-1]
    const count = this.wheel.advance(this.now, out, max)
    expect(out).toEqual([-1, ...this.list.take(this.now, max)])
    expect(count).toBe(out.length - 1)
    return count
  }

  run(command: Command): void {
    if (command.type === 'add') for (let i = 0; i < command.times; i++) this.add(this.now + command.delta)
    else if (command.type === 'addForever') this.add(Number.POSITIVE_INFINITY)
    else if (command.type === 'rebase') {
      this.now += command.delta
      this.wheel.rebase(this.now)
    } else if (command.type === 'clear') {
      this.wheel.clear()
      this.list.clear()
    } else if (command.type === 'cancel' || command.type === 'cancelStale') {
      const live = this.handles.map((_, order) => order).filter(order => this.list.has(order))
      const from = command.type === 'cancel' ? live : this.handles.map((_, order) => order)
      if (from.length > 0) this.cancel(from[command.pick % from.length] as number)
    } else {
      if (command.type === 'advance') this.now += command.delta
      else if (command.type === 'jumpBack') this.now -= command.delta
      else if (Number.isFinite(this.wheel.nextDue())) this.now = this.wheel.nextDue()
      this.advance(command.max)
    }
    this.check()
  }

  check(): void {
    expect(this.wheel.size).toBe(this.list.size)
    if (this.exact) expect(this.wheel.nextDue()).toBe(this.list.min)
    else expect(this.wheel.nextDue()).toBeLessThanOrEqual(this.list.min)
  }

  /** Advances from one `nextDue` to the next until every item with a finite due time is returned. */
  drain(): void {
    let fruitless = 0
    while (this.list.min < Number.POSITIVE_INFINITY) {
      this.now = Math.max(this.now, this.wheel.nextDue())
      fruitless = this.advance(7) > 0 ? 0 : fruitless + 1
      // After a cancel, the bound can be early once per slot on the way.
      expect(fruitless).toBeLessThan(this.exact ? 1 : 10)
    }
  }
}

describe('TimingWheel', () => {
  test('matches a sorted list for any sequence of operations', () => {
    fc.assert(
      fc.property(start, fc.array(command, { maxLength: 80 }), (now, commands) => {
        const pair = new Pair(now)
        for (const command of commands) pair.run(command)
        pair.drain()
        pair.check()
      }),
      { numRuns: 1500 },
    )
  })

  test('agrees with a sorted list on many items close together', () => {
    const step = fc.tuple(
      fc.array(fc.tuple(fc.nat(3000), fraction), { maxLength: 200 }),
      fc.nat(600),
      fc.nat(),
    )
    fc.assert(
      fc.property(fc.array(step, { maxLength: 12 }), steps => {
        const pair = new Pair(1.8e12 - 0.5)
        for (const [adds, sleep, pick] of steps) {
          for (const [ms, part] of adds) pair.add(pair.now - 100 + ms + part)
          for (let i = 0; i < pair.handles.length; i += (pick % 5) + 2) pair.cancel(i)
          pair.now += sleep + (pick % 3) / 3
          while (pair.advance(50) === 50);
          pair.check()
        }
        pair.drain()
      }),
      { numRuns: 60 },
    )
  })

  test('never returns an item a fraction of a millisecond early', () => {
    const wheel = new TimingWheel<string>(100)
    wheel.add(105.75, 'late')
    wheel.add(105.25, 'soon')
    const out: string[] = []
    expect(wheel.nextDue()).toBe(105.25)
    expect(wheel.advance(105.2, out, 10)).toBe(0)
    expect(wheel.advance(105.25, out, 10)).toBe(1)
    expect(wheel.nextDue()).toBe(105.75)
    expect(wheel.advance(105.74, out, 10)).toBe(0)
    expect(wheel.advance(105.75, out, 10)).toBe(1)
    expect(out).toEqual(['soon', 'late'])
    expect(wheel.nextDue()).toBe(Number.POSITIVE_INFINITY)
  })

  test('needs no wake-up between now and an item years away', () => {
    const wheel = new TimingWheel<string>(1.8e12)
    for (const years of [1, 40, 300]) {
      const due = 1.8e12 + years * 365.25 * 86_400_000 + 0.5
      wheel.add(due, 'x')
      expect(wheel.nextDue()).toBe(due)
      expect(wheel.advance(due, [], 1)).toBe(1)
      wheel.rebase(1.8e12)
    }
  })

  test('a stale handle does not cancel the item that reuses its entry', () => {
    const wheel = new TimingWheel<number>(0)
    const first = wheel.add(5, 1)
    wheel.cancel(first)
    const second = wheel.add(5, 2)
    wheel.advance(5, [], 1)
    const third = wheel.add(9, 3)
    expect(new Set([first, second, third]).size).toBe(3)
    for (const handle of [first, second, 0, -1, 1.5, Number.NaN, third + 1, third - 1, third + 2 ** 26]) {
      expect(wheel.cancel(handle), String(handle)).toBe(false)
      expect(wheel.dueOf(handle)).toBeUndefined()
    }
    wheel.clear()
    expect(wheel.cancel(third)).toBe(false)
    expect(wheel.size).toBe(0)
  })

  test('an entry is retired when its generation counter is exhausted', () => {
    const wheel = new TimingWheel<number>(0)
    const first = wheel.add(5, 1)
    wheel.cancel(first)
    let last = first
    let highest = first
    for (let i = 0; i < 2 ** 24; i++) {
      last = wheel.add(5, i)
      if (last > highest) highest = last
      wheel.cancel(last)
    }
    const next = wheel.add(5, 2)
    // The scheduler stores the wheel number in the two bits above bit 50.
    expect(highest).toBeLessThan(2 ** 51)
    expect(highest).toBeGreaterThan(2 ** 50)
    expect([wheel.cancel(first), wheel.cancel(last)]).toEqual([false, false])
    expect(next % 2 ** 26).not.toBe(first % 2 ** 26)
    expect(wheel.cancel(next)).toBe(true)
  })

  // An overflow item must move into the wheel as soon as the levels cover it, not only when it is due.
  test('finds an overflow item after the wheel enters its 34-year span', () => {
    const pair = new Pair(2 ** 40 - 3.5)
    pair.add(pair.now + 5)
    pair.now += 4
    pair.advance(1)
    pair.add(pair.now + 2 ** 32)
    pair.check()
    pair.drain()
  })

  test('returns an overdue item immediately after the clock is set back', () => {
    const wheel = new TimingWheel<string>(1000)
    const out: string[] = []
    wheel.add(1000, 'future')
    expect(wheel.advance(500, out, 10)).toBe(0)
    wheel.add(499, 'past')
    expect(wheel.nextDue()).toBe(499)
    expect(wheel.advance(500, out, 10)).toBe(1)
    expect(wheel.advance(1000, out, 10)).toBe(1)
    expect(out).toEqual(['past', 'future'])
  })

  test('rejects invalid timestamps', () => {
    expect(() => new TimingWheel(Number.NaN)).toThrow(RangeError)
    const wheel = new TimingWheel<number>(0)
    expect(() => wheel.add(Number.NaN, 1)).toThrow(RangeError)
    expect(() => wheel.advance(Number.POSITIVE_INFINITY, [], 1)).toThrow(RangeError)
    expect(() => wheel.rebase(Number.NaN)).toThrow(RangeError)
    expect(wheel.size).toBe(0)
  })
})
