/**
 * Fault injection for databases without server-side scripts: lost responses, late or duplicate calls, and slot
 * takeovers at any moment.
 */

import fc from 'fast-check'
import { afterEach, expect, test, vi } from 'vitest'
import { databaseName } from '../../../../src/adapters/stores/databases/database-server.ts'
import { DatabaseStore } from '../../../../src/adapters/stores/databases/database-store.ts'
import { recordDatabase } from '../../../../src/adapters/stores/databases/records/database.ts'
import type { RecordDriver } from '../../../../src/adapters/stores/databases/records/driver.ts'
import { LEASE_MS } from '../../../../src/adapters/stores/databases/slots.ts'
import { thisProcess } from '../../../../src/adapters/system/process-identity.ts'
import { isCarillonError, isTransientStoreError } from '../../../../src/errors.ts'
import type { StoreOp } from '../../../../src/ports/store.ts'
import { NEVER_MS } from '../../../conformance/database.ts'
import { type CallInterceptor, MemoryDatabase, noAnswer } from '../../../support/memory-driver.ts'

const LIMITS = { valueBytes: 24, parts: 3, bytes: 60 }
const KEYS = ['a', 'b', 'c', 'd', 'e', 'f']
const ALL = { gte: Buffer.from('a'), lt: Buffer.from('z') }

type Content = ReadonlyMap<string, string>

afterEach(() => vi.useRealTimers())

/** A scenario in which successive holders take over one slot while the previous holder keeps writing. */
class Story {
  readonly #database: MemoryDatabase
  readonly #change: (driver: RecordDriver) => RecordDriver
  #chance: number
  /** Delayed calls that have timed out, and callbacks that resume suspended holders. */
  readonly #late: Array<() => void> = []
  /** The valid store contents: the last confirmed state, or the result of an unacknowledged write. */
  #possible: Content[] = [new Map()]
  readonly #seen: Content[] = []
  /** The last holder that has begun to open, and the last one that has opened. */
  #coming = 0
  #holder = 0
  #isCalm = false

  constructor(seed: number, change = (driver: RecordDriver) => driver) {
    this.#chance = seed
    this.#database = new MemoryDatabase(LIMITS, seed % 2 === 0)
    this.#change = change
  }

