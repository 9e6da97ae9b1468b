/** An owner can receive a staged record in a range copy, and process it before the other replicas have it. */

import { expect, test } from 'vitest'
import { encodeReport } from '../../../../src/engine/runs/strict/report.ts'
import { writeStagedItem } from '../../../../src/engine/store/strict/staged-records.ts'
import { rangeOf } from '../../../../src/lib/hash.ts'
import { RANGES } from '../fixture.ts'
import { EXACTLY_ONCE, StrictFixture } from './strict-fixture.ts'

const RANGE = rangeOf('t', RANGES)
const TASK = { id: 't', name: 'work', after: '1h', ...EXACTLY_ONCE }
const REPORT = {
  task: 't',
  handler: 'work',
  run: 't@1',
  event: { kind: 'lost' },
  fence: 1,
  attempt: 1,
  enteredAt: 0,
}

/** Returns the report's writer, which is isolated. */
async function interruptCopyOfReport(bed) {
  await bed.done(bed.api.schedule(TASK))
  const owner = bed.ownerOf('t')
  const [writer] = bed.othersThan(owner)
  bed.isolate(writer)
  await bed.advance(8000)
  const { store } = writer.engine.storage
  const [{ id }] = writeStagedItem(
    store,
    RANGE,
    { kind: 'report', key: 'k', bytes: encodeReport(REPORT) },
    bed.now,
  )
  owner.engine.storage.store.mesh.adopt(RANGE, store.mesh.encodeRecord(RANGE, id))
  await bed.advance(1500)
  return writer
}

test('a replica that receives the report late does not keep it', async () => {
  const bed = await StrictFixture.start({})
  await interruptCopyOfReport(bed)
  await bed.heal()
  expect(await bed.storedIds('report')).toEqual([])
  await bed.expectConverged()
})

test("the range keeps committing if the report's writer never returns", async () => {
  const bed = await StrictFixture.start({})
  const writer = await interruptCopyOfReport(bed)
  writer.crash()
  expect(await bed.done(bed.ownerOf('t').api.cancel('t'))).toBe(true)
  expect(await bed.storedIds('report')).toEqual([])
})
