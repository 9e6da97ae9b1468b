/**
 * Restores exported tasks with their runs, steps and timestamps. If a task with the same ID already exists, its
 * definition is scheduled like any other task instead.
 */

import { type CarillonError, isCarillonError } from '../../errors.ts'
import { ByteWriter } from '../../lib/bytes.ts'
import { inParallel } from '../../lib/in-parallel.ts'
import { type DefinitionInput, writeDefinition } from '../../model/task/definition.ts'
import { callerIdOfRun } from '../../model/task/ids/derived-ids.ts'
import {
  backfillSourceOf,
  findIdInSlot,
  hashSlotOfSequence,
  inOrderKey,
  isInHashSlot,
  keyedIdInSlot,
  NAME_PATTERN,
} from '../../model/task/ids/ids.ts'
import type { ExportedTask } from '../../model/task/options/export.ts'
import type { AnyTaskOptions } from '../../model/task/options/options.ts'
import { checkId, defineTask, type TaskDefaults } from '../../model/task/options/validate.ts'
import { keyCandidatesIn } from '../../model/task/policy/policy-text.ts'
import { quartzInterpretation } from '../../model/task/schedule/foreign/cron-fields.ts'
import type { CronSchedule } from '../../model/task/schedule/schedule.ts'
import type { TaskView } from '../../model/task/views.ts'
import type { EngineCalls } from '../calls/calls.ts'
import type { ScheduledBody } from '../contracts/common-calls.ts'

export interface ImportedTask {
  readonly line: ExportedTask
  readonly input: DefinitionInput
}

export interface ImportParts {
  readonly engineCalls: Pick<EngineCalls, 'change'>
  readonly task: (id: string, signal: AbortSignal | undefined) => Promise<TaskView | null>
  readonly schedule: (
    input: DefinitionInput,
    signal: AbortSignal | undefined,
  ) => Promise<ScheduledBody | CarillonError>
}

/** Validates one line of an export. Throws INVALID, using `at` to identify the line. */
export function importedTask(line: ExportedTask, defaults: TaskDefaults, at: string): ImportedTask {
  const { record, paused: _, occurrences: _fired, ...options } = line
  const { id, name, tenant, inOrder } = options
  const place = inOrder === true && tenant !== undefined ? hashSlotOfSequence(name, tenant) : undefined
  const isPlain = NAME_PATTERN.test(id ?? '') && (place === undefined || isInHashSlot(place, id ?? ''))
  if (isPlain)
    return {
      line,
      input: { ...defineExported(options, defaults, at), key: exportedKey(line, place, defaults) },
    }
  const input = defineExported({ ...options, id: undefined }, defaults, at)
  // The exported ID would fail validation, so it is set after the task is defined. It is either the generated ID of a
  // child task, or the ID of an `inOrder` task that version 0.1.0 put in the wrong hash range.
  const own = checkId(id)
  const keepsId = record !== undefined || place === undefined
  return {
    line,
    input: {
      ...input,
      isGenerated: false,
      id: keepsId ? own : findIdInSlot(place, n => `${own.slice(0, 190)}-${n}`),
    },
  }
}

/** A stored pattern can have numbered weekdays beside `?`, which a new task cannot. In that pattern, `?` means `*`. */
function defineExported(options: AnyTaskOptions, defaults: TaskDefaults, at: string): DefinitionInput {
  const { cron } = options
  if (typeof cron !== 'string' || quartzInterpretation(cron) === undefined)
    return defineTask(options, defaults, at)
  const input = defineTask({ ...options, cron: cron.replace('?', '*') }, defaults, at)
  return { ...input, schedule: { ...(input.schedule as CronSchedule), pattern: cron } }
}

/**
 * Finds the task's key, which only the exported record contains. An edited task would otherwise lose its
 * key. Searching the record avoids loading the engine's decoder. A payload can contain
 * a similar field, so the key must produce the task's ID.
 */
function exportedKey(
  { id, name, tenant, record }: ExportedTask,
  slot: number | undefined,
  defaults: TaskDefaults,
): string | undefined {
  if (record === undefined || !id?.startsWith('key-')) return undefined
  const idOf = (key: string): string =>
    slot === undefined
      ? defaults.idOfKey(name, key)
      : keyedIdInSlot(slot, defaults.idOfKey(name, inOrderKey(key, tenant)))
  return keyCandidatesIn(Buffer.from(record, 'base64').toString()).find(key => idOf(key) === id)
}

/** Imports the tasks and returns one result or error per task. */
export async function importEach(
  tasks: readonly ImportedTask[],
  parts: ImportParts,
  signal: AbortSignal | undefined,
): Promise<ReadonlyArray<ScheduledBody | CarillonError>> {
  const answers = new Map<ImportedTask, ScheduledBody | CarillonError>()
  await inParallel(tasks, async each => {
    const answer = await importOne(each, parts, signal).catch((error: unknown) => {
      if (!isCarillonError(error, 'INVALID') && !isCarillonError(error, 'CONFLICT')) throw error
      return error
    })
    answers.set(each, answer)
  })
  return tasks.map(each => answers.get(each) as ScheduledBody | CarillonError)
}

async function importOne(
  { line, input }: ImportedTask,
  { engineCalls, task, schedule }: ImportParts,
  signal: AbortSignal | undefined,
): Promise<ScheduledBody | CarillonError> {
  const { id, name } = input
  const { record, paused, occurrences: fired } = line
  const out = new ByteWriter(1024 + (input.payload?.length ?? 0))
  writeDefinition(out, input, callerIdOfRun(`import of ${id}`), 0)
  const definition = Buffer.from(out.view()).toString('base64')
  const { status, copies } = await engineCalls.change('restore', id, signal, {
    definition,
    record,
    paused,
    fired,
  })
  if (status !== 'known') return { id, name, status, copies }
  // Do not reschedule an existing backfill task, because it could run out of order or twice.
  if (backfillSourceOf(id) !== undefined && (await task(id, signal))?.state !== 'dead')
    return { id, name, status: 'exists', copies }
  // A repeated import must not run a dead letter again just because its key has expired.
  if (input.ifAbsent && isSameDeadLetter(await task(id, signal), input))
    return { id, name, status: 'exists', copies }
  // Pause the task first, so that the new schedule cannot trigger a run.
  const known = paused === true ? await task(id, signal) : null
  if (
    known !== null &&
    known.state !== 'paused' &&
    (known.nextAt !== null || (known.waitsFor?.length ?? 0) > 0)
  )
    await engineCalls.change('pause', id, signal)
  return schedule(input, signal)
}

function isSameDeadLetter(known: TaskView | null, { schedule }: DefinitionInput): boolean {
  if (known?.state !== 'dead') return false
  return known.schedule.kind !== 'at' || schedule.kind !== 'at' || known.schedule.at === schedule.at
}
