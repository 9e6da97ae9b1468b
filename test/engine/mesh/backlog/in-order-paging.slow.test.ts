/** Ranges change their owner while FIFO sequences are in the store. */

import { expect, test } from 'vitest'
import { DEFAULT_OPTIONS } from '../../../../src/engine/config.ts'
import { StrictFixture } from '../strict/strict-fixture.ts'

const TENANTS = 270
const OPTIONS = {
  segmentChangesMax: 2,
  engine: { dispatcher: { ...DEFAULT_OPTIONS.dispatcher, queueMax: 8 }, backlogMax: 8 },
}

test.each(['at-least-once', 'exactly-once'])(
  '%s tenants keep their order across takeovers',
  async guarantee => {
    const starts = Array.from({ length: TENANTS }, (): string[] => [])
    const work = ({ payload, attempt }): void => {
      starts[payload % TENANTS].push(payload < TENANTS ? 'first' : 'second')
      if (payload < TENANTS && attempt === 1) throw new Error('not yet')
    }
    const bed = await StrictFixture.start({ work }, OPTIONS)
    const task = {
      name: 'work',
      inOrder: true,
      guarantee,
      retry: { kind: 'fixed', base: 70_000, jitter: false },
    }
    for (let at = 0; at < 2 * TENANTS; at += 30) {
      const batch = Array.from({ length: 30 }, (_, i) => ({
        ...task,
        payload: at + i,
        tenant: `t${(at + i) % TENANTS}`,
      }))
      await bed.done(bed.api.schedule(batch), 10_000)
    }
    const ordered = () => bed.nodes.map(({ engine }) => engine.execution.recordCache.orderedTasks)
    const expectPaged = (): void => {
      expect(ordered().reduce((sum, { waiting }) => sum + waiting, 0)).toBe(TENANTS)
      expect(Math.max(...ordered().map(each => each.sequencesInMemory))).toBe(OPTIONS.engine.backlogMax / 2)
    }
    await bed.advance(5000)
    expectPaged()
    bed.nodes[2].crash()
    await bed.advance(20_000)
    await bed.done(bed.nodes[2].start(), 10_000)
    await bed.advance(30_000)
    expectPaged()
    await bed.advance(35_000)
    expect(starts).toEqual(starts.map(() => ['first', 'first', 'second']))
    for (const { waiting, pager } of ordered()) expect([waiting, pager.pages.count]).toEqual([0, 0])
  },
)
