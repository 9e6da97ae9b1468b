import { expect, test, vi } from 'vitest'
import { LOW_PRIORITY_INTERVAL, RunQueue } from '../../../src/engine/dispatch/run-queue.ts'
import { TestRun } from './fixture.ts'

function queued(queue: RunQueue<TestRun>, handle: number, priority = 0, isForwarded = false): TestRun {
  const run = new TestRun(`r${handle}`, queue.name, { priority, isForwarded })
  run.handle = handle
  queue.push(run)
  return run
}

function withdraw(queue: RunQueue<TestRun>, run: TestRun): void {
  run.handle = 0
  queue.withdraw(run)
}

test('entries of withdrawn runs stay bounded while other runs wait', () => {
  const queue = new RunQueue<TestRun>('a')
  const kept = [queued(queue, 1, 5), queued(queue, 2), queued(queue, 3, -5)]
  for (let handle = 10; handle < 10_000; handle++) {
    withdraw(queue, queued(queue, handle, handle % 2))
    expect(queue.waiting).toBe(3)
    expect(queue.length).toBeLessThan(100)
  }
  expect([queue.shift(), queue.shift(), queue.shift(), queue.shift()]).toEqual([...kept, undefined])
  expect(queue.length).toBe(0)
})

test('the queue is empty after its last run is withdrawn', () => {
  const queue = new RunQueue<TestRun>('a')
  const runs = [1, 2, 3].map(handle => queued(queue, handle))
  for (const run of runs) withdraw(queue, run)
  expect(queue.length).toBe(0)
  expect(queue.shift()).toBeUndefined()
})

test('a requeued run is first within its priority', () => {
  const queue = new RunQueue<TestRun>('a')
  for (const handle of [1, 2]) queued(queue, handle)
  queued(queue, 3, 1)
  const back = new TestRun('back', 'a', {})
  back.handle = 4
  queue.unshift(back)
  expect([queue.shift(), queue.shift(), queue.shift()].map(run => run?.id)).toEqual(['r3', 'back', 'r1'])
})

test('forwarded and own runs alternate within a priority, and shiftOwn skips forwarded runs', () => {
  const queue = new RunQueue<TestRun>('a')
  const forwardedRuns = [1, 3, 6].map(handle => queued(queue, handle, 0, true))
  for (const handle of [2, 4, 5]) queued(queue, handle)
  queued(queue, 7, 1)
  queued(queue, 8, 1, true)
  expect(queue.ownWaiting).toBe(4)
  const taken = [queue.shift(), queue.shiftOwn(), queue.shift(), queue.shift(), queue.shiftOwn()]
  expect(taken.map(run => run?.id)).toEqual(['r7', 'r2', 'r8', 'r4', 'r5'])
  withdraw(queue, forwardedRuns[1] as TestRun)
  expect([queue.waiting, queue.ownWaiting]).toEqual([2, 0])
  expect([queue.shift(), queue.shiftOwn(), queue.shift(), queue.shift()].map(run => run?.id)).toEqual([
    ...['r1', undefined, 'r6', undefined],
  ])
  expect([queue.waiting, queue.length]).toEqual([0, 0])
})

test('entries of withdrawn runs stay bounded with forwarded runs too', () => {
  const queue = new RunQueue<TestRun>('a')
  const forwarded = queued(queue, 1, 0, true)
  const kept = [queued(queue, 2), forwarded]
  for (let handle = 10; handle < 5000; handle++) {
    withdraw(queue, queued(queue, handle, handle % 2, handle % 3 === 0))
    expect(queue.length).toBeLessThan(100)
  }
  expect([queue.shift(), queue.shift(), queue.shift()]).toEqual([...kept, undefined])
  expect(queue.waiting).toBe(0)
})

test('a priority floor holds back only the own runs of lower priorities', () => {
  const queue = new RunQueue<TestRun>('a')
  queue.priorityFloor = 5
  const low = queued(queue, 1)
  expect(queue.shift()).toBeUndefined()
  const allowed = [queued(queue, 2, 5), queued(queue, 3, 0, true)]
  expect([queue.shift(), queue.shift(), queue.shift()]).toEqual([...allowed, undefined])
  queue.priorityFloor = undefined
  expect(queue.shift()).toBe(low)
})

test('tenants are served round-robin, each in FIFO order', () => {
  const queue = new RunQueue<TestRun>('a')
  let handle = 0
  const add = (tenant: string | undefined, count: number): void => {
    for (let i = 1; i <= count; i++) {
      const run = new TestRun(`${tenant ?? 'none'}${i}`, 'a', { tenant })
      run.handle = ++handle
      queue.push(run)
    }
  }
  add('flood', 1000)
  add('b', 2)
  add(undefined, 2)
  const next = (): string | undefined => queue.shift()?.id
  expect(Array.from({ length: 8 }, next)).toEqual([
    ...['flood1', 'b1', 'none1', 'flood2', 'b2', 'none2', 'flood3', 'flood4'],
  ])
  expect([queue.waitingOf('flood'), queue.waitingOf('b'), queue.waitingOf(undefined)]).toEqual([996, 0, 0])
})

