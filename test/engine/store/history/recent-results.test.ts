import { beforeEach, describe, expect, test } from 'vitest'
import { decodeEndedRun } from '../../../../src/engine/store/history/ended-run.ts'
import {
  RecentResults,
  type RecentResultsOptions,
} from '../../../../src/engine/store/history/recent-results.ts'
import { keysWithPrefix } from '../../../../src/engine/store/keys.ts'
import { ByteWriter } from '../../../../src/lib/bytes.ts'
import { Run, TaskRecord } from '../../../../src/model/task/record.ts'
import type { RunState } from '../../../../src/model/task/states.ts'
import { definition } from '../fixture.ts'

const OPTIONS: RecentResultsOptions = {
  completedMax: 3,
  completedMs: 1000,
  completedTotalMax: 5,
  deadResultsMax: 2,
  deadMs: 5000,
  perTaskMax: 2,
}

describe('recent results', () => {
  let history: RecentResults
  /** The simulated index contents, by key. */
  let index: Map<string, Uint8Array>
  const out = new ByteWriter()

  beforeEach(() => {
    index = new Map()
    history = new RecentResults(OPTIONS)
  })

  function record(id: string, recurring = false, name = 'mail'): TaskRecord {
    return new TaskRecord(id, 1, 7, true, definition(id, { recurring, name }))
  }

  function end(of: TaskRecord, instant: number, state: RunState = 'completed', last = true): void {
    history.add(of, Object.assign(new Run(instant, false), { state, attempt: 1, endedAt: instant }), last)
  }

  /** Flushes to the index. `meanwhile` runs between building the batch and writing it. */
  function spill(meanwhile: () => void = () => undefined): void {
    const { ops, stored } = history.takeOps(out)
    meanwhile()
    for (const op of ops) {
      const key = Buffer.from(op.key).toString('latin1')
      if (op.type === 'put') index.set(key, op.value)
      else index.delete(key)
    }
    stored()
  }

  function restart(): void {
    history = new RecentResults(OPTIONS)
    const r = Buffer.from(keysWithPrefix('r').gte).toString('latin1')
    const entries = [...index].filter(([key]) => key.startsWith(r))
    history.adopt(entries.map(([, value]) => decodeEndedRun(value, 1)))
    history.finishAdopting()
  }

  function kept(): string[] {
    return 'abcdefgh'.split('').filter(id => history.find(id) !== undefined)
  }

  test('keeps the newest of each handler; successes do not push failures out', () => {
    for (const [at, id] of ['a', 'b', 'c', 'd', 'e'].entries())
      end(record(id), at, at === 0 ? 'failed' : 'completed')
    expect(kept()).toEqual(['a', 'c', 'd', 'e'])
    end(record('f', false, 'other'), 9)
    expect(kept()).toEqual(['a', 'c', 'd', 'e', 'f'])
  })

  function endGenerated(id: string, instant: number): void {
    const gone = Object.assign(new TaskRecord(id, 1, 7, true, definition(id, { isGenerated: true })), {
      gone: true,
    })
    end(gone, instant)
  }

  test('evicts tasks with generated IDs in order with the others, without intervening reads', () => {
    for (const [at, id] of ['a', 'b', 'c', 'd'].entries()) endGenerated(id, at)
    end(record('e'), 4)
    endGenerated('f', 5)
    spill()
    restart()
    expect(kept()).toEqual(['d', 'e', 'f'])
    endGenerated('g', 6)
    history.sweep(1007)
    expect(kept()).toEqual([])
  })

  test('a flush leaves the results whose tasks the journal still has', () => {
    const finish = (taskId: string, createdSegment: number): void => {
      const run = Object.assign(new Run(1, false), { state: 'completed', attempt: 1, endedAt: 1 })
      const task = { definition: definition(taskId, { isGenerated: true }), fired: 1, lastAt: 1, earlier: [] }
      const ended = { taskId, name: 'mail', range: 1, life: 7, firstLife: true, recurring: false, run, task }
      history.addFinished(ended, createdSegment)
    }
    const written = (segment: number): string[] =>
      history.takeOps(out, segment).ops.map(({ value }) => decodeEndedRun(value, 1).taskId)
    finish('a', 3)
    finish('b', 2)
    end(record('c'), 1)
    expect([written(2), written(3), written(4)]).toEqual([['b', 'c'], ['a'], []])
  })

  test('expires each task with a generated ID by its own age', () => {
    for (const [at, id] of ['a', 'b', 'c'].entries()) endGenerated(id, 400 * at)
    history.sweep(900)
    history.sweep(1401)
    expect(kept()).toEqual(['c'])
  })

  test('clears the dead state of a task with a generated ID that later completes', () => {
    end(record('a'), 0, 'failed')
    for (const [at, id] of ['a', 'b', 'c', 'd'].entries()) endGenerated(id, at + 1)
    expect(kept()).toEqual(['b', 'c', 'd'])
  })

  test('evicts the entries of dead tasks by count and age, across handlers', () => {
    for (const [at, id] of ['a', 'b', 'c'].entries()) end(record(id, false, id), at, 'failed')
    history.sweep(5001)
    expect(kept()).toEqual(['b', 'c'])
    history.sweep(5002)
    expect(kept()).toEqual(['c'])
  })

  test('evicts from the busiest handlers when all handlers together exceed the limit', () => {
    for (const [name, ids] of Object.entries({ rare: 'a', mail: 'bcd', sync: 'efg' }))
      for (const id of ids) end(record(id, false, name), 1)
    history.sweep(2)
    expect(kept()).toEqual(['a', 'c', 'd', 'f', 'g'])
  })

  test('removes expired results from memory and the index', () => {
    end(record('a'), 0)
    spill()
    end(record('b'), 500)
    history.sweep(1200)
    expect(kept()).toEqual(['b'])
    spill()
    expect(index.size).toBe(1)
  })

  test('does not count removed results against the limit', () => {
    for (let round = 0; round < 100; round++) {
      for (const id of ['a', 'b', 'c']) end(record(id), round)
      expect(kept()).toEqual(['a', 'b', 'c'])
      history.remove('b')
      end(record('d'), round)
      expect(kept()).toEqual(['a', 'c', 'd'])
      history.remove('d')
    }
    spill()
    expect(index.size).toBe(2)
  })

  test('deletes a result in the next flush if it is evicted during a flush', () => {
    for (const id of ['a', 'b', 'c']) end(record(id), 1)
    spill(() => {
      for (const id of ['d', 'e']) end(record(id), 2)
      history.remove('c')
    })
    expect(kept()).toEqual(['d', 'e'])
    spill()
    expect(index.size).toBe(2)
    restart()
    expect(kept()).toEqual(['d', 'e'])
  })

  test('deletes a run of a recurring task in the next flush if it is evicted during a flush', () => {
    const task = record('a', true)
    end(task, 1, 'completed', false)
    end(task, 2, 'failed', false)
    spill(() => {
      end(task, 3, 'completed', false)
      expect(history.unflushedRunsOf('a').map(({ run }) => run.instant)).toEqual([2, 3])
    })
    expect(task.kept).toEqual([2, 3])
    spill()
    expect([...index.values()].map(value => decodeEndedRun(value, 1).run.instant).sort()).toEqual([2, 3])
    history.removeEarlierRuns(task)
    spill()
    expect(index.size).toBe(0)
  })

  test('reloads results after a restart and evicts them by end time', () => {
    for (const [id, at] of [
      ['c', 5],
      ['a', 6],
      ['b', 7],
    ] as const)
      end(record(id), at)
    spill()
    restart()
    expect(history.find('c')).toMatchObject({ life: 7 })
    end(record('d'), 8)
    expect(kept()).toEqual(['a', 'b', 'd'])
    spill()
    expect(index.size).toBe(3)
  })

  test('overwrites a run that is recorded twice, as in a replay', () => {
    const task = record('a', true)
    end(task, 1, 'failed', false)
    end(task, 1, 'completed', false)
    end(record('b'), 1)
    spill()
    end(record('b'), 1)
    spill()
    expect(task.kept).toEqual([1])
    expect([...index.values()].map(value => decodeEndedRun(value, 1).run.state)).toEqual([
      'completed',
      'completed',
    ])
  })
})
