/** `queues()` counts each task of a mesh once, and reports when it cannot. */

import { expect, test } from 'vitest'
import { DEFAULT_OPTIONS } from '../../../../src/engine/config.ts'
import { NO_TASKS, totalCounts } from '../../../../src/model/task/controls/queues.ts'
import { EXACTLY_ONCE, StrictFixture } from '../strict/strict-fixture.ts'

const OPTIONS = {
  segmentChangesMax: 2,
  engine: { dispatcher: { ...DEFAULT_OPTIONS.dispatcher, queueMax: 8 }, backlogMax: 8 },
}
const TOTALS = { ...NO_TASKS, scheduled: 30, queued: 90, dead: 30 }

async function filled(options = {}): Promise<StrictFixture> {
  const bed = await StrictFixture.start({}, { ...OPTIONS, ...options })
  bed.api.handle('failing', () => Promise.reject(new Error('down')))
  for (const task of [
    {},
    { after: '2s' },
    { after: '2s', ...EXACTLY_ONCE },
    { after: '1d' },
    { name: 'failing', retry: false as const },
  ])
    await bed.done(bed.api.schedule(Array.from({ length: 30 }, () => ({ name: 'work', ...task }))))
  await bed.advance(10_000)
  return bed
}

async function summaryOf(bed: StrictFixture, api = bed.api) {
  const list = await bed.done(api.queues())
  for (const { partial } of [list, ...list]) expect(partial).toBe(list.reasons.length > 0)
  return { ...totalCounts(list), reasons: list.reasons }
}

test('every node has the same counts through a crash and a return, and the metrics add up to them', async () => {
  const bed = await filled()
  const expectEverywhere = async (reasons: string[]) => {
    for (const { api } of bed.up) expect(await summaryOf(bed, api)).toEqual({ ...TOTALS, reasons })
    const dead = bed.up.flatMap(({ engine }) =>
      engine.metrics().filter(({ name }) => name === 'carillon_dead_tasks'),
    )
    expect(dead.reduce((sum, { samples }) => sum + Number(samples[0].value), 0)).toBe(TOTALS.dead)
  }
  await expectEverywhere([])
  bed.nodes[2].crash({ powerCut: true })
  expect(await summaryOf(bed)).toEqual({ ...TOTALS, reasons: ['Node n2 is unreachable.'] })
  await bed.advance(10_000)
  await expectEverywhere(['Node n2 is unreachable.'])
  await bed.restart(bed.nodes[2])
  await bed.settled()
  await bed.advance(5000)
  await expectEverywhere([])
})

test('an isolated node answers with a partial result', async () => {
  const bed = await filled()
  bed.isolate(bed.nodes[0])
  for (const ms of [0, 120_000]) {
    await bed.advance(ms)
    expect(await summaryOf(bed)).toMatchObject({
      dead: 30,
      reasons: expect.arrayContaining(['Node n1 is unreachable.', 'Node n2 is unreachable.']),
    })
  }
})

test('the tasks without a reachable replica are reported as omitted', async () => {
  const bed = await filled({ replicas: 1 })
  bed.nodes[2].crash({ powerCut: true })
  const { queued, reasons } = await summaryOf(bed)
  expect(queued).toBeLessThan(TOTALS.queued)
  expect(reasons).toEqual(['Node n2 is unreachable.', expect.stringMatching(/^The counts omit \d+ of/)])
})
