import { describe, expect, test } from 'vitest'
import { ByteReader, ByteWriter, CorruptBytes } from '../../../src/lib/bytes.ts'
import { MESSAGE } from '../../../src/model/wire/frame.ts'
import { DispatcherFixture, type FakeWorker, type HostCall, type TestRun } from './fixture.ts'

const ends = (calls: readonly HostCall[]) => calls.map(([what, run]) => `${what} ${run}`)

describe('Dispatcher: assigning runs to workers', () => {
  test('sends nothing before flush, and the runs of one turn in one message', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 10 })
    bed.offer(3, 'a')
    expect(worker.take()).toEqual([])
    bed.dispatcher.flush()
    expect(worker.take()).toEqual(['a1', 'a2', 'a3'])
    expect(worker.runsMessages).toBe(1)
  })

  test('sends runs by priority, and FIFO within a priority', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 1 })
    for (const priority of [0, 5, -5, 5, 0]) bed.offer(1, 'a', { priority })
    const order: string[] = []
    for (let i = 0; i < 5; i++) {
      order.push(...bed.turn(worker))
      worker.answer()
    }
    expect(order).toEqual(['a2', 'a4', 'a1', 'a5', 'a3'])
  })

  test('respects the worker window and each handler window', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 3, b: 10 }, 5)
    bed.offer(10, 'a')
    bed.offer(10, 'b')
    const first = bed.turn(worker)
    expect(first).toHaveLength(5)
    expect(first.filter(id => id.startsWith('a')).length).toBeLessThanOrEqual(3)
    expect(bed.turn(worker)).toEqual([])
    worker.answer(2)
    expect(bed.turn(worker)).toHaveLength(2)
  })

  test('pending claims count against the worker window as well as the handler window', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 10, b: 10 }, 4)
    bed.offer(4, 'a', { strict: true })
    bed.dispatcher.flush()
    bed.offer(10, 'b')
    expect(bed.turn(worker)).toEqual([])
    bed.answerClaims(true)
    expect(bed.turn(worker)).toEqual(['a1', 'a2', 'a3', 'a4'])
  })

  test('exceeds the in-flight byte limit by at most one payload', () => {
    const bed = new DispatcherFixture({ inFlightBytesMax: 1000 })
    const worker = bed.worker({ a: 100 })
    bed.offer(10, 'a', { payloadBytes: 400 })
    expect(bed.turn(worker)).toHaveLength(3)
    worker.answer()
    expect(bed.turn(worker)).toHaveLength(3)
  })

  test('releases the original byte count when a task is replaced in flight', () => {
    const bed = new DispatcherFixture({ inFlightBytesMax: 1000 })
    const worker = bed.worker({ a: 100 })
    for (let round = 0; round < 10; round++) {
      const [run] = bed.offer(1, 'a', { payloadBytes: 900 }) as [TestRun]
      expect(bed.turn(worker)).toEqual([run.id])
      run.payloadBytes = 10
      worker.answer()
    }
    expect(worker.connection.inFlightBytes).toBe(0)
  })

  test('splits messages at about one megabyte', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 100 })
    bed.offer(20, 'a', { payloadBytes: 100_000 })
    expect(bed.turn(worker)).toHaveLength(20)
    expect(worker.runsMessages).toBe(2)
  })

  test('serves handlers round-robin when the worker window is the bottleneck', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 1000, b: 1000, c: 1000 }, 9)
    bed.offer(300, 'a')
    bed.offer(300, 'b')
    bed.offer(300, 'c')
    const count = { a: 0, b: 0, c: 0 }
    for (let i = 0; i < 40; i++) {
      const got = bed.turn(worker)
      for (const id of got) count[id[0] as 'a' | 'b' | 'c']++
      // Simulate slow handlers: only one or two runs finish per turn.
      worker.answer(1 + (i % 2))
    }
    expect(Math.max(...Object.values(count)) - Math.min(...Object.values(count))).toBeLessThanOrEqual(3)
  })

  test('one flush uses all available credit, even if another handler has none', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 500, b: 0 })
    bed.offer(300, 'a')
    bed.offer(1, 'b')
    expect(bed.turn(worker)).toHaveLength(300)
  })

  test('serves workers round-robin and skips those without credit', () => {
    const bed = new DispatcherFixture()
    const workers = [
      bed.worker({ a: 100 }),
      bed.worker({ a: 2 }),
      bed.worker({ a: 100 }),
      bed.worker({ b: 100 }),
    ]
    bed.offer(22, 'a')
    bed.dispatcher.flush()
    expect(workers.map(worker => worker.take().length)).toEqual([10, 2, 10, 0])
  })

  test('pause stops dispatching but lets sent runs finish', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 1 })
    bed.offer(2, 'a')
    bed.turn(worker)
    bed.dispatcher.pause()
    worker.answer()
    expect(bed.turn(worker)).toEqual([])
    expect(ends(bed.calls)).toEqual(['completed a1'])
    expect(bed.dispatcher.counts()).toEqual({ queued: 1, running: 0, withoutWorker: [] })
  })

  test('a handler may queue as many runs as it leaves room for, excluding sent runs', () => {
    const bed = new DispatcherFixture({ queueMax: 20 })
    const worker = bed.worker({ a: 4 })
    expect(bed.dispatcher.roomFor('a')).toBe(20)
    bed.offer(10, 'a')
    expect(bed.dispatcher.roomFor('a')).toBe(0)
    expect(bed.dispatcher.roomFor('b')).toBe(10)
    bed.turn(worker)
    expect(bed.dispatcher.roomFor('a')).toBe(8)
    expect(bed.dispatcher.counts()).toEqual({ queued: 6, running: 4, withoutWorker: [] })
    expect(bed.dispatcher.workers.runningRuns().map(run => run.id)).toEqual(['a1', 'a2', 'a3', 'a4'])
  })

  test('a later hello adds handlers and changes windows', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 1 })
    bed.offer(4, 'a')
    bed.offer(1, 'b')
    expect(bed.turn(worker)).toEqual(['a1'])
    worker.hello({ a: 3, b: 5 })
    expect(bed.turn(worker)).toEqual(['a2', 'a3', 'b5'])
    worker.hello({ a: 0, b: 5 })
    worker.answer()
    expect(bed.turn(worker)).toEqual([])
  })
})

