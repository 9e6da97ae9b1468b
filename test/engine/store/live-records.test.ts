import { expect, test } from 'vitest'
import { LiveRecords } from '../../../src/engine/store/live-records.ts'
import type { Definition } from '../../../src/model/task/definition.ts'
import { Run, TaskRecord } from '../../../src/model/task/record.ts'

function add(live: LiveRecords<Run>, id: string, recurring: boolean): TaskRecord {
  const record = new TaskRecord(id, 0, 1, true, { at: 0, recurring } as Definition)
  live.set(id, record)
  return record
}

test.each(['failed', 'unknown'] as const)('a one-off task is listed only once its run is %s', state => {
  const live = new LiveRecords()
  const record = add(live, 'mail', false)
  const run = new Run(0, false)
  record.addRun(run)
  live.changed(record)
  expect([...live.recurringOrFailed()]).toEqual([])
  run.state = state
  live.changed(record)
  expect([...live.recurringOrFailed()]).toEqual([record])
})

test('a replaced or deleted record is not listed, even if it changes again', () => {
  const live = new LiveRecords()
  const records = [add(live, 'replaced', true), add(live, 'deleted', true)]
  expect([...live.recurringOrFailed()]).toEqual(records)
  add(live, 'replaced', false)
  live.delete('deleted')
  for (const record of records) live.changed(record)
  expect([...live.recurringOrFailed()]).toEqual([])
})
