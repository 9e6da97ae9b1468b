import { beforeEach, expect, test } from 'vitest'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { ApiReadTimeouts } from '../../../src/engine/store/retrying-store.ts'
import { CarillonError } from '../../../src/errors.ts'

const AWAY = new CarillonError('STORE_UNREACHABLE', 'Storage error at redis://host: no answer')
const FULL = new CarillonError('STORE_FULL', 'no space left')

let clock: VirtualClock
let reads: ApiReadTimeouts
let told: Array<[at: number, what: string]>

beforeEach(() => {
  clock = new VirtualClock()
  reads = new ApiReadTimeouts(clock, 5000)
  told = []
})

function read(): PromiseWithResolvers<string> {
  const from = clock.monotonic()
  const reading = Promise.withResolvers<string>()
  const note = (what: string): void => void told.push([clock.monotonic() - from, what])
  reads.withTimeout(() => reading.promise).then(note, (error: CarillonError) => note(error.code))
  return reading
}

test('a read has the same deadline whether the outage began before or after it', async () => {
  read()
  await clock.advanceBy(3000)
  reads.setStoreFailure(AWAY)
  await clock.advanceBy(1000)
  read()
  await clock.advanceBy(900)
  expect(told).toEqual([])
  await clock.advanceBy(5000)
  expect(told).toEqual([
    [5000, 'STORE_UNREACHABLE'],
    [5000, 'STORE_UNREACHABLE'],
  ])
  expect(clock.pending).toBe(0)
})

test('the timeout error names the database and says that retrying is safe', async () => {
  reads.setStoreFailure(AWAY)
  const refused = expect(reads.withTimeout(() => new Promise(() => undefined))).rejects.toMatchObject({
    message: expect.stringMatching(
      /^Storage error at redis:\/\/host: no answer\. .*has not changed anything\. Retrying is safe/,
    ),
    cause: AWAY,
  })
  await clock.advanceBy(5000)
  await refused
})

test('a read that finishes in time settles and leaves no timer', async () => {
  reads.setStoreFailure(AWAY)
  const [first, second] = [read(), read()]
  await clock.advanceBy(4000)
  reads.setStoreFailure(undefined)
  first.resolve('found')
  second.reject(new CarillonError('STORE_CORRUPT', 'broken'))
  await clock.advanceBy(10)
  expect(told.map(([, what]) => what)).toEqual(['found', 'STORE_CORRUPT'])
  expect(clock.pending).toBe(0)
})

test('a read times out while the database is flapping', async () => {
  read()
  for (let i = 0; i < 10; i++) {
    reads.setStoreFailure(AWAY)
    await clock.advanceBy(990)
    reads.setStoreFailure(undefined)
    await clock.advanceBy(10)
  }
  expect(told.map(([, what]) => what)).toEqual(['STORE_UNREACHABLE'])
})

test('a slow read has no deadline once the database is back', async () => {
  const reading = read()
  reads.setStoreFailure(AWAY)
  await clock.advanceBy(1000)
  reads.setStoreFailure(undefined)
  await clock.advanceBy(20_000)
  reading.resolve('found')
  await clock.advanceBy(10)
  expect(told).toEqual([[21_000, 'found']])
})

test('a timed-out read is never started, and later reads start after recovery', async () => {
  let begun = 0
  const count = async (): Promise<number> => ++begun
  reads.setStoreFailure(AWAY)
  const refused = expect(reads.withTimeout(count)).rejects.toMatchObject({ code: 'STORE_UNREACHABLE' })
  await clock.advanceBy(5000)
  await refused
  const answered = reads.withTimeout(count)
  reads.setStoreFailure(undefined)
  expect([await answered, begun]).toEqual([1, 1])
})

test('a full disk does not make reads time out', async () => {
  reads.setStoreFailure(FULL)
  read()
  await clock.advanceBy(60_000)
  expect(told).toEqual([])
})