describe('Dispatcher: withdrawn and aborted runs', () => {
  test('a withdrawn run is not sent, and is queued last when offered again', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 10 })
    const [first, second] = bed.offer(3, 'a') as [TestRun, TestRun]
    expect(bed.dispatcher.withdraw(first)).toBe(true)
    expect(bed.dispatcher.withdraw(first)).toBe(false)
    expect(bed.dispatcher.withdraw(second)).toBe(true)
    bed.dispatcher.offer(first)
    expect(bed.turn(worker)).toEqual(['a3', 'a1'])
    expect(bed.dispatcher.withdraw(first)).toBe(false)
  })

  test('a run is withdrawn from its original queue after its handler has changed', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 10, b: 10 })
    const [run] = bed.offer(2, 'a') as [TestRun]
    run.name = 'b'
    expect(bed.dispatcher.withdraw(run)).toBe(true)
    expect(bed.dispatcher.counts().queued).toBe(1)
    bed.dispatcher.offer(run)
    expect(bed.turn(worker)).toEqual(['a2', 'a1'])
    expect(worker.handlerOf('a1')).toBe('b')
  })

  test('runs withdrawn from a queue without a worker are discarded', () => {
    const bed = new DispatcherFixture()
    bed.offer(10, 'a')
    for (let i = 0; i < 1000; i++) {
      const [run] = bed.offer(1, 'a') as [TestRun]
      bed.dispatcher.flush()
      expect(bed.dispatcher.withdraw(run)).toBe(true)
    }
    const worker = bed.worker({ a: 100 })
    expect(bed.turn(worker)).toEqual(Array.from({ length: 10 }, (_, i) => `a${i + 1}`))
    expect(bed.dispatcher.counts()).toEqual({ queued: 0, running: 10, withoutWorker: [] })
  })

  test('an abort is sent to the worker, whose late outcome releases the credit', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 1 })
    const [run] = bed.offer(2, 'a') as [TestRun]
    bed.turn(worker)
    bed.dispatcher.abort(run, 'cancelled')
    expect(run.place).toBe('idle')
    expect(bed.turn(worker)).toEqual([])
    expect(worker.aborts).toEqual(['a1 cancelled'])
    worker.answer()
    expect(ends(bed.calls)).toEqual(['late completed a1'])
    expect(bed.turn(worker)).toEqual(['a2'])
  })

  test('an aborted run can be offered again while its worker still holds the old attempt', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 2 })
    const [run] = bed.offer(1, 'a') as [TestRun]
    bed.turn(worker)
    const before = run.handle
    bed.dispatcher.abort(run, 'replaced')
    bed.dispatcher.offer(run)
    expect(bed.turn(worker)).toEqual(['a1'])
    worker.outcome(before)
    worker.outcome(run.handle)
    expect(ends(bed.calls)).toEqual(['late completed a1', 'completed a1'])
  })

  test('a run aborted before the end of the turn never reaches the worker', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 2 })
    const [first, second] = bed.offer(3, 'a') as [TestRun, TestRun]
    bed.dispatcher.flush()
    bed.dispatcher.abort(first, 'cancelled')
    expect(worker.take()).toEqual(['a2'])
    expect(worker.aborts).toEqual([])
    expect(bed.turn(worker)).toEqual(['a3'])
    expect(second.place).toBe('sent')
    expect(bed.calls).toEqual([])
  })

  test('progress from an aborted attempt is ignored', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 1 })
    const [run] = bed.offer(1, 'a') as [TestRun]
    bed.turn(worker)
    worker.line(MESSAGE.progress, run.handle, '1')
    worker.line(MESSAGE.log, run.handle, '{}')
    const { handle } = run
    bed.dispatcher.abort(run, 'cancelled')
    worker.line(MESSAGE.progress, handle, '2')
    expect(bed.calls).toEqual([
      ['progress 1', 'a1'],
      ['log {}', 'a1'],
    ])
  })
})

