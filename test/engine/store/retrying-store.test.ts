import { beforeEach, describe, expect, test } from 'vitest'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { MemoryStore } from '../../../src/adapters/stores/memory-store.ts'
import { RetryingStore } from '../../../src/engine/store/retrying-store.ts'
import { CarillonError, type ErrorCode } from '../../../src/errors.ts'
import type { CursorOptions, StoreCursor } from '../../../src/ports/store.ts'

/** Records calls and fails them with the codes queued in `failures`. */
class FailingStore extends MemoryStore {
  readonly calls: string[] = []
  failures: ErrorCode[] = []

  override async write(...[ops, options]: Parameters<MemoryStore['write']>): Promise<void> {
    this.#call('write')
    return super.write(ops, options)
  }

  override async clear(range: Parameters<MemoryStore['clear']>[0]): Promise<void> {
    this.#call('clear')
    return super.clear(range)
  }

  override async reopen(): Promise<void> {
    this.#call('reopen')
  }

  override async getMany(keys: readonly Uint8Array[]): Promise<Array<Uint8Array | undefined>> {
    this.#call('read')
    return super.getMany(keys)
  }

  override cursor(options: CursorOptions): StoreCursor {
    const inner = super.cursor(options)
    let isBroken = false
    return {
      next: async max => {
        // LevelDB's iterators stay broken.
        isBroken ||= this.failures.length > 0
        if (isBroken) this.#call('page')
        if (isBroken) throw new CarillonError('STORE_FULL', 'broken before')
        return inner.next(max)
      },
      close: () => inner.close(),
    }
  }

  #call(name: string): void {
    this.calls.push(name)
    const code = this.failures.shift()
    if (code !== undefined) throw new CarillonError(code, `${name} failed`)
  }
}

describe('RetryingStore', () => {
  const key = Uint8Array.of(1)
  let clock: VirtualClock
  let store: FailingStore
  let patient: RetryingStore
  let fullness: boolean[]

  beforeEach(async () => {
    clock = new VirtualClock()
    store = new FailingStore()
    await store.open()
    fullness = []
    patient = new RetryingStore(store, clock, 1000, why => fullness.push(why !== undefined))
  })

  async function outcome(promise: Promise<void>): Promise<string> {
    let said = 'waits'
    promise.then(
      () => {
        said = 'done'
      },
      (error: CarillonError) => {
        said = error.code
      },
    )
    await clock.advanceBy(10_000)
    return said
  }

  test('reopens the store until there is space, then retries the write', async () => {
    store.failures = ['STORE_FULL', 'STORE_FULL', 'STORE_FULL']
    expect(await outcome(patient.write([{ type: 'put', key, value: key }], true))).toBe('done')
    expect(store.calls).toEqual(['write', 'reopen', 'reopen', 'reopen', 'write'])
    expect(await store.get(key)).toEqual(key)
    expect(fullness).toEqual([true, false])
  })

  test('shares one recovery between concurrent writes and clears', async () => {
    store.failures = ['STORE_FULL', 'STORE_FULL']
    const writes = [patient.write([], true), patient.clear({ gte: key, lt: Uint8Array.of(2) })]
    expect(await outcome(Promise.all(writes).then(() => undefined))).toBe('done')
    expect(store.calls.filter(call => call === 'reopen').length).toBe(1)
    expect(fullness).toEqual([true, false])
  })

  test('passes other errors through without retrying', async () => {
    for (const code of ['STORE_FAILED', 'STORE_CORRUPT', 'CLOSED'] as const) {
      store.calls.length = 0
      store.failures = [code]
      expect(await outcome(patient.write([], true))).toBe(code)
      expect(store.calls).toEqual(['write'])
    }
    store.failures = ['STORE_FULL', 'STORE_FAILED']
    expect(await outcome(patient.write([], true))).toBe('STORE_FAILED')
    expect([patient.writesBlockedBy?.code, fullness]).toEqual([undefined, [true, false]])
  })

  test('retries reads and resumes cursors without reopening the store', async () => {
    await store.write(
      [1, 2, 3].map(n => ({ type: 'put', key: Uint8Array.of(n), value: key })),
      { sync: true },
    )
    store.calls.length = 0
    store.failures = ['STORE_FULL', 'STORE_FULL']
    const read = patient.getMany([key])
    await clock.advanceBy(2000)
    expect(await read).toEqual([key])

    const cursor = patient.cursor({ gte: key, lt: Uint8Array.of(9), values: false })
    expect((await cursor.next(1)).map(([each]) => each[0])).toEqual([1])
    store.failures = ['STORE_FULL']
    const rest = cursor.next(5)
    await clock.advanceBy(1000)
    expect((await rest).map(([each]) => each[0])).toEqual([2, 3])
    expect(store.calls).toEqual(['read', 'read', 'read', 'page'])

    store.failures = ['STORE_FULL']
    const last = patient.getMany([key]).catch(({ code }: CarillonError) => code)
    await clock.advanceBy(10)
    patient.stop()
    expect([await last, clock.pending]).toEqual([[key], 0])
  })

  test('reports when the cause of the wait changes', async () => {
    const reasons: Array<string | undefined> = []
    patient = new RetryingStore(store, clock, 1000, why => reasons.push(why?.code))
    store.failures = ['STORE_FULL', 'STORE_FULL', 'STORE_UNREACHABLE', 'STORE_UNREACHABLE', 'STORE_FULL']
    expect(await outcome(patient.write([], true))).toBe('done')
    expect(reasons).toEqual(['STORE_FULL', 'STORE_UNREACHABLE', 'STORE_FULL', undefined])
  })

  test('reports one outage while reopening succeeds but writes keep failing', async () => {
    const write = store.write.bind(store)
    let isRefused = true
    store.write = async (ops, options) => {
      if (isRefused) throw new CarillonError('STORE_UNREACHABLE', 'read only')
      return write(ops, options)
    }
    const written = patient.write([{ type: 'put', key, value: key }], true)
    await clock.advanceBy(5000)
    // Reads still work.
    expect(await patient.getMany([key])).toEqual([undefined])
    expect([store.calls.filter(call => call === 'reopen').length, fullness]).toEqual([5, [true]])
    isRefused = false
    expect(await outcome(written)).toBe('done')
    expect(fullness).toEqual([true, false])
  })

  test('gives up when it is stopped', async () => {
    store.failures = ['STORE_FULL']
    const written = outcome(patient.write([], true))
    patient.stop()
    expect(await written).toBe('STORE_FULL')
    expect(store.calls).toEqual(['write'])
  })

  test('stop rejects waiting writes and leaves no timer', async () => {
    store.failures = ['STORE_FULL', 'STORE_FULL']
    const written = patient.write([], true).catch(({ code }: CarillonError) => code)
    await clock.advanceBy(10)
    expect([patient.writesBlockedBy?.code, clock.pending]).toEqual(['STORE_FULL', 1])
    patient.stop()
    expect(await written).toBe('STORE_FULL')
    expect([patient.writesBlockedBy?.code, clock.pending]).toEqual([undefined, 0])
    expect(store.calls).toEqual(['write'])
    // Later failures are not retried either.
    expect(await patient.write([], true).catch(({ code }: CarillonError) => code)).toBe('STORE_FULL')
    expect([patient.writesBlockedBy?.code, clock.pending]).toEqual([undefined, 0])
  })
})
