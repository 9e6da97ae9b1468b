/** A log position is committed when all its changes have enough replicas. Callers wait for a bounded time. */

import { expect, test } from 'vitest'
import { type CommitParts, Commits } from '../../../../src/engine/mesh/ranges/commits.ts'
import { LogPosition } from '../../../../src/engine/runs/commit-log.ts'
import { CarillonError } from '../../../../src/errors.ts'
import type { Dot } from '../../../../src/model/task/versions.ts'
import type { AckLevel } from '../../../../src/protocols/replication/acknowledgements.ts'

interface Asked extends Dot {
  readonly range: number
  readonly copies: AckLevel
  readonly done: (copies: number) => void
  isGivenUp: boolean
}

function bed({
  writesBlockedBy = undefined as CarillonError | undefined,
  copies = 'majority' as AckLevel,
  isKeptOnce = false,
  admitWait = (): boolean => false,
} = {}) {
  const asked: Asked[] = []
  const at = { now: 0, pausedMs: 0 }
  const syncs: Array<() => void> = []
  const commits = new Commits({ patienceMs: 5000, firmMs: 500 }, {
    replication: {
      get pausedMs() {
        return at.pausedMs
      },
      acknowledge: (range: number, dot: Dot, copies: AckLevel, done: Asked['done']) => {
        const each: Asked = { ...dot, range, copies, done, isGivenUp: false }
        asked.push(each)
        return () => {
          each.isGivenUp = true
        }
      },
    },
    copies: () => copies,
    clock: { monotonic: () => at.now },
    isKeptOnce: () => isKeptOnce,
    admitWait,
    requestTurnEnd: () => undefined,
    store: {
      writesBlockedBy,
      afterSync: (done: () => void) => syncs.push(done),
      journal: { endLazyWait: () => undefined },
    },
    deadlineChanged: () => undefined,
  } as unknown as CommitParts)
  return { commits, asked, at, syncs }
}

function positionOf(...dots: ReadonlyArray<readonly [range: number, n: number]>): LogPosition {
  const position = new LogPosition()
  for (const [range, n] of dots) position.addAll(range, [{ actor: 0, n }])
  return position
}

const TWO = positionOf([1, 4], [2, 9])

test('a commit reports once, with the lowest replica count of its changes', () => {
  const { commits, asked } = bed()
  const told: Array<[CarillonError | undefined, number]> = []
  commits.committed(TWO, (error, copies) => told.push([error, copies]))
  expect(asked.map(({ range, n, copies }) => [range, n, copies])).toEqual([
    [1, 4, 'majority'],
    [2, 9, 'majority'],
  ])
  asked[0]?.done(3)
  expect(told).toEqual([])
  asked[1]?.done(2)
  expect(told).toEqual([[undefined, 2]])
  expect(commits.waiting).toBe(0)
})

test('a commit that times out reports NOT_DURABLE once', () => {
  const { commits, asked, at } = bed()
  const told: Array<[string | undefined, number]> = []
  commits.committed(TWO, (error, copies) => told.push([error?.code, copies]))
  asked[0]?.done(2)
  at.now = 4999
  commits.tick()
  expect(told).toEqual([])
  at.now = 5000
  commits.tick()
  expect(told).toEqual([['NOT_DURABLE', 2]])
  expect(asked.map(({ isGivenUp }) => isGivenUp)).toEqual([true, true])
  asked[1]?.done(2)
  expect(told).toHaveLength(1)
})

test('on a shared database, a commit times out only after its changes have been synced', () => {
  const { commits, at, syncs } = bed({ isKeptOnce: true })
  const codes: Array<string | undefined> = []
  const waitFor = (periods: number): void => {
    for (let i = 0; i < periods; i++) {
      at.now += 5000
      commits.tick()
    }
  }
  commits.committed(TWO, error => codes.push(error?.code))
  waitFor(20)
  expect([codes, syncs.length]).toEqual([[], 1])
  syncs[0]?.()
  waitFor(2)
  expect(codes).toEqual(['NOT_DURABLE'])
})

test('the timeout excludes the time for which the process was paused during the wait', () => {
  const { commits, at } = bed()
  const codes: Array<string | undefined> = []
  Object.assign(at, { now: 1000, pausedMs: 700 })
  commits.committed(TWO, error => codes.push(error?.code))
  Object.assign(at, { now: 8999, pausedMs: 3700 })
  commits.tick()
  expect([codes, commits.nextAt]).toEqual([[], 9000])
  at.now = 9000
  commits.tick()
  expect(codes).toEqual(['NOT_DURABLE'])
})

test.each([
  ['STORE_FULL', 'no space left on device'],
  ['STORE_UNREACHABLE', 'Storage error at redis://host: no answer'],
] as const)('a commit blocked by storage reports the cause: %s', (code, why) => {
  const { commits, at } = bed({ writesBlockedBy: new CarillonError(code, why) })
  const told: Array<CarillonError | undefined> = []
  commits.committed(TWO, error => told.push(error))
  at.now = 6000
  commits.tick()
  expect(told).toMatchObject([
    { code, message: expect.stringMatching(`^${why}. The change is buffered in memory`) },
  ])
})

test('a position is confirmed only if all replicas store it in time', () => {
  const { commits, asked, at } = bed()
  const told: Array<[boolean, number]> = []
  commits.confirmed(TWO, (firm, copies) => told.push([firm, copies]))
  expect(asked.every(({ copies }) => copies === 'all')).toBe(true)
  for (const each of asked) each.done(3)
  commits.confirmed(TWO, (firm, copies) => told.push([firm, copies]))
  at.now = 500
  commits.tick()
  expect(told).toEqual([
    [true, 3],
    [false, 0],
  ])
})

test('a position keeps only the latest change per actor and range', () => {
  const position = positionOf([1, 4])
  position.addAll(1, [
    { actor: 0, n: 5 },
    { actor: 3, n: 1 },
  ])
  position.addAll(1, [{ actor: 0, n: 2 }])
  position.addAll(2, [{ actor: 0, n: 1 }])
  expect([...position.dots]).toEqual([
    [
      1,
      [
        { actor: 0, n: 5 },
        { actor: 3, n: 1 },
      ],
    ],
    [2, [{ actor: 0, n: 1 }]],
  ])
})

test('with two members, a commit succeeds with one copy if the peer does not acknowledge it', () => {
  const { commits, asked, at } = bed({ copies: 'up' })
  const told: Array<[string | undefined, number]> = []
  commits.committed(positionOf([1, 4]), (error, copies) => told.push([error?.code, copies]))
  at.now = 5000
  commits.tick()
  expect(told).toEqual([])
  expect(asked.map(({ copies, isGivenUp }) => [copies, isGivenUp])).toEqual([
    ['up', true],
    ['any', false],
  ])
  asked[1]?.done(1)
  expect(told).toEqual([[undefined, 1]])
})

test('a commit waits for the same slow proposal for as long as the range admits the wait', () => {
  let isAdmitted = true
  const { commits, at } = bed({ admitWait: () => isAdmitted })
  const position = positionOf([1, 4])
  let proposalWaits = 0
  position.strict.add({ range: 1, isOpen: true, after: () => void proposalWaits++ })
  const codes: Array<string | undefined> = []
  commits.committed(position, error => codes.push(error?.code))
  for (at.now = 5000; at.now < 100_000; at.now += 5000) commits.tick()
  expect([codes, proposalWaits]).toEqual([[], 1])
  isAdmitted = false
  commits.tick()
  expect(codes).toEqual(['NOT_DURABLE'])
})