describe('Dispatcher: claims', () => {
  test('a strict run is sent only when its claim is synced', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 10 })
    const [run] = bed.offer(1, 'a', { strict: true }) as [TestRun]
    expect(bed.turn(worker)).toEqual([])
    expect(run.place).toBe('claiming')
    expect(bed.dispatcher.counts().running).toBe(1)
    bed.answerClaims(true)
    expect(run.place).toBe('sent')
    expect(bed.turn(worker)).toEqual(['a1'])
  })

  test('a claim may complete synchronously', () => {
    const bed = new DispatcherFixture()
    bed.claimsAtOnce = true
    const worker = bed.worker({ a: 10 })
    bed.offer(3, 'a', { strict: true })
    expect(bed.turn(worker)).toEqual(['a1', 'a2', 'a3'])
  })

  test('a rejected claim releases the credit, drops the run and notifies the host', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 1 })
    const [run] = bed.offer(2, 'a', { strict: true }) as [TestRun]
    bed.turn(worker)
    bed.answerClaims(false)
    expect(run.place).toBe('idle')
    expect(bed.refused).toEqual(['a1'])
    bed.turn(worker)
    bed.answerClaims(true)
    expect(bed.turn(worker)).toEqual(['a2'])
  })

  test('a run withdrawn during its claim is not sent, and holds its credit until the claim ends', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 1 })
    const [run] = bed.offer(1, 'a', { strict: true }) as [TestRun]
    bed.offer(1, 'a')
    bed.turn(worker)
    expect(bed.dispatcher.withdraw(run)).toBe(true)
    expect(bed.turn(worker)).toEqual([])
    bed.answerClaims(true)
    expect(bed.turn(worker)).toEqual(['a2'])
    expect(run.place).toBe('idle')
    expect(bed.refused).toEqual([])
  })

  test.each([true, false])('a stale claim result (%s) does not apply to a later offer', go => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 10 })
    const [run] = bed.offer(1, 'a', { strict: true }) as [TestRun]
    bed.turn(worker)
    bed.dispatcher.withdraw(run)
    bed.dispatcher.offer(run)
    bed.turn(worker)
    expect(bed.claims).toHaveLength(2)
    bed.claims.shift()?.(go)
    expect(run.place).toBe('claiming')
    expect(bed.turn(worker)).toEqual([])
    bed.answerClaims(true)
    expect(bed.turn(worker)).toEqual(['a1'])
    expect(worker.connection.freeCapacity).toBe(999)
  })

  test('a run whose worker disconnects during the claim is requeued first', () => {
    const bed = new DispatcherFixture({}, { outcome: run => bed.dispatcher.offer(run) })
    const gone = bed.worker({ a: 1 })
    bed.offer(2, 'a', { strict: true })
    bed.turn(gone)
    gone.close()
    bed.claimsAtOnce = true
    bed.answerClaims(true)
    expect(bed.turn(bed.worker({ a: 10 }))).toEqual(['a1', 'a2'])
  })

  test('completing a claim twice throws', () => {
    const bed = new DispatcherFixture()
    bed.worker({ a: 10 })
    bed.offer(1, 'a', { strict: true })
    bed.dispatcher.flush()
    const [done] = bed.claims
    done?.(true)
    expect(() => done?.(true)).toThrow('decided twice')
  })
})

