import { expect, test } from 'vitest'
import { ReadinessGate } from '../../../src/api/calls/readiness.ts'
import { CarillonError } from '../../../src/errors.ts'
import type { CallResponses } from '../../../src/model/wire/calls.ts'

type Answer = CallResponses['ready']

const clock = { now: 0, monotonic: (): number => clock.now }
const NOT_YET: Answer = { ready: false, missing: 'two nodes', isShutOut: false }
const NOW: Answer = { ready: true, missing: null, isShutOut: false }

/** A fixture whose engine responds to readiness requests only when the test calls `answer`. */
class Bed {
  readonly waitMs: number[] = []
  readonly readyWait: ReadinessGate
  readonly sent: number[] = []
  #answer: ((answer: Answer | CarillonError) => void) | undefined

  constructor(heldMax = 100) {
    const ask = (waitMs: number): Promise<Answer> => {
      this.waitMs.push(waitMs)
      return new Promise((resolve, reject) => {
        this.#answer = answer => (answer instanceof CarillonError ? reject(answer) : resolve(answer))
      })
    }
    this.readyWait = new ReadinessGate(ask, { clock, isOpen: false, queuedMax: heldMax })
  }

  async answer(answer: Answer | CarillonError): Promise<void> {
    this.#answer?.(answer)
    for (let i = 0; i < 10; i++) await Promise.resolve()
  }

  call(n: number, signal?: AbortSignal, count = 1): Promise<number> {
    const act = async (): Promise<number> => {
      this.sent.push(n)
      return n
    }
    return this.readyWait.runWhenReady(act, count, signal)
  }
}

test('calls are queued in order until the mesh is ready, and sent immediately afterwards', async () => {
  const bed = new Bed()
  const calls = [1, 2, 3].map(n => bed.call(n))
  await bed.answer(NOT_YET)
  await bed.answer(NOT_YET)
  expect(bed.sent).toEqual([])
  await bed.answer(NOW)
  expect(bed.sent).toEqual([1, 2, 3])
  expect(await Promise.all(calls)).toEqual([1, 2, 3])
  expect(bed.waitMs).toEqual([0, 500, 500])
  void bed.call(4)
  expect(bed.sent).toEqual([1, 2, 3, 4])
  expect(bed.waitMs.length).toBe(3)
})

test('an aborted call is not sent, and its error explains why the mesh was not ready', async () => {
  const bed = new Bed()
  const giveUp = new AbortController()
  const given = bed.call(1, giveUp.signal)
  const stays = bed.call(2)
  await bed.answer(NOT_YET)
  giveUp.abort()
  await expect(given).rejects.toMatchObject({
    code: 'ABORTED',
    message: expect.stringMatching(/had no effect\. The mesh was not ready: two nodes$/),
  })
  await bed.answer(NOW)
  await stays
  expect(bed.sent).toEqual([2])
})

test('if all peers reject this node, calls and ready() fail with the reason, and later calls check again', async () => {
  const bed = new Bed()
  const calls = [bed.call(1), bed.readyWait.ready(undefined)]
  const refused = { code: 'NOT_OWNER', message: expect.stringContaining('the secrets differ') }
  const told = Promise.all(calls.map(call => expect(call).rejects.toMatchObject(refused)))
  await bed.answer({ ready: false, missing: 'the secrets differ', isShutOut: true })
  await told
  const later = bed.call(2)
  await bed.answer(NOW)
  expect(await later).toBe(2)
  expect(bed.sent).toEqual([2])
})

test('queued calls reject when the node closes or its engine dies', async () => {
  const closed = new Bed()
  const call = expect(closed.call(1)).rejects.toMatchObject({ code: 'CLOSED' })
  closed.readyWait.stop(new CarillonError('CLOSED', 'closed'))
  await call
  await closed.answer(NOW)
  expect(closed.sent).toEqual([])
  const died = new Bed()
  const lost = expect(died.call(1)).rejects.toMatchObject({ code: 'ENGINE_STOPPED' })
  await died.answer(new CarillonError('ENGINE_STOPPED', 'it died'))
  await lost
})

test('the call queue is bounded by task count, and aborted calls free their capacity', async () => {
  const bed = new Bed(10)
  const giveUp = new AbortController()
  const first = expect(bed.call(1, giveUp.signal, 8)).rejects.toMatchObject({ code: 'ABORTED' })
  await expect(bed.call(2, undefined, 3)).rejects.toMatchObject({ code: 'TOO_MANY' })
  giveUp.abort()
  await first
  const third = bed.call(3, undefined, 10)
  await bed.answer(NOW)
  expect(await third).toBe(3)
})

test('a client that loses its node before the mesh was ready waits for another', async () => {
  const bed = new Bed()
  const call = bed.call(1)
  await bed.answer(new CarillonError('NOT_CONNECTED', 'nobody listens there'))
  expect(bed.readyWait.notReadyReason).toBe('nobody listens there')
  await bed.answer(NOW)
  expect(await call).toBe(1)
})

test('calls are not queued if the mesh became ready before the first call', async () => {
  const bed = new Bed()
  bed.readyWait.start()
  await bed.answer(NOT_YET)
  await bed.answer(NOW)
  expect(bed.readyWait.isOpen).toBe(true)
  void bed.call(1)
  expect(bed.sent).toEqual([1])
  expect(bed.waitMs).toEqual([0, 500])
})

test('the call queue is bounded in bytes', async () => {
  const ready = Promise.withResolvers<Answer>()
  const gate = new ReadinessGate(() => ready.promise, {
    clock,
    isOpen: false,
    queuedMax: 100,
    queuedBytesMax: 10,
  })
  const call = (): Promise<string> => gate.runWhenReady(async () => 'sent', 1, undefined, 6)
  const queued = [call(), call()]
  await expect(call()).rejects.toMatchObject({ code: 'TOO_MANY' })
  ready.resolve(NOW)
  expect(await Promise.all(queued)).toEqual(['sent', 'sent'])
  expect(gate.overloadError).toBeUndefined()
})

test('only the time in isolation counts towards the deadline of a queued call', async () => {
  const bed = new Bed()
  const outcomes: unknown[] = []
  const call = (n: number) => void bed.call(n).catch(({ code }) => outcomes.push(code))
  const isolatedAfter = (ms: number): Promise<void> => {
    clock.now += ms
    return bed.answer({ ...NOT_YET, isIsolated: true })
  }
  call(1)
  await bed.answer(NOT_YET)
  await isolatedAfter(600_000)
  await isolatedAfter(29_000)
  expect(outcomes).toEqual([])
  call(2)
  await isolatedAfter(1000)
  await bed.answer(NOW)
  expect([outcomes, bed.sent]).toEqual([['NOT_OWNER'], [2]])
})
