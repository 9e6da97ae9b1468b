/** Tests the detection of hour-to-hour memory growth on constructed histories. */

import { expect, test } from 'vitest'
import { findLeaks, longLivedProcesses } from '../../../sim/mesh/checkers/hourly-growth.ts'
import { resourceLeakChecker } from '../../../sim/mesh/checkers/limits.ts'
import { MeshHistory } from '../../../sim/mesh/history.ts'
import { planMesh } from '../../../sim/mesh/planner.ts'
import { type HourlySample, TaskHistory } from '../../../sim/mesh/tasks/task-history.ts'
import { VirtualClock } from '../../../sim/virtual-clock.ts'

/** Builds hourly entry counts for n1. `boots` defaults to the first boot, and zero counts are omitted. */
function held(name: string, counts: readonly number[], boots: readonly number[] = []): HourlySample[] {
  return counts.map((count, hour) => ({
    at: (hour + 1) * 3_600_000,
    node: 1,
    boot: boots[hour] ?? 1,
    collections: new Map([['Other.#steady', 500], ...(count === 0 ? [] : [[name, count] as const])]),
  }))
}

test('findLeaks reports a collection that keeps growing', () => {
  const text = 'n1 in boot 1 has more Some.#map from hour to hour: '
  expect(findLeaks(held('Some.#map', [0, 3, 6, 9, 12]))).toEqual([`${text}0 3 6 9 12`])
  const counts = [100, 105, 105, 130, 130, 131]
  expect(findLeaks(held('Some.#map', counts))).toEqual([`${text}${counts.join(' ')}`])
})

test('findLeaks ignores fluctuation, a single jump, a plateau and slight growth', () => {
  expect(findLeaks(held('Some.#map', [30, 30, 30, 30, 30, 48]))).toEqual([])
  expect(findLeaks(held('Some.#map', [10, 40, 90, 160, 20, 250]))).toEqual([])
  expect(findLeaks(held('Some.#map', [0, 40, 90, 90, 90, 90]))).toEqual([])
  expect(findLeaks(held('Some.#map', [1, 3, 5, 7, 9, 11]))).toEqual([])
})

test('findLeaks needs enough samples from the same process', () => {
  const counts = [10, 100, 200, 300, 400, 500]
  expect(findLeaks(held('Some.#map', counts, [1, 1, 1, 1, 1, 2]))).toHaveLength(1)
  expect(findLeaks(held('Some.#map', counts, [1, 1, 1, 2, 2, 2]))).toEqual([])
  expect(findLeaks(held('Some.#map', counts.slice(0, 4)))).toEqual([])
  expect([...longLivedProcesses(held('Some.#map', counts, [1, 2, 2, 2, 2, 2])).keys()]).toEqual([
    'n1 in boot 2',
  ])
})

test('findLeaks exempts the listed collections but not similarly named ones', () => {
  const counts = [10, 100, 200, 300, 400]
  for (const name of ['RecentResults.#byTask', 'Peers.#byNode[].hello.starts'])
    expect(findLeaks(held(name, counts))).toEqual([])
  for (const name of ['RecentResultsOfMore.#byTask', 'Memory.live', 'Peers.#byNode'])
    expect(findLeaks(held(name, counts))).toHaveLength(1)
})

test('findLeaks lets the table of actors grow only in proportion to the process starts', () => {
  const actors = held('Actors.#names', [10, 20, 30, 40, 50])
  const withBoots = (...boots: number[]): HourlySample[] => [
    ...actors,
    ...held('Other.#map', [1, 1, 1, 1, 1], boots).map(sample => ({ ...sample, node: 2 })),
  ]
  expect(findLeaks(actors)).toHaveLength(1)
  expect(findLeaks(withBoots(1, 2, 2, 2, 2))).toHaveLength(1)
  expect(findLeaks(withBoots(20, 20, 20, 20, 20))).toHaveLength(1)
  expect(findLeaks(withBoots(1, 4, 7, 10, 13))).toEqual([])
  expect(findLeaks(withBoots(1, 4, 7, 3, 6))).toEqual([])
})

test('the limits checker reports hourly growth', () => {
  const history = new MeshHistory(new VirtualClock())
  history.tasks = new TaskHistory(0)
  history.tasks.hours.push(...held('timers', [5, 10, 15, 20, 25]))
  const said: string[] = []
  resourceLeakChecker.check(history, planMesh({ seed: 1, mix: 'task-calm', minutes: 300 }), text =>
    said.push(text),
  )
  expect(said).toEqual(['n1 in boot 1 has more timers from hour to hour: 5 10 15 20 25'])
})