describe('Dispatcher: concurrency limit gate', () => {
  test('runs over the limit use no worker credit, and are sent first once admitted', () => {
    const bed = new DispatcherFixture({ limit: 1 })
    const worker = bed.worker({ a: 2 })
    bed.offer(3, 'a', { isLimited: true, strict: true })
    bed.offer(2, 'a')
    bed.claimsAtOnce = true
    expect(bed.turn(worker)).toEqual(['a1', 'a4'])
    expect(bed.dispatcher.counts()).toMatchObject({ queued: 3, running: 2 })
    worker.answer(1)
    expect(bed.turn(worker)).toEqual(['a2'])
    worker.answer()
    expect(bed.turn(worker)).toEqual(['a3', 'a5'])
  })

  test('runs waiting for the limit use no queue capacity and can be withdrawn', () => {
    const bed = new DispatcherFixture({ limit: 1, queueMax: 10 })
    const worker = bed.worker({ a: 9, b: 9 })
    const runs = bed.offer(4, 'a', { isLimited: true }) as [TestRun, TestRun]
    expect(bed.turn(worker)).toEqual(['a1'])
    expect([bed.dispatcher.roomFor('a'), bed.dispatcher.roomFor('b')]).toEqual([10, 10])
    expect(bed.dispatcher.withdraw(runs[1])).toBe(true)
    worker.close()
    bed.dispatcher.flush()
    expect(ends(bed.calls)).toEqual(['lost a1', 'no worker 1 a'])
    expect(bed.turn(bed.worker({ a: 9 }))).toEqual(['a3'])
  })
})

describe('Dispatcher: timeouts', () => {
  test('the timeout counts from the start of the attempt', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 10 })
    const [run] = bed.offer(1, 'a', { timeoutMs: 100 }) as [TestRun]
    bed.turn(worker)
    bed.clock.advance(5000) // The run has not started, so it cannot time out.
    expect(bed.calls).toEqual([])
    const { handle } = run
    worker.started(handle)
    bed.clock.advance(99)
    expect(ends(bed.calls)).toEqual(['started a1'])
    bed.clock.advance(1)
    expect(ends(bed.calls)).toEqual(['started a1', 'timed out a1'])
    expect(run.place).toBe('idle')
    bed.turn(worker)
    expect(worker.aborts).toEqual(['a1 timeout'])
    worker.outcome(handle)
    expect(ends(bed.calls).at(-1)).toBe('late completed a1')
  })

  test('a late `unstarted` outcome is reported and releases the credit', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 10 })
    const [run] = bed.offer(1, 'a') as [TestRun]
    bed.turn(worker)
    const { handle } = run
    bed.dispatcher.abort(run, 'cancelled')
    bed.turn(worker)
    worker.outcome(handle, 'unstarted')
    expect(ends(bed.calls)).toEqual(['late unstarted a1'])
    expect(worker.connection.freeCapacity).toBe(1000)
  })

  test('a finished attempt does not time out, and a duplicate `started` is ignored', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 10 })
    const [run] = bed.offer(1, 'a', { timeoutMs: 100 }) as [TestRun]
    bed.turn(worker)
    worker.started(run.handle)
    bed.clock.advance(50)
    worker.started(run.handle)
    worker.outcome(run.handle)
    bed.clock.advance(1000)
    expect(ends(bed.calls)).toEqual(['started a1', 'completed a1'])
  })

  test('deadlines fire in order from a single timer', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 1000 })
    const runs = [300, 100, 200, 100].flatMap(timeoutMs => bed.offer(1, 'a', { timeoutMs }))
    bed.turn(worker)
    for (const run of runs) worker.started(run.handle)
    bed.calls.length = 0
    expect(bed.clock.pending).toBe(1)
    bed.clock.advance(100)
    expect(ends(bed.calls.splice(0))).toEqual(['timed out a2', 'timed out a4'])
    bed.clock.advance(100)
    expect(ends(bed.calls.splice(0))).toEqual(['timed out a3'])
    bed.clock.advance(100)
    expect(ends(bed.calls.splice(0))).toEqual(['timed out a1'])
    expect(bed.clock.pending).toBe(0)
  })

  test('the timeout callback may abort another expired attempt', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 10 })
    const runs = bed.offer(2, 'a', { timeoutMs: 100 }) as [TestRun, TestRun]
    bed.turn(worker)
    for (const run of runs) worker.started(run.handle)
    bed.onTimedOut = () => bed.dispatcher.abort(runs[1], 'overlap')
    bed.clock.advance(100)
    expect(ends(bed.calls)).toEqual(['started a1', 'started a2', 'timed out a1'])
    bed.turn(worker)
    expect(worker.aborts).toEqual(['a1 timeout', 'a2 overlap'])
  })

  test('stop cancels the timer permanently', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 10 })
    const runs = bed.offer(2, 'a', { timeoutMs: 100 }) as [TestRun, TestRun]
    bed.turn(worker)
    worker.started(runs[0].handle)
    bed.dispatcher.stop()
    bed.dispatcher.stop()
    worker.started(runs[1].handle)
    expect(bed.clock.pending).toBe(0)
  })
})