  async play(): Promise<void> {
    const lives: Promise<unknown>[] = []
    for (let holders = 0; holders < 5; holders++) {
      const store = await this.#opened()
      lives.push(this.#live(store, this.#holder).catch((error: unknown) => error))
      await this.#turns(this.#below(600))
    }
    this.#isCalm = true
    const last = await this.#opened()
    const before = await this.#read(last)
    this.#judge(before)
    for (const arrive of this.#late.splice(0)) arrive()
    for (const end of await Promise.all(lives)) if (end !== undefined) throw end
    expect(await this.#read(last)).toEqual(before)
    await last.clear(ALL)
    await last.close()
    for (const area of ['data', 'pieces', 'intent']) expect([...this.#database.area(1, area)]).toEqual([])
  }

  async #opened(): Promise<DatabaseStore> {
    this.#coming++
    for (;;) {
      const [deadSlot] = await (await recordDatabase(async () => this.#database.driver())()).slots.all()
      let isOpen = false
      const connect = recordDatabase(async () =>
        this.#change(this.#database.driver(this.#line(() => isOpen))),
      )
      const store = new DatabaseStore(connect, { deadSlot, renewMs: NEVER_MS })
      try {
        await store.open()
        isOpen = true
        this.#holder = this.#coming
        return store
      } catch (error) {
        if (!isTransientStoreError(error) && !isCarillonError(error, 'STORE_LOCKED')) throw error
      }
    }
  }

  /** Reads and writes until the holder loses its slot. */
  async #live(store: DatabaseStore, holder: number): Promise<void> {
    for (let round = 0; ; round++) {
      try {
        await this.#step(store, holder, `${holder}.${round}`)
      } catch (error) {
        if (isCarillonError(error, 'STORE_LOCKED') && holder < this.#coming) return store.close()
        if (!isTransientStoreError(error)) throw error
        await store.reopen().catch(() => undefined)
      }
    }
  }

  async #step(store: DatabaseStore, holder: number, label: string): Promise<void> {
    const isLate = holder < this.#holder
    const content = await this.#read(store)
    expect(isLate, 'an earlier holder has read').toBe(false)
    if (holder === this.#holder) this.#judge(content)
    const after = new Map(content)
    const ops = Array.from({ length: 1 + this.#below(7) }, (): StoreOp => {
      const key = KEYS[this.#below(KEYS.length)] as string
      const value = label.repeat(this.#below(4) === 0 ? this.#below(25) : 1)
      if (this.#below(4) > 0) {
        after.set(key, value)
        return { type: 'put', key: Buffer.from(key), value: Buffer.from(value) }
      }
      after.delete(key)
      return { type: 'del', key: Buffer.from(key) }
    })
    const isStale = holder < this.#holder
    if (!isStale) this.#possible.push(after)
    const writing = store.write(ops, { sync: true })
    const beside = this.#turns(this.#below(20))
      .then(() => this.#read(store))
      .catch(() => content)
    await writing.finally(async () => expect([content, after]).toContainEqual(await beside))
    expect(isStale, 'an earlier holder has written').toBe(false)
    // The next holder may have opened since the write has happened, and have seen it.
    if (this.#possible.includes(after)) this.#possible = this.#possible.slice(this.#possible.indexOf(after))
    else expect(this.#seen).toContainEqual(after)
  }

  #judge(content: Content): void {
    expect(this.#possible).toContainEqual(content)
    this.#possible = [content]
    this.#seen.push(content)
  }

  async #read(store: DatabaseStore): Promise<Content> {
    const values = await store.getMany(KEYS.map(key => Buffer.from(key)))
    return new Map(
      values.flatMap((value, at) =>
        value === undefined ? [] : [[KEYS[at] as string, String(Buffer.from(value))]],
      ),
    )
  }

  #line(mayStall: () => boolean): CallInterceptor {
    return async (_call, carryOut) => {
      await this.#turns(this.#below(3))
      const fate = this.#isCalm ? -1 : this.#below(150)
      // Deliver a delayed call, or inject a fault: late arrival, lost response, duplicate, lost request or stall.
      if (fate >= 0 && fate < 15) this.#late.splice(this.#below(this.#late.length), 1)[0]?.()
      if (fate === 20 || fate === 21) this.#late.push(carryOut)
      if (fate === 22 || fate === 23) carryOut()
      if (fate >= 20 && fate <= 24 && fate !== 23) throw noAnswer()
      if (fate === 25 && mayStall()) await new Promise<void>(resolve => this.#late.push(resolve))
      const answer = carryOut()
      await this.#turns(this.#below(3))
      return answer
    }
  }

  async #turns(count: number): Promise<void> {
    for (let turn = 0; turn < count; turn++) await new Promise(resolve => process.nextTick(resolve))
  }

  #below(count: number): number {
    this.#chance = (Math.imul(this.#chance, 1_664_525) + 1_013_904_223) >>> 0
    return Math.floor((this.#chance / 2 ** 32) * count)
  }
}

test('batches are atomic, acknowledged batches are durable, and previous holders are fenced', async () => {
  await fc.assert(
    fc.asyncProperty(fc.noBias(fc.nat()), seed => new Story(seed).play()),
    { numRuns: 60, endOnFailure: true },
  )
})

test('the scenarios detect a driver that applies entries without fencing', async () => {
  const unfenced = (driver: RecordDriver): RecordDriver => ({
    ...driver,
    swap: async (name, before, next, parts = []) => {
      const isSet = await driver.swap(name, before, next)
      if (isSet && parts.length > 0) await driver.apply(name.id, parts)
      return isSet
    },
  })
  const stories = async (): Promise<void> => {
    for (let seed = 0; seed < 30; seed++) await new Story(seed, unfenced).play()
  }
  await expect(stories()).rejects.toThrow()
})

async function slotsWith(line?: CallInterceptor) {
  vi.useFakeTimers({ toFake: ['performance'] })
  const database = new MemoryDatabase(LIMITS)
  const slotsOn = async (line?: CallInterceptor) =>
    (await recordDatabase(async () => database.driver(line))()).slots
  const [holder, other] = [await slotsOn(), await slotsOn(line)]
  const taker = (token: string) => ({ token, holder: thisProcess(), dead: '0', asMesh: false })
  await holder.take(1, taker('holder'))
  return { holder, other, takes: async () => (await other.take(1, taker('other'))) !== undefined }
}

test('a lease expires once an observer has seen no renewal for a full lease period', async () => {
  const { holder, other, takes } = await slotsWith()
  vi.advanceTimersByTime(10 * LEASE_MS)
  expect(await takes()).toBe(false)
  vi.advanceTimersByTime(LEASE_MS - 1)
  expect(await takes()).toBe(false)
  await holder.renew(1, 'holder', false)
  vi.advanceTimersByTime(1)
  expect(await takes()).toBe(false)
  vi.advanceTimersByTime(LEASE_MS)
  expect(await other.held(1)).toMatchObject([{ isOver: true }])
  expect(await takes()).toBe(true)
  expect(await holder.renew(1, 'holder', false)).toBeUndefined()
})

test('holders get a full lease period to reconnect after a database outage', async () => {
  let isAway = false
  const { takes } = await slotsWith(async (_call, carryOut) =>
    isAway ? Promise.reject(noAnswer()) : carryOut(),
  )
  expect(await takes()).toBe(false)
  isAway = true
  vi.advanceTimersByTime(2 * LEASE_MS)
  await expect(takes()).rejects.toMatchObject({ code: 'STORE_UNREACHABLE' })
  isAway = false
  expect(await takes()).toBe(false)
  vi.advanceTimersByTime(LEASE_MS)
  expect(await takes()).toBe(true)
})

test('writing a journal blob takes one database call', async () => {
  const calls: string[] = []
  const driver = new MemoryDatabase(LIMITS).driver(async (call, carryOut) => {
    calls.push(call)
    return carryOut()
  })
  const store = new DatabaseStore(
    recordDatabase(async () => driver),
    { renewMs: NEVER_MS },
  )
  await store.open()
  calls.length = 0
  await store.write([{ type: 'put', key: Buffer.from('j1'), value: Buffer.from('blob') }], { sync: true })
  expect(calls).toEqual(['swap head'])
  await store.close()
})

test('concurrent reads that detect a lost write share one replay', async () => {
  let swaps = 0
  const database = new MemoryDatabase(LIMITS)
  const driver = database.driver(async (call, carryOut) => {
    if (call === 'swap lease') swaps++
    return carryOut()
  })
  const store = new DatabaseStore(
    recordDatabase(async () => driver),
    { renewMs: NEVER_MS },
  )
  await store.open()
  database.save()
  await store.write([{ type: 'put', key: ALL.gte, value: ALL.lt }], { sync: true })
  database.goBack()
  const pages = await Promise.all(Array.from({ length: 1000 }, () => store.cursor(ALL).next(1)))
  expect(pages.flat()).toHaveLength(1000)
  // The lease is taken, and its epoch is raised.
  expect(swaps).toBe(2)
  await store.close()
})

test.each([
  ['mongodb://ann:hidden@a:1,b.example:2,[::1]:3/app?x=hidden', 'mongodb://ann@a:1,b.example:2,[::1]:3/app'],
  ['mongodb://a,b', 'mongodb://a,b'],
  ['mongodb+srv://ann:hid,den@cluster.example/app', 'mongodb+srv://ann@cluster.example/app'],
  ['mongodb://ann:1,hid/den@a:1,b:2/app', 'the database'],
  ['mongodb://ann:12/hidden@a/app', 'the database'],
  ['mongodb://ann:hi@d/den@a/app', 'the database'],
  ['mongodb://ann:hi@d#den@a/app', 'the database'],
])('%s is shown without its password', (url, name) => {
  expect(databaseName(url)).toBe(name)
})
