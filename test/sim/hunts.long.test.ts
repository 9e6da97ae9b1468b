/** Tests mutant hunts, which run seeds until a checker detects an injected bug. */

import { describe, expect, test } from 'vitest'
import { type HuntResult, type HuntTarget, runHunts, selectTargets } from '../../sim/hunts.ts'

const OPTIONS = { minutes: 1, isMesh: false, nodes: undefined, mutant: undefined }

/** Returns a fake mutant that is detected in the given seeds. */
function quarry(found: readonly number[], asked: number[] = []): HuntTarget {
  return {
    kind: 'node',
    name: 'a bug',
    breaks: 'what is whole',
    async hunt(first, seeds): Promise<HuntResult> {
      for (let seed = first; seed < first + seeds; seed++) {
        asked.push(seed)
        if (found.includes(seed)) return { seeds: seed - first + 1, by: `a judge in seed ${seed}` }
      }
      return { seeds, by: undefined }
    },
  }
}

describe('several hunts for one bug', () => {
  test('use disjoint seeds and report their median', async () => {
    const asked: number[] = []
    const { hunts, median } = await runHunts(quarry([3, 11, 25], asked), 1, 10, 3)
    expect(hunts.map(({ seeds }) => seeds)).toEqual([3, 1, 5])
    expect(median).toBe(3)
    expect(new Set(asked).size).toBe(asked.length)
  })

  test('have no median where one of them found nothing', async () => {
    const { hunts, median } = await runHunts(quarry([3]), 1, 10, 2)
    expect(hunts.map(({ by }) => by)).toEqual(['a judge in seed 3', undefined])
    expect(median).toBeUndefined()
  })
})

test('there are at least 25 mutants of three kinds, each with a description', () => {
  const all = selectTargets(OPTIONS)
  expect(new Set(all.map(({ kind }) => kind))).toEqual(new Set(['node', 'mesh', 'replication']))
  expect(new Set(all.map(({ name }) => name)).size).toBeGreaterThanOrEqual(25)
  expect(new Set(all.map(({ kind, name }) => `${kind} ${name}`)).size).toBe(all.length)
  for (const { breaks } of all) expect(breaks).not.toBe('')
  expect(new Set(selectTargets({ ...OPTIONS, isMesh: true }).map(({ kind }) => kind))).toEqual(
    new Set(['mesh']),
  )
})

test.each(['early-clock', 'follow-up not relayed'])(
  'the mutant %s can be selected by name and is detected',
  async name => {
    const [found, ...more] = selectTargets({ ...OPTIONS, mutant: name })
    expect(more).toEqual([])
    const { median } = await runHunts(found as HuntTarget, 1, 10, 1)
    expect(median).toBeGreaterThan(0)
  },
)
