/** A saga is cancelled at its new owner while its attempt still runs at the former owner. */

import { describe, expect, test } from 'vitest'
import { idsOf, StrictFixture } from '../strict/strict-fixture.ts'

const IDS = idsOf('trip', 12)
const STEP_MS = 30_000
/** A result of this length is stored in chunks. */
const LARGE = 270_000

describe.each([
  ['at-least-once', 3],
  ['at-least-once', 1],
  ['exactly-once', 3],
  ['exactly-once', 1],
] as const)('%s with %i replicas', (guarantee, replicas) => {
  test.each([
    ['during the first step', 0, 10_000],
    ['during a later step', 1, 10_000],
    ['just before the first step ends', 0, 20],
    ['just after a later step has ended', 1, -20],
  ])('a cancel %s compensates every completed step', async (_, slowStep, leadMs) => {
    const booked: string[] = []
    const undone: string[] = []
    let endsAt = 0
    const bed: StrictFixture = await StrictFixture.start(
      {
        trip: async (run, node) => {
          endsAt ||= bed.now + STEP_MS
          for (let step = 0; step < 5; step++) {
            const book = async (): Promise<string> => {
              if (step >= slowStep) await node.sleep(step === slowStep ? endsAt - bed.now : 3000)
              booked.push(`${run.taskId} ${step}`)
              return `${run.taskId} ${step}`.padEnd(leadMs > 1000 && step === slowStep ? LARGE : 0)
            }
            await run.step(`book ${step}`, book, { undo: booking => undone.push(booking.trim()) })
          }
        },
      },
      { replicas },
    )
    await bed.done(bed.api.schedule(IDS.map(id => ({ id, name: 'trip', guarantee }))), 10_000)
    await bed.advance(1000)
    for (const node of [bed.add(), bed.add()]) await bed.restart(node)
    await bed.advance(15_000)
    expect(bed.entered.some(({ task, node }) => bed.ownerOf(task).number !== node)).toBe(true)
    bed.slowLinks()
    await bed.advance(endsAt - leadMs - bed.now)
    await bed.done(Promise.all(IDS.map(id => bed.ownerOf(id).api.cancel(id))), 20_000)
    await bed.advance(80_000)
    expect(booked).toEqual(expect.arrayContaining(IDS.map(id => `${id} ${slowStep}`)))
    expect(undone.sort()).toEqual(booked.sort())
    expect(booked.filter(booking => booking.endsWith(' 4'))).toEqual([])
  })
})

test('a clean-up that moves to another node receives the late step, and its replicas stay equal', async () => {
  const undone: string[] = []
  const bed = await StrictFixture.start({
    trip: async (run, node) => {
      await run.step('quote', () => 1)
      await run.step('book', () => node.sleep(15_000), { undo: () => undone.push(run.taskId) })
    },
  })
  await bed.done(bed.api.schedule(IDS.map(id => ({ id, name: 'trip' }))), 10_000)
  await bed.advance(1000)
  await bed.done(Promise.all(IDS.map(id => bed.api.cancel(id))))
  for (const node of [bed.add(), bed.add()]) await bed.restart(node)
  await bed.advance(50_000)
  await bed.expectConverged()
  await bed.advance(20_000)
  expect(undone.sort()).toEqual(IDS.toSorted())
})
