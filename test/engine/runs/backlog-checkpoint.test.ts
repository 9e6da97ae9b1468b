/** A damaged checkpoint is either ignored, or gives lanes that the scan can complete. */

import { expect, test } from 'vitest'
import { below, pickOf, SeededRandom } from '../../../sim/seeded-random.ts'
import { decodeCheckpoint } from '../../../src/engine/runs/backlog-checkpoint.ts'
import { Lanes } from '../../../src/engine/runs/backlog-lanes.ts'
import { FifoPriorities } from '../../../src/engine/runs/in-order-priorities.ts'
import { toChecksummedJson } from '../../../src/lib/checksum.ts'
import { NEVER } from '../../../src/model/task/record.ts'

const META = { reportsFrom: 1 }
const LEVEL = { queue: 'work', priority: 0, lanes: [['a', 900], [3, 800], ['']] }
const CHECKPOINT = {
  boot: 2,
  at: 1000,
  ids: ['x', 'y'],
  levels: [LEVEL, { ...LEVEL, priority: 5 }],
  fifoLevels: [{ queue: 'work', priority: 5, lastAt: 900.5 }],
}
const ODD_VALUES = [undefined, null, true, -1, 0, 0.5, 1e300, '', 'a', [], [[]], [null], {}, LEVEL]

test('a changed byte invalidates the checkpoint', () => {
  const bytes = toChecksummedJson(CHECKPOINT)
  expect(decodeCheckpoint(bytes, META)).toEqual(CHECKPOINT)
  for (let at = 0; at < bytes.length; at++) {
    expect(decodeCheckpoint(bytes.with(at, bytes[at] ^ 1), META)).toBeUndefined()
    expect(decodeCheckpoint(bytes.subarray(0, at), META)).toBeUndefined()
  }
})

test('no lane or priority floor of a fuzzed checkpoint outlasts the scan', () => {
  const random = new SeededRandom('checkpoints')
  const dispatcher = { isTenantPaused: () => false, attachTail() {}, detachTail() {} }
  const outcomes = new Set()
  for (let i = 0; i < 3000; i++) {
    const value = JSON.parse(JSON.stringify(CHECKPOINT), (_, part) =>
      below(random, 20) === 0 ? pickOf(random, ODD_VALUES) : part,
    )
    const checkpoint = decodeCheckpoint(toChecksummedJson(value ?? null), META)
    outcomes.add(checkpoint === undefined)
    if (checkpoint === undefined) continue
    const lanes = new Lanes(4, { dispatcher: () => dispatcher, requestTurnEnd() {} })
    lanes.restore(checkpoint)
    lanes.start()
    lanes.scanAdvanced(NEVER)
    expect(lanes.count).toBe(0)
    const floorCounts = []
    const priorities = new FifoPriorities(floors => floorCounts.push(floors.size))
    for (const { queue, priority, lastAt } of checkpoint.fifoLevels) priorities.add(queue, priority, lastAt)
    priorities.advance(NEVER)
    expect(floorCounts).toEqual([0])
  }
  expect(outcomes.size).toBe(2)
})
