/** The rollback of a cancelled saga starts when its attempt ends, also if another node has taken over the task. */

import { describe, expect, test } from 'vitest'
import { idsOf, StrictFixture } from '../strict/strict-fixture.ts'

const IDS = idsOf('trip', 6)
const STEP_MS = 25_000

describe.each(['at-least-once', 'exactly-once'] as const)('an %s saga', guarantee => {
  test.each([
    ['after the move, in a step that stops', false, true, ['car']],
    ['after the move, in a step that completes', false, false, ['car']],
    ['after the move, in its first step', false, false, []],
    ['before the move, in a step that completes', true, false, ['car']],
  ])('that is cancelled %s', async (_, isCancelledFirst, stops, earlier) => {
    const undone = new Map(IDS.map(id => [id, [] as string[]]))
    const bed = await StrictFixture.start({
      trip: async (run, node) => {
        const undo = (name: string): unknown => undone.get(run.taskId)?.push(name)
        for (const name of earlier) await run.step(name, () => name, { undo })
        const book = async (): Promise<string> => {
          await node.sleep(STEP_MS)
          if (stops) run.signal.throwIfAborted()
          return 'hotel'
        }
        await run.step('hotel', book, { undo })
      },
    })
    const cancel = (): Promise<unknown> => bed.done(Promise.all(IDS.map(id => bed.api.cancel(id))), 5000)
    const endsAt = bed.now + STEP_MS
    await bed.done(bed.api.schedule(IDS.map(id => ({ id, name: 'trip', guarantee }))))
    await bed.advance(1000)
    if (isCancelledFirst) await cancel()
    for (const node of [bed.add(), bed.add()]) await bed.restart(node)
    await bed.advance(15_000)
    expect(bed.entered.some(({ task, node }) => bed.ownerOf(task).number !== node)).toBe(true)
    if (!isCancelledFirst) await cancel()

    await bed.advance(endsAt - bed.now - 100)
    expect([...undone.values()].flat()).toEqual([])
    await bed.advance(6000)
    expect([...undone.values()]).toEqual(IDS.map(() => (stops ? earlier : ['hotel', ...earlier])))
  })
})
