/** Helpers for tests of strict tasks in a simulated mesh. */

import { expect, onTestFinished } from 'vitest'
import { rangeOf } from '../../../../src/lib/hash.ts'
import type { StagedKind } from '../../../../src/model/task/staged.ts'
import { type FixtureNode, MeshFixture, type MeshFixtureOptions, RANGES } from '../fixture.ts'

export type FixtureHandlers = Record<string, NonNullable<Parameters<MeshFixture['handle']>[1]>>

export const EXACTLY_ONCE = { guarantee: 'exactly-once' } as const
export const AT_MOST_ONCE = { guarantee: 'at-most-once' } as const

export class StrictFixture extends MeshFixture {
  /** Starts three nodes, which end with the test. */
  static async start(handlers: FixtureHandlers, options: MeshFixtureOptions = {}): Promise<StrictFixture> {
    const bed = new StrictFixture(3, { routed: true, ...options })
    onTestFinished(() => {
      for (const node of bed.up) node.crash()
      expect(bed.failures).toEqual([])
    })
    for (const [name, act] of Object.entries(handlers)) bed.handle(name, act)
    await bed.found()
    return bed
  }

  /** The API of a running node. */
  get api(): FixtureNode['api'] {
    return (this.up[0] as FixtureNode).api
  }

  othersThan(node: FixtureNode): [FixtureNode, FixtureNode] {
    return this.nodes.filter(each => each !== node) as [FixtureNode, FixtureNode]
  }

  /** Gives all links a latency of 40 ms, so that a commit takes long enough to race with. */
  slowLinks(): void {
    this.switch.disturb(this.switch.hosts, this.switch.hosts, { slower: 400 })
  }

  /** Ends all partitions, and lets the replicas catch up. */
  async heal(): Promise<void> {
    this.switch.heal()
    await this.settled()
    await this.advance(15_000)
  }

  async until(condition: () => boolean, limitMs = 30_000): Promise<void> {
    await this.clock.runUntil(condition, limitMs)
    expect(condition(), String(condition)).toBe(true)
  }

  /** Makes the task's owner discard its drafts and acquire the next epoch. */
  renewEpoch(id: string): void {
    this.ownerOf(id).engine.mesh?.ranges.strict?.renew(rangeOf(id, RANGES))
  }

  async resultOf(id: string): Promise<unknown> {
    const { state, result } = await this.done(this.api.result(id), 120_000)
    expect(state, id).toBe('completed')
    return result
  }

  /** The attempt numbers with which the task's handler was invoked. */
  attemptsOf(id: string): number[] {
    return this.entered.filter(({ task }) => task === id).map(({ attempt }) => attempt)
  }

  /** The ids of the live records on all running nodes, hidden ones included. With `kind`, only the staged records of that kind. */
  async storedIds(kind?: StagedKind): Promise<string[]> {
    const inspections = this.up.flatMap(({ engine }) =>
      Array.from({ length: RANGES }, (_, range) => engine.mesh?.ranges.inspect(range)),
    )
    const ids = (await this.done(Promise.all(inspections))).flatMap(each => [...(each?.records.keys() ?? [])])
    return [...new Set(ids)].filter(id => kind === undefined || id.includes(`>${kind}.`)).sort()
  }
}

export function idsOf(prefix: string, count: number): string[] {
  return Array.from({ length: count }, (_, i) => `${prefix}-${i}`)
}