describe('Dispatcher: workers connecting and disconnecting', () => {
  test('each attempt of a disconnected worker is reported as lost once', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 10 })
    const runs = bed.offer(3, 'a', { timeoutMs: 50 }) as [TestRun, TestRun, TestRun]
    bed.turn(worker)
    worker.started(runs[1].handle)
    bed.dispatcher.abort(runs[2], 'cancelled')
    worker.close()
    worker.close()
    expect(ends(bed.calls)).toEqual(['started a2', 'lost a1', 'lost a2', 'late gone a3'])
    expect(bed.dispatcher.counts()).toEqual({ queued: 0, running: 0, withoutWorker: [] })
    bed.clock.advance(1000)
    expect(bed.calls).toHaveLength(4)
  })

  test('unsent runs of a disconnected worker are returned as unstarted', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 10 })
    bed.claimsAtOnce = true
    bed.offer(1, 'a')
    bed.offer(1, 'a', { strict: true })
    bed.dispatcher.flush()
    worker.close()
    expect(ends(bed.calls)).toEqual(['unstarted a1', 'unstarted a2'])
  })

  test('the lost callback may abort another attempt of the same worker', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 10 })
    const runs = bed.offer(3, 'a') as [TestRun, TestRun, TestRun]
    bed.turn(worker)
    bed.onLost = run => {
      if (run === runs[0]) bed.dispatcher.abort(runs[1], 'overlap')
    }
    worker.close()
    expect(ends(bed.calls)).toEqual(['lost a1', 'late gone a2', 'lost a3'])
    expect(bed.dispatcher.counts().running).toBe(0)
  })

  test('a lost run can be offered again immediately and goes to the next worker', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 10 })
    bed.offer(2, 'a')
    bed.turn(worker)
    bed.onLost = run => bed.dispatcher.offer(run)
    worker.close()
    expect(bed.turn(bed.worker({ a: 10 }))).toEqual(['a1', 'a2'])
  })

  test('reports once when a handler has no worker, and once when a worker returns', () => {
    const bed = new DispatcherFixture()
    const spell = () => bed.calls.splice(0).filter(([what]) => what.startsWith('no worker'))
    bed.offer(2, 'a')
    expect(spell()).toEqual([])
    bed.dispatcher.flush()
    bed.offer(1, 'a')
    bed.dispatcher.flush()
    expect(spell()).toEqual([['no worker 2', 'a']])
    expect(bed.dispatcher.counts().withoutWorker).toEqual([{ name: 'a', waiting: 3 }])
    const other = bed.worker({ b: 10 })
    expect(spell()).toEqual([])
    other.hello({ b: 10, a: 1 })
    expect(spell()).toEqual([['no worker 0', 'a']])
    expect(bed.turn(other)).toEqual(['a1'])
    other.close()
    bed.dispatcher.flush()
    expect(spell()).toEqual([['no worker 2', 'a']])
    expect(bed.dispatcher.counts().withoutWorker).toEqual([{ name: 'a', waiting: 2 }])
  })

  test('reports a returning worker once and resumes dispatching', () => {
    const bed = new DispatcherFixture()
    bed.offer(1, 'a')
    bed.dispatcher.flush()
    const worker = bed.worker({ a: 10 })
    expect(bed.turn(worker)).toEqual(['a1'])
    worker.hello({ a: 10 })
    bed.offer(1, 'a')
    expect(bed.turn(worker)).toEqual(['a2'])
    expect(bed.calls).toEqual([
      ['no worker 1', 'a'],
      ['no worker 0', 'a'],
    ])
  })

  test('a worker without credit is not reported as missing', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 0 })
    bed.offer(1, 'a')
    expect(bed.turn(worker)).toEqual([])
    expect(bed.calls).toEqual([])
  })

  test('a missing worker is reported again after the queue has emptied and refilled', () => {
    const bed = new DispatcherFixture()
    const [run] = bed.offer(1, 'a') as [TestRun]
    bed.dispatcher.flush()
    bed.dispatcher.withdraw(run)
    bed.dispatcher.flush()
    expect(bed.dispatcher.counts().withoutWorker).toEqual([])
    bed.dispatcher.offer(run)
    bed.dispatcher.flush()
    expect(bed.calls).toEqual([
      ['no worker 1', 'a'],
      ['no worker 1', 'a'],
    ])
  })

  test('runs held outside the queue count as waiting until released', () => {
    const bed = new DispatcherFixture()
    const { dispatcher } = bed
    const without = () => dispatcher.counts().withoutWorker
    dispatcher.queues.hold('a')
    dispatcher.queues.hold('a')
    dispatcher.flush()
    bed.offer(1, 'a')
    dispatcher.flush()
    expect([without(), dispatcher.hasWorker('a')]).toEqual([[{ name: 'a', waiting: 3 }], false])
    const worker = bed.worker({ a: 10 })
    expect([without(), dispatcher.hasWorker('a')]).toEqual([[], true])
    expect(bed.turn(worker)).toEqual(['a1'])
    worker.close()
    dispatcher.flush()
    dispatcher.queues.release('a')
    expect(without()).toEqual([{ name: 'a', waiting: 1 }])
    dispatcher.queues.release('a')
    expect(without()).toEqual([])
    expect(bed.calls.filter(([what]) => what.startsWith('no worker'))).toEqual([
      ['no worker 2', 'a'],
      ['no worker 0', 'a'],
      ['no worker 2', 'a'],
    ])
  })
})

