import fc from 'fast-check'
import { expect, test, vi } from 'vitest'
import { Lease, LeasedWrites } from '../../../../src/adapters/stores/databases/lease.ts'
import {
  RecentWrites,
  type SequencedWrite,
  type Statement,
} from '../../../../src/adapters/stores/databases/recent-writes.ts'
import { CarillonError, isTransientStoreError } from '../../../../src/errors.ts'

interface Put extends Statement {
  readonly key: string
  readonly value: number
}

interface State {
  readonly epoch: number
  readonly mark: string
  readonly values: ReadonlyMap<string, number>
  readonly isSynced: boolean
}

/** A fake server that can lose responses and roll back to any earlier state. */
class ForgetfulServer {
  readonly states: State[] = [{ epoch: 1, mark: 'of another holder 7', values: new Map(), isSynced: true }]
  /** For each upcoming call whose response is lost, whether the call takes effect. */
  lost: Array<'done' | 'not done'> = []
  told: string[] = []
  /** The node's callback for a lease renewal. */
  renewed = async (): Promise<void> => undefined

  get now(): State {
    return this.states.at(-1) as State
  }

  goBack(count: number): void {
    this.states.splice(Math.max(1, this.states.length - count))
  }

  /** Discards unsynced writes. */
  crash(): void {
    this.states.splice(this.states.findLastIndex(({ isSynced }) => isSynced) + 1)
  }

  open(): LeasedWrites<Put, 'done'> {
    let { epoch } = this.now
    const carryOut = (steps: readonly SequencedWrite<Put>[], isSynced = false): 'done' | undefined => {
      let state = this.now
      for (const { statement, before, mark, sync } of steps) {
        if (state.epoch !== epoch || state.mark !== before) return undefined
        const values = new Map([...state.values, [statement.key, statement.value]])
        state = { epoch, mark, values, isSynced: sync || isSynced }
      }
      this.states.push(state)
      return 'done'
    }
    const lease = {
      renewed: this.renewed,
      raiseEpoch: () =>
        this.#answer(() => {
          epoch = Math.max(this.now.epoch, epoch) + 1
          this.states.push({ ...this.now, epoch })
        }),
    }
    this.renewed = () => lease.renewed()
    return new LeasedWrites<Put, 'done'>({
      name: 'a server',
      lease,
      recent: new RecentWrites('this holder', this.now.mark),
      mark: () => this.#answer(() => this.now.mark),
      write: step => this.#answer(() => carryOut([step])),
      writeAll: steps => this.#answer(() => carryOut(steps, true) !== undefined),
      tell: line => this.told.push(line),
    })
  }

  async #answer<T>(work: () => T): Promise<T> {
    const fate = this.lost.shift()
    const answer = fate === 'not done' ? undefined : work()
    if (fate !== undefined) throw new CarillonError('STORE_UNREACHABLE', 'no answer')
    return answer as T
  }
}

const putOf = (key: string, value: number, bytes = 1): Put => ({ key, value, bytes, sync: value % 3 === 0 })

test('acknowledged writes survive server rollbacks and lost responses', async () => {
  const anyStep = fc.record({
    key: fc.constantFrom('a', 'b', 'c'),
    back: fc.integer({ min: -4, max: 6 }),
    lost: fc.array(fc.constantFrom('done' as const, 'not done' as const), { maxLength: 4 }),
    reads: fc.boolean(),
  })
  await fc.assert(
    fc.asyncProperty(fc.array(anyStep, { maxLength: 30 }), async steps => {
      const server = new ForgetfulServer()
      const writes = server.open()
      const model = new Map<string, number>()
      /** Reopens the store and retries after a transient error, as a node does. */
      const patiently = async <T>(work: () => Promise<T>): Promise<T> => {
        for (;;) {
          try {
            return await work()
          } catch (error) {
            if (!isTransientStoreError(error)) throw error
            await patiently(() => writes.reopen())
          }
        }
      }
      const read = () => writes.read(async () => server.now)
      for (const [value, { key, back, lost, reads }] of steps.entries()) {
        if (back > 0) server.goBack(back)
        server.lost = [...lost]
        if (reads) expect((await patiently(read)).values).toEqual(model)
        await patiently(() => writes.enqueue(() => writes.change(putOf(key, value))))
        model.set(key, value)
      }
      expect((await patiently(read)).values).toEqual(model)
    }),
    { numRuns: 200 },
  )
})

