import { expect, test } from 'vitest'
import { LogPosition } from '../../../src/engine/runs/commit-log.ts'
import { StepCommits } from '../../../src/engine/runs/steps/step-commits.ts'
import { CarillonError } from '../../../src/errors.ts'

function open(hasHoles = false) {
  const waits = []
  const acknowledged = []
  const retries = []
  const commitLog = {
    position(record) {
      const position = new LogPosition()
      if (record !== undefined) position.add(record)
      return position
    },
    committed: ({ dots, needsMajority }, done) => {
      expect(needsMajority).toBe(true)
      waits.push({ n: [...dots.values()][0][0].n, done })
    },
  }
  const commits = new StepCommits({
    commitLog: () => commitLog,
    ownership: () => ({ hasHoles: () => hasHoles, catchUpWithReplicas: () => () => 'done' }),
    requestTurnEnd: () => undefined,
    barrier: { pass: (_run, _progress, passed) => passed() },
    retryLater: retry => retries.push(retry),
  })
  /** Records a step as change `n` of the range. */
  const step = (range: number, n: number) => {
    const run = { handle: n, record: { range, dotActor: 0, dotN: n, gone: false } }
    commits.add(run, () => acknowledged.push(n))
    return run
  }
  return { commits, step, waits, acknowledged, retries }
}

test("a turn's steps share one wait per range", () => {
  const { commits, step, waits, acknowledged } = open()
  step(0, 10)
  step(1, 20)
  step(0, 11)
  commits.flush()
  expect(waits.map(({ n }) => n)).toEqual([11, 20])
  waits[0].done(undefined)
  expect(acknowledged).toEqual([10, 11])
})

test('each step waits for its own change if a replica has a hole', () => {
  const { commits, step, waits, acknowledged } = open(true)
  step(0, 10)
  step(0, 11)
  commits.flush()
  waits.shift().done(undefined)
  expect(acknowledged).toEqual([])
  waits.find(({ n }) => n === 11).done(undefined)
  expect(acknowledged).toEqual([11])
})

test('a wait that times out is repeated only for the attempts that are still running', () => {
  const { commits, step, waits, acknowledged, retries } = open()
  step(0, 10)
  const ended = step(0, 11)
  commits.flush()
  waits.shift().done(new CarillonError('NOT_DURABLE', 'timed out'))
  ended.handle = 0
  retries.shift()()
  commits.flush()
  expect(waits.map(({ n }) => n)).toEqual([10])
  waits[0].done(undefined)
  expect(acknowledged).toEqual([10])
})
