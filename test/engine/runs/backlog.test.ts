/** Tests the backlog of due tasks that wait for room in a run queue. */

import fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { Backlog } from '../../../src/engine/runs/backlog.ts'
import type { LiveRecord } from '../../../src/engine/runs/live-run.ts'

const HELD_MAX = 8

function record(id: string, name: string): LiveRecord {
  return { id, definition: { name, queue: name } } as unknown as LiveRecord
}

function rename(of: LiveRecord, name: string): void {
  ;(of as unknown as { definition: { name: string; queue: string } }).definition = { name, queue: name }
}

/** The number of held tasks reported to the dispatcher, by handler. */
const told = new Map<string, number>()

function backlogOf(heldMax: number): Backlog {
  told.clear()
  const count = (name: string, by: number): void => void told.set(name, (told.get(name) ?? 0) + by)
  return new Backlog(heldMax, () => ({ hold: name => count(name, 1), release: name => count(name, -1) }))
}

describe('a backlog', () => {
  test('lets a handler hold as many tasks as it leaves room for, and marks the rest for eviction', () => {
    const backlog = backlogOf(HELD_MAX)
    const records = Array.from({ length: 10 }, (_, i) => record(`a${i}`, 'a'))
    for (const each of records) backlog.add(each)
    expect(records.map(each => backlog.isEvictable(each))).toEqual([
      ...new Array(4).fill(false),
      ...new Array(6).fill(true),
    ])
    const other = record('b', 'b')
    backlog.add(other)
    expect(backlog.isEvictable(other)).toBe(false)
    expect(backlog.size).toBe(11)
  })

  test('releases tasks in FIFO order, up to the capacity of each handler', () => {
    const backlog = backlogOf(100)
    for (const id of ['a1', 'b1', 'a2', 'b2', 'a3']) backlog.add(record(id, id[0] as string))
    const taken: string[] = []
    const room: Record<string, number> = { a: 2, b: 0 }
    backlog.take(
      name => room[name] as number,
      each => {
        taken.push(each.id)
        room[each.definition.name] = (room[each.definition.name] as number) - 1
      },
    )
    expect(taken).toEqual(['a1', 'a2'])
    expect(backlog.size).toBe(3)
  })

  test('does not release a task twice if it is added again during take', () => {
    const backlog = backlogOf(100)
    backlog.add(record('a1', 'a'))
    backlog.add(record('a2', 'a'))
    const taken: string[] = []
    backlog.take(
      () => 1,
      each => {
        taken.push(each.id)
        backlog.add(each)
      },
    )
    expect(taken).toEqual(['a1', 'a2'])
    expect(backlog.size).toBe(2)
  })

  test('moves a replaced task to its new handler', () => {
    const backlog = backlogOf(100)
    const moved = record('x', 'a')
    backlog.add(moved)
    rename(moved, 'b')
    backlog.add(moved)
    expect(backlog.size).toBe(1)
    const taken: string[] = []
    backlog.take(
      name => (name === 'a' ? 1 : 0),
      each => taken.push(each.id),
    )
    expect(taken).toEqual([])
    rename(moved, 'c')
    backlog.remove(moved)
    expect(backlog.size).toBe(0)
  })

  test('requests evicted tasks once their handler has capacity and no backlog', () => {
    const backlog = backlogOf(2)
    const [held, leaving] = [record('a1', 'a'), record('a2', 'a')]
    backlog.add(held)
    backlog.add(leaving)
    expect(backlog.onEvicted(held)).toBe(false)
    backlog.add(held)
    expect(backlog.isEvictable(leaving)).toBe(true)
    expect(backlog.onEvicted(leaving)).toBe(true)
    expect(backlog.shouldReload(() => 5, 1)).toBe(false)
    backlog.remove(held)
    expect(backlog.shouldReload(() => 5, 6)).toBe(false)
    expect(backlog.shouldReload(() => 5, 5)).toBe(true)
    const done = backlog.beginReload()
    done(false)
    expect(backlog.hasEvicted).toBe(true)
    backlog.beginReload()(true)
    expect(backlog.hasEvicted).toBe(false)
  })

  test('matches a reference set for any sequence of operations', () => {
    const ids = fc.integer({ min: 0, max: 11 })
    const step = fc.oneof(
      fc.record({ what: fc.constantFrom('add', 'remove', 'left'), id: ids }),
      fc.record({ what: fc.constant('rename'), id: ids, name: fc.constantFrom('a', 'b', 'c') }),
      fc.record({
        what: fc.constant('take'),
        id: ids,
        name: fc.constantFrom('a', 'b', 'c'),
        room: fc.integer({ min: 0, max: 4 }),
      }),
    )
    fc.assert(
      fc.property(fc.array(step, { maxLength: 60 }), steps => {
        const backlog = backlogOf(HELD_MAX)
        const records = Array.from({ length: 12 }, (_, i) => record(String(i), 'abc'[i % 3] as string))
        const waiting = new Set<LiveRecord>()
        for (const each of steps) {
          const one = records[each.id] as LiveRecord
          if (each.what === 'add') {
            backlog.add(one)
            waiting.add(one)
          } else if (each.what === 'rename' && 'name' in each) rename(one, each.name)
          else if (each.what === 'take' && 'room' in each) {
            let left = each.room
            backlog.take(
              name => (name === each.name ? left : 0),
              taken => {
                left--
                expect(waiting.delete(taken)).toBe(true)
              },
            )
          } else {
            if (each.what === 'left') backlog.onEvicted(one)
            else backlog.remove(one)
            waiting.delete(one)
          }
          expect(backlog.size).toBe(waiting.size)
          expect(Math.min(0, ...told.values())).toBe(0)
          expect([...told.values()].reduce((sum, count) => sum + count, 0)).toBe(waiting.size)
          for (const other of records) if (!waiting.has(other)) expect(backlog.isEvictable(other)).toBe(false)
        }
      }),
      { seed: 7, numRuns: 500 },
    )
  })
})