test('a rollback beyond the retained writes fails with STORE_ROLLED_BACK and changes no data', async () => {
  const server = new ForgetfulServer()
  const writes = server.open()
  const write = (value: number) => writes.enqueue(() => writes.change(putOf('a', value, 5_000_000)))
  for (let value = 0; value < 9; value++) await write(3 * value)
  server.goBack(1)
  await write(27)
  expect(server.now.values.get('a')).toBe(27)
  expect(server.told).toHaveLength(1)
  server.goBack(9)
  const { values } = server.now
  await expect(write(30)).rejects.toMatchObject({ code: 'STORE_ROLLED_BACK' })
  await expect(writes.read(async () => server.now)).rejects.toMatchObject({ code: 'STORE_ROLLED_BACK' })
  await expect(writes.reopen()).rejects.toMatchObject({ code: 'STORE_ROLLED_BACK' })
  expect(server.now.values).toEqual(values)
})

test('a failed write is not applied later', async () => {
  const server = new ForgetfulServer()
  const writes = server.open()
  await writes.enqueue(() => writes.change(putOf('a', 1)))
  server.lost = ['not done', 'not done']
  await expect(writes.enqueue(() => writes.change(putOf('a', 2)))).rejects.toThrow('no answer')
  await writes.reopen()
  expect((await writes.read(async () => server.now)).values.get('a')).toBe(1)
})

test('unsynced writes are retained until synced, regardless of size', async () => {
  const server = new ForgetfulServer()
  const writes = server.open()
  for (let value = 1; value < 60; value++) {
    await writes.enqueue(() => writes.change({ key: `${value}`, value, bytes: 1_000_000, sync: false }))
    if (value % 7 === 0) server.crash()
    expect((await writes.read(async () => server.now)).values.size).toBe(value)
  }
})

test('an idle node replays lost writes, however long the failover took', async () => {
  const server = new ForgetfulServer()
  let now = 0
  const clock = vi.spyOn(performance, 'now').mockImplementation(() => now)
  const writes = server.open()
  await writes.enqueue(() => writes.change(putOf('a', 3)))
  await writes.enqueue(() => writes.change(putOf('b', 6)))
  now += 3_600_000
  server.goBack(2)
  await server.renewed()
  expect([...server.now.values.keys()]).toEqual(['a', 'b'])
  clock.mockRestore()
})

test('a renewal that races with a release does not reacquire the slot', async () => {
  const [asked, renewal] = [Promise.withResolvers<void>(), Promise.withResolvers<undefined>()]
  const slots = {
    renew: () => {
      asked.resolve()
      return renewal.promise
    },
    release: async () => renewal.resolve(undefined),
    all: async () => [],
    held: async () => [],
    take: vi.fn(async () => '2'),
  }
  const lease = new Lease(slots as never, 1, 'token', '1', 1)
  await asked.promise
  await lease.release()
  await new Promise(resolve => setImmediate(resolve))
  expect(slots.take).not.toHaveBeenCalled()
})

test('a renewal whose response is late is followed by the next one immediately', async () => {
  vi.useFakeTimers()
  const startedAt: number[] = []
  const from = performance.now()
  const renew = (): Promise<object> => {
    startedAt.push(Math.floor((performance.now() - from) / 100) * 100)
    return new Promise(resolve => setTimeout(resolve, startedAt.length === 1 ? 2000 : 0, { mark: '' }))
  }
  const lease = new Lease({ renew, release: async () => undefined } as never, 1, 'token', '1', 500)
  await vi.advanceTimersByTimeAsync(3100)
  await lease.release()
  vi.useRealTimers()
  expect(startedAt).toEqual([500, 2500, 3000])
})
