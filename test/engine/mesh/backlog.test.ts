/** A backlog that does not fit in memory moves between the nodes together with its ranges. */

import { expect, test } from 'vitest'
import { DEFAULT_OPTIONS } from '../../../src/engine/config.ts'
import { StrictFixture } from './strict-fixture.ts'

const OPTIONS = {
  segmentChangesMax: 2,
  engine: {
    dispatcher: { ...DEFAULT_OPTIONS.dispatcher, queueMax: 8 },
    backlogMax: 8,
    dueLoader: { ...DEFAULT_OPTIONS.dueLoader, loadedMax: 100, pageMax: 10 },
  },
}
/** Each range has more tasks than the first page of a scan, so that a new owner also uses their summaries. */
const TASKS = 800

test.each([
  ['at-least-once', false],
  ['exactly-once', false],
  ['at-least-once', true],
])(
  '%s tasks are counted once and run once after their ranges have moved (inOrder: %s)',
  async (guarantee, inOrder) => {
    const bed = await StrictFixture.start({}, OPTIONS)
    const expectWaiting = async (count: number) => {
      await bed.advance(20_000)
      expect(bed.up.reduce((sum, { engine }) => sum + engine.status.runs.queued, 0)).toBe(count)
      for (const { engine } of bed.up) expect(engine.status.tasks.inMemory).toBeLessThan(150)
    }
    for (let at = 0; at < TASKS; at += 50) {
      const taskOf = (i: number) => ({
        name: 'work',
        tenant: `t${i % 10}`,
        payload: at + i,
        guarantee,
        inOrder,
      })
      await bed.done(bed.api.schedule(Array.from({ length: 50 }, (_, i) => taskOf(i))))
    }
    await expectWaiting(TASKS)
    bed.nodes[2].crash()
    await expectWaiting(TASKS)
    await bed.restart(bed.nodes[2])
    await bed.settled()
    await expectWaiting(TASKS)

    const started: number[] = []
    for (const { api } of bed.up) api.handle('work', run => void started.push(run.payload as number))
    await expectWaiting(0)
    const all = Array.from({ length: TASKS }, (_, i) => i)
    const compare = (a: number, b: number) => (inOrder ? (a % 10) - (b % 10) : a - b)
    expect(started.sort(compare)).toEqual(all.sort(compare))
  },
)
