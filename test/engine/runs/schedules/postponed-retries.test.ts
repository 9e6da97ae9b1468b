import { expect, test } from 'vitest'
import { LiveRun } from '../../../../src/engine/runs/live-run.ts'
import {
  waitsForCalendar,
  withCalendarMark,
} from '../../../../src/engine/runs/schedules/postponed-retries.ts'
import { runView } from '../../../../src/engine/runs/views.ts'
import { TaskRecord } from '../../../../src/model/task/record.ts'
import { postponeRun } from '../../../../src/model/task/transitions.ts'
import { definition } from '../../store/fixture.ts'

test.each([
  { title: 'an error', error: { name: 'Error', message: 'No route.' } },
  { title: 'no error', error: undefined },
])('a retry with $title waits for its calendars, and its view hides the mark', ({ error }) => {
  const record = new TaskRecord<LiveRun>('task', 0, 1, true, definition('task'))
  const run = new LiveRun(record, 0, false)
  Object.assign(run, { attempt: 1, body: Buffer.from(JSON.stringify(error) ?? '') })
  for (const until of [1000, 2000]) {
    run.state = 'queued'
    run.body = withCalendarMark(run)
    postponeRun(run, until)
    expect(waitsForCalendar(run)).toBe(true)
    expect(runView(record, run, 'task@0').error).toEqual(error)
  }
})
