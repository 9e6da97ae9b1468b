/** Converts task records and history entries to the columns of the SQL views (docs/databases/sql.md). */

import type { Definition } from '../../model/task/definition.ts'
import { createdAtOf } from '../../model/task/definition.ts'
import { runIdOf } from '../../model/task/ids/ids.ts'
import type { Run, TaskRecord } from '../../model/task/record.ts'
import { recordKind } from '../../model/task/record-kind.ts'
import { deadRunOf } from '../../model/task/transitions.ts'
import { type MarkedError, withoutCrashMark } from '../runs/crashes/crash-marks.ts'
import { withoutCalendarMark } from '../runs/schedules/postponed-retries.ts'
import { parseStoredJson, storedPayloadOf } from '../runs/views.ts'
import { queueStateOf } from '../store/counts/group.ts'
import type { EndedRun } from '../store/history/ended-run.ts'
import type { RowColumns } from './source.ts'

/** The times that both a Date and PostgreSQL support, in epoch ms. */
const TIME_MIN = -2e14
const TIME_MAX = 8.64e15

/** The columns do not depend on the current time. The view shows a task as queued once `due_at` has passed. */
export function taskColumns(record: TaskRecord): RowColumns | 'absent' {
  const state = record.gone ? undefined : queueStateOf(record, Number.NEGATIVE_INFINITY)
  if (state === undefined) return 'absent'
  const { definition } = record
  const open = record.runs.filter(run => record.isOpen(run))
  const run = open[0] ?? deadRunOf(record)
  return {
    fields: {
      id: record.id,
      name: definition.name,
      state,
      priority: definition.policy.priority,
      recurring: definition.recurring,
      attempts: run?.attempt ?? 0,
      created_at: timeOf(createdAtOf(definition)),
      due_at: timeOf(
        Math.min(
          definition.when === undefined ? record.nextAt : Infinity,
          ...open.map(each => dueAtOf(record, each)),
        ),
      ),
    },
    documents: { ...labelsOf(definition), payload: storedPayloadOf(record), error: run && errorOf(run) },
  }
}

export function runColumns({
  taskId,
  name,
  life,
  firstLife,
  run,
  task,
  payload,
}: EndedRun): RowColumns | 'absent' {
  if (recordKind({ id: taskId, name }) !== 'task') return 'absent'
  return {
    fields: {
      id: runIdOf(taskId, life, firstLife, run.instant),
      task_id: taskId,
      name,
      state: run.state,
      attempts: run.attempt,
      scheduled_at: timeOf(run.instant),
      started_at: run.startedAt === 0 ? null : timeOf(run.startedAt),
      ended_at: timeOf(run.endedAt),
    },
    documents: {
      ...(task && labelsOf(task.definition)),
      payload,
      [run.state === 'completed' ? 'result' : 'error']: run.body,
    },
  }
}

function dueAtOf(record: TaskRecord, run: Run): number {
  return run.state === 'retrying' || run.state === 'waiting' ? record.resumeTimeOf(run) : run.instant
}

function labelsOf({ tenant, key, meta, policy: { tags } }: Definition): RowColumns['documents'] {
  return {
    tenant: jsonOf(tenant),
    key: jsonOf(key),
    tags: tags.length === 0 ? undefined : jsonOf(tags),
    meta: meta === undefined ? undefined : Buffer.from(meta),
  }
}

function errorOf({ body }: Run): Uint8Array | undefined {
  const error = withoutCalendarMark(body)
  return error.length === 0 ? undefined : jsonOf(withoutCrashMark(parseStoredJson(error) as MarkedError))
}

function jsonOf(value: unknown): Uint8Array | undefined {
  return value === undefined ? undefined : Buffer.from(JSON.stringify(value))
}

function timeOf(at: number): number | null {
  return at >= TIME_MIN && at <= TIME_MAX ? Math.floor(at) : null
}