describe('Dispatcher: local and remote workers', () => {
  test('local workers have priority, and remote workers share the rest round-robin', () => {
    const bed = new DispatcherFixture()
    const remote = [bed.worker({ a: 10 }, 10, true), bed.worker({ a: 10 }, 10, true)] as const
    const local = bed.worker({ a: 3 })
    bed.offer(5, 'a')
    expect(bed.turn(local)).toEqual(['a1', 'a2', 'a3'])
    expect(remote.map(worker => worker.take())).toEqual([['a4'], ['a5']])
    local.answer(1)
    bed.offer(2, 'a')
    expect(bed.turn(local)).toEqual(['a6'])
    expect(remote.map(worker => worker.take())).toEqual([['a7'], []])
  })

  test('an attempt on another node is unconfirmed until it starts or ends', () => {
    const bed = new DispatcherFixture()
    const remote = bed.worker({ a: 10 }, 10, true)
    bed.worker({ a: 1 })
    const [, long, short] = bed.offer(3, 'a', { timeoutMs: 60_000 }) as [TestRun, TestRun, TestRun]
    expect(bed.turn(remote)).toEqual(['a2', 'a3'])
    expect(bed.dispatcher.unconfirmedForwardedCount).toBe(2)
    remote.started(long.handle)
    expect(bed.dispatcher.unconfirmedForwardedCount).toBe(1)
    remote.outcome(short.handle)
    expect(bed.dispatcher.unconfirmedForwardedCount).toBe(0)
  })

  test('a forwarded run waits for a local worker without blocking runs for remote workers', () => {
    const bed = new DispatcherFixture()
    const local = bed.worker({ a: 1 })
    const remote = bed.worker({ a: 10 }, 10, true)
    bed.offer(1, 'a')
    expect(bed.turn(local)).toEqual(['a1'])
    bed.offer(2, 'a', { isForwarded: true })
    bed.offer(1, 'a')
    expect(bed.turn(remote)).toEqual(['a4'])
    local.answer()
    bed.offer(1, 'a')
    // The order is FIFO, but the remote worker skips forwarded runs.
    expect(bed.turn(local)).toEqual(['a2'])
    expect(remote.take()).toEqual(['a5'])
    local.answer()
    expect(bed.turn(local)).toEqual(['a3'])
  })

  test('a remote handler counts as missing while it is gone, but not while it is busy', () => {
    const bed = new DispatcherFixture()
    const remote = bed.worker({ a: 0 }, 10, true)
    bed.offer(2, 'a')
    expect(bed.turn(remote)).toEqual([])
    expect(bed.calls).toEqual([])
    expect(bed.dispatcher.workers.handlerNames()).toEqual(['a'])
    remote.hello({ a: 'gone' })
    bed.turn(remote)
    expect(ends(bed.calls)).toEqual(['no worker 2 a'])
    expect(bed.dispatcher.workers.handlerNames()).toEqual([])
    expect(bed.dispatcher.counts().withoutWorker).toEqual([{ name: 'a', waiting: 2 }])
    remote.hello({ a: 1 })
    expect(bed.turn(remote)).toEqual(['a1'])
    expect(ends(bed.calls)).toEqual(['no worker 2 a', 'no worker 0 a'])
  })

  test('a removed handler gets no new runs but may still report outcomes', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 5 })
    const [run] = bed.offer(1, 'a') as [TestRun]
    bed.turn(worker)
    const { handle } = run
    worker.hello({ a: 'gone' })
    bed.offer(1, 'a')
    expect(bed.turn(worker)).toEqual([])
    worker.outcome(handle)
    expect(ends(bed.calls)).toEqual(['no worker 1 a', 'completed a1'])
  })

  test('a `lost` outcome affects only that attempt', () => {
    const bed = new DispatcherFixture()
    const remote = bed.worker({ a: 5 }, 5, true)
    const [first] = bed.offer(2, 'a') as [TestRun]
    bed.turn(remote)
    remote.outcome(first.handle, 'lost')
    expect(ends(bed.calls)).toEqual(['lost a1'])
    expect(remote.connection.freeCapacity).toBe(4)
    expect(bed.dispatcher.workers.runningRuns().map(({ id }) => id)).toEqual(['a2'])
  })

  test('local capacity excludes remote workers', () => {
    const bed = new DispatcherFixture()
    bed.worker({ a: 10, b: 2 }, 100, true)
    const [one, two] = [bed.worker({ a: 3 }, 2), bed.worker({ a: 4, c: 1 })]
    bed.offer(3, 'a')
    bed.dispatcher.flush()
    expect(Object.fromEntries(bed.dispatcher.workers.localLoads())).toEqual({
      a: { window: 7, used: 3, version: 1, number: 1 },
      c: { window: 1, used: 0, version: 1, number: 1 },
    })
    expect(bed.dispatcher.workers.localFreeCapacity).toBe(999)
    one.take()
    expect(two.take()).toHaveLength(1)
    // This worker holds two runs and closes its window. Those runs must not count against the other worker's window.
    one.hello({ a: 0 }, 0)
    expect(bed.dispatcher.workers.localLoads().get('a')).toEqual({
      window: 4,
      used: 1,
      version: 1,
      number: 1,
    })
    expect(bed.dispatcher.workers.hasLocalHandler('b')).toBe(false)
  })
})