test('a tenant that is not admitted is checked once and skipped until it is resumed', () => {
  const queue = new RunQueue<TestRun>('a')
  for (const [i, tenant] of ['x', 'x', 'y', 'y'].entries()) {
    const run = new TestRun(`${tenant}${i}`, 'a', { tenant })
    run.handle = i + 1
    queue.push(run)
  }
  const asked: string[] = []
  const admit = (tenant: string): 'yes' | 'tenant' => {
    asked.push(tenant)
    return tenant === 'x' ? 'tenant' : 'yes'
  }
  const next = (): string | undefined => queue.shift(admit)?.id
  expect([next(), next(), next(), next()]).toEqual(['y2', 'y3', undefined, undefined])
  expect(asked).toEqual(['x', 'y', 'y'])
  queue.unthrottle('x')
  expect([queue.shift()?.id, queue.shift()?.id, queue.shift()]).toEqual(['x0', 'x1', undefined])
  expect(queue.length).toBe(0)
})

test('a stream of high-priority runs does not starve lower priorities', () => {
  const queue = new RunQueue<TestRun>('a')
  for (let handle = 1; handle <= 3; handle++) queued(queue, handle, -handle)
  const taken: number[] = []
  for (let handle = 10; handle < 10 + 3 * LOW_PRIORITY_INTERVAL; handle++) {
    queued(queue, handle, 5)
    taken.push(queue.shift()?.priority as number)
  }
  expect(taken.filter(priority => priority !== 5)).toEqual([-1, -2, -3])
  expect(taken.slice(0, LOW_PRIORITY_INTERVAL - 1).every(priority => priority === 5)).toBe(true)
})

test('checks that a limit blocks do not change the share of the lower priorities', () => {
  for (const blockedChecks of [1, 2, 3]) {
    const queue = new RunQueue<TestRun>('a')
    for (let handle = 1; handle <= 200; handle++) queued(queue, handle, handle % 2)
    const priorities = Array.from({ length: 3 * LOW_PRIORITY_INTERVAL }, () => {
      for (let i = 0; i < blockedChecks; i++) expect(queue.shift(() => 'all')).toBeUndefined()
      return queue.shift(() => 'yes')?.priority
    })
    expect(priorities.flatMap((priority, i) => (priority === 0 ? [i + 1] : []))).toEqual(
      [1, 2, 3].map(n => n * LOW_PRIORITY_INTERVAL),
    )
  }
})

function queueOfTenants(
  runs: ReadonlyArray<readonly [tenant: string, priority?: number]>,
): RunQueue<TestRun> {
  const queue = new RunQueue<TestRun>('a')
  for (const [i, [tenant, priority = 0]] of runs.entries()) {
    const run = new TestRun(`${tenant}${i}`, 'a', { tenant, priority })
    run.handle = i + 1
    queue.push(run)
  }
  return queue
}

test('lower priorities request no permits while a limit blocks all tenants', () => {
  const queue = queueOfTenants([['low'], ['high', 1]])
  const asked: string[] = []
  const run = queue.shift(tenant => {
    asked.push(tenant)
    return 'all'
  })
  expect([run, asked]).toEqual([undefined, ['high']])
  expect(queue.shift(tenant => (tenant === 'high' ? 'tenant' : 'yes'))?.tenant).toBe('low')
})

test('throttled tenants keep their turns, in whichever order they are resumed', () => {
  const queue = queueOfTenants([...'xyzxyz'].map(tenant => [tenant]))
  expect(queue.shift(tenant => (tenant === 'z' ? 'yes' : 'tenant'))?.tenant).toBe('z')
  queue.unthrottle('y')
  queue.unthrottle('x')
  expect(queue.ownRuns().map(([run]) => run?.tenant)).toEqual([...'xyz'])
  expect(Array.from({ length: 5 }, () => queue.shift(() => 'yes')?.tenant)).toEqual([...'xyzxy'])
})

test('a lower priority does not overtake a task in a tail while a limit applies and forwarded runs wait', () => {
  const queue = new RunQueue<TestRun>('a')
  const tail = { name: 'a', priority: 5, tenant: '', size: 1, headResized: vi.fn(), demand: vi.fn() }
  queue.attachTail(tail)
  queued(queue, 1)
  const forwarded = queued(queue, 2, 0, true)
  // A forwarded run already has its permit, so it must not wait for a run that may need one.
  expect([queue.shift(() => 'yes'), queue.shift(() => 'yes')]).toEqual([forwarded, undefined])
  expect(tail.demand).toHaveBeenCalled()
})

test('a tenant that is unthrottled during the check of another tenant keeps its runs', () => {
  const queue = new RunQueue<TestRun>('a')
  for (const [i, tenant] of [...'xyxy'].entries())
    queue.push(Object.assign(new TestRun(`r${i}`, 'a', { tenant }), { handle: i + 1 }))
  expect(queue.shift(tenant => (tenant === 'x' ? 'tenant' : 'all'))).toBeUndefined()
  const admit = (): 'yes' => {
    queue.unthrottle('x')
    return 'yes'
  }
  expect(Array.from({ length: 5 }, () => queue.shift(admit)?.tenant)).toEqual([...'xyxy', undefined])
})
