/**
 * Applying journaled changes must produce the same bytes as the transitions that created them
 * (src/model/task/transitions.ts). This allows a change to be prepared on a copy and applied after its commit.
 */

import fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { hasEnded } from '../../../src/model/task/merge.ts'
import type { TaskRecord } from '../../../src/model/task/record.ts'
import { StoreFixture } from './fixture.ts'
import { save } from './mesh-states.ts'
import { TaskDriver, VERBS, type Verb } from './task-driver.ts'

const ID = 'task'
type Step = readonly [verb: Verb | 'fresh actor', recurring: boolean, pick: number]

/** A store that writes, and one that gets its changes. */
class Pair {
  readonly writer = new StoreFixture({ ranges: 1, replicated: true }, 'writer')
  readonly other = new StoreFixture({ ranges: 1, replicated: true }, 'other')
  readonly rooms = new TaskDriver(this.writer)
  changes = 0

  async open(): Promise<void> {
    await this.writer.open()
    await this.other.open()
    save(this.writer, 0)
    save(this.other, 0)
    this.writer.wrote = (range, bytes, _, { actor, n }) => {
      this.changes++
      const { tasks } = this.other
      expect(tasks.mesh.idOf(bytes)).toBe(ID)
      tasks.mesh.apply(range, tasks.actors.learn(this.writer.tasks.actors.startIdOf(actor)), n, bytes)
    }
  }

  carryOut([verb, recurring, pick]: Step): void {
    if (verb === 'fresh actor') this.writer.freshActor(0)
    else this.rooms.carryOut(verb, ID, recurring, pick)
  }

  compare(): void {
    expect(shown(this.other)).toEqual(shown(this.writer))
  }
}

/** Returns the record's fields and canonical form, with actor names instead of indexes. */
function shown({ tasks }: StoreFixture): object | undefined {
  const record = [...tasks.rangeRecords(0), ...tasks.mesh.endedRecordsIn(0)][0] as TaskRecord
  const named = (version: TaskRecord['timesVersion']): unknown =>
    version && `${version.rev} ${version.hlc} ${version.actor < 0 ? '-' : tasks.actors.nameOf(version.actor)}`
  const { life, rev, paused, cancelled, next, fired, lastAt, closed, ended, gone } = record
  return {
    ...{ life, rev, paused, cancelled, ended, fired, gone, hasEnded: hasEnded(record) },
    times: [next, lastAt, closed].map(String),
    versions: [record.version, record.pausedVersion, record.cancelVersion, record.timesVersion].map(named),
    closedBefore: record.closedBefore.map(each => `${named(each.version)} ${each.closed}`).sort(),
    runs: record.runs
      .map(run => `${run.instant} ${run.manual} ${run.state} ${run.attempt} ${named(run.version)} ${run.n}`)
      .sort(),
    canonical: tasks.mesh.canonical(record),
  }
}

describe('a change that was journaled', () => {
  test("reproduces the writer's record exactly for any sequence of operations", async () => {
    let compared = 0
    const seen = new Set<string>()
    const verb = fc.constantFrom(...VERBS, 'fresh actor' as const)
    const step = fc.tuple(verb, fc.boolean(), fc.nat(5))
    await fc.assert(
      fc.asyncProperty(fc.array(step, { minLength: 10, maxLength: 60 }), async steps => {
        const pair = new Pair()
        await pair.open()
        for (const each of steps) {
          const before = pair.changes
          pair.carryOut(each)
          // Skip the comparison while the writer has state that it has not journaled.
          if (pair.changes === before || pair.rooms.isAhead(ID)) continue
          pair.compare()
          compared++
          seen.add(each[0])
        }
      }),
      { seed: 20_251_127, numRuns: 1000 },
    )
    expect(compared).toBeGreaterThan(3000)
    expect(seen.size).toBeGreaterThan(10)
  })
})