describe('Dispatcher: reporting deploys', () => {
  test('reports a departed worker while another worker has the handler', () => {
    const bed = new DispatcherFixture()
    const [one, two, three] = [bed.worker({ a: 1 }), bed.worker({ a: 1 }), bed.worker({ a: 1 })]
    bed.changedHandlers.length = 0
    one.hello({ a: 'gone' })
    one.hello({ a: 'gone' })
    expect(bed.changedHandlers.splice(0)).toEqual(['a'])
    two.close()
    expect(bed.changedHandlers.splice(0)).toEqual(['a'])
    three.close()
    expect(bed.changedHandlers).toEqual([])
  })

  test('reports the clients that join or leave a peer engine', () => {
    const bed = new DispatcherFixture()
    const peer = bed.worker({ a: 1, b: 1 }, 10, true)
    const changesWith = (...workers: string[]): string[] => {
      bed.changedHandlers.length = 0
      const seats = workers.map(worker => ({ worker, session: 1, handlers: ['a'] }))
      peer.hello({ a: 1, b: 1 }, 10, { seats })
      return [...bed.changedHandlers]
    }
    expect(changesWith('old')).toEqual(['a'])
    expect(changesWith('old', 'new')).toEqual(['a'])
    expect(changesWith('old', 'new')).toEqual([])
    expect(changesWith('new')).toEqual(['a'])
  })
})

describe('WorkerConnection: misbehaving workers', () => {
  test('unknown and duplicate outcomes are counted and ignored', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 1 })
    const [run] = bed.offer(2, 'a') as [TestRun]
    bed.turn(worker)
    const { handle } = run
    worker.outcome(4711)
    worker.outcome(handle)
    worker.outcome(handle)
    expect(ends(bed.calls)).toEqual(['completed a1'])
    expect(worker.connection.strayCount).toBe(2)
    expect(bed.turn(worker)).toEqual(['a2'])
    expect(worker.connection.freeCapacity).toBe(999)
  })

  test('ignores messages about an attempt that is unsent or belongs to another worker', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 1 })
    const other = bed.worker({ b: 1 })
    const [run] = bed.offer(1, 'a', { timeoutMs: 10 }) as [TestRun]
    bed.dispatcher.flush()
    worker.started(run.handle)
    worker.outcome(run.handle)
    worker.line(MESSAGE.progress, run.handle, '1')
    other.outcome(run.handle)
    expect(bed.calls).toEqual([])
    expect(worker.take()).toEqual(['a1'])
    other.outcome(run.handle)
    other.started(run.handle)
    expect(bed.calls).toEqual([])
    worker.outcome(run.handle)
    expect(ends(bed.calls)).toEqual(['completed a1'])
  })

  test('does not consume messages outside the worker protocol', () => {
    const { connection } = new DispatcherFixture().worker({})
    const reader = new ByteReader(Uint8Array.of(1, 2, 3))
    expect(connection.handleMessage(MESSAGE.schedule, reader)).toBe(false)
    expect(connection.handleMessage(200, reader)).toBe(false)
    expect(reader.position).toBe(0)
  })

  const hellos: Array<[string, unknown]> = [
    ['null', null],
    ['no handlers', { window: 1, events: false }],
    ['a window that is not a count', { window: -1, handlers: [], events: false }],
    ['a handler without a window', { window: 1, handlers: [{ name: 'a' }], events: false }],
    ['a handler without a name', { window: 1, handlers: [{ window: 1 }], events: false }],
    ['a handler that is null', { window: 1, handlers: [null], events: false }],
    [
      'a handler twice',
      { window: 1, handlers: [1, 2].map(window => ({ name: 'a', window })), events: false },
    ],
    ['no events flag', { window: 1, handlers: [] }],
  ]
  test.each(hellos)('rejects a hello with %s', (_, hello) => {
    const { connection } = new DispatcherFixture().worker({})
    expect(() => say(connection, MESSAGE.hello, out => out.utf8(JSON.stringify(hello)))).toThrow(CorruptBytes)
  })

  test('rejects a hello that is not JSON or reorders handlers', () => {
    const worker = new DispatcherFixture().worker({ a: 1, b: 1 })
    expect(() => say(worker.connection, MESSAGE.hello, out => out.utf8('{'))).toThrow(CorruptBytes)
    expect(() => worker.hello({ b: 1 })).toThrow('changed the index of handler "b"')
  })

  test('clamps windows', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 2 ** 50 }, 2 ** 50)
    expect(worker.connection.freeCapacity).toBe(100_000)
    expect(worker.connection.credits.get('a')?.window).toBe(100_000)
  })

  test('rejects truncated messages, oversized messages and invalid timestamps', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 1 })
    const [run] = bed.offer(1, 'a') as [TestRun]
    bed.turn(worker)
    const { connection } = worker
    expect(() => say(connection, MESSAGE.outcomes, out => out.varuint(1))).toThrow(CorruptBytes)
    expect(() => say(connection, MESSAGE.outcomes, out => out.varuint(100_001))).toThrow(CorruptBytes)
    expect(() => say(connection, MESSAGE.started, out => out.varuint(run.handle))).toThrow(CorruptBytes)
    for (const at of [Number.NaN, -1, 1e300, Number.POSITIVE_INFINITY]) {
      expect(() => worker.started(run.handle, at)).toThrow(CorruptBytes)
      expect(() => worker.outcome(run.handle, 'completed', at)).toThrow(CorruptBytes)
    }
    expect(bed.calls).toEqual([])
  })
})

function say(connection: FakeWorker['connection'], type: number, write: (out: ByteWriter) => void): void {
  const out = new ByteWriter()
  write(out)
  connection.handleMessage(type, new ByteReader(out.take()))
}

describe('Dispatcher: workers that a handler can crash', () => {
  test('a crash loses only started attempts and reports its cause', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 10 })
    worker.hello({ a: 10 }, 1000, { tellsStarts: true })
    const runs = bed.offer(3, 'a') as [TestRun, TestRun, TestRun]
    bed.turn(worker)
    worker.started(runs[0].handle)
    worker.close('out of memory')
    expect(ends(bed.calls)).toEqual(['started a1', 'lost (out of memory) a1', 'unstarted a2', 'unstarted a3'])
  })

  test('a worker is terminated when an aborted run outlasts its grace period', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 10 })
    worker.hello({ a: 10 }, 1000, { tellsStarts: true, graceMs: 500 })
    let stuck = 0
    worker.connection.onStuck = () => {
      stuck++
      worker.close()
    }
    const runs = bed.offer(3, 'a', { timeoutMs: 100 }) as [TestRun, TestRun, TestRun]
    bed.turn(worker)
    const [first, second, third] = runs.map(({ handle }) => handle) as [number, number, number]
    for (const handle of [first, second, third]) worker.started(handle)
    bed.dispatcher.abort(runs[0], 'cancelled')
    bed.clock.advance(50)
    worker.outcome(first, 'failed')
    worker.outcome(second, 'completed')
    bed.clock.advance(549)
    expect(stuck).toBe(0)
    bed.clock.advance(1)
    expect(stuck).toBe(1)
    expect(ends(bed.calls).slice(3)).toEqual([
      'late failed a1',
      'completed a2',
      'timed out a3',
      'late gone a3',
    ])
    expect(bed.clock.pending).toBe(0)
  })

  test('a worker without a grace period is never terminated', () => {
    const bed = new DispatcherFixture()
    const worker = bed.worker({ a: 10 })
    worker.connection.onStuck = () => expect.fail('it was to be ended')
    const [run] = bed.offer(1, 'a') as [TestRun]
    bed.turn(worker)
    bed.dispatcher.abort(run, 'cancelled')
    expect(bed.clock.pending).toBe(0)
  })
})
