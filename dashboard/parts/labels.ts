/** A task's display label is the ID that the user chose. Other tasks show their command, key or payload. */

import { backfillSourceOf } from '../../src/model/task/ids/ids.ts'
import type { FoundRun } from '../../src/model/task/search.ts'
import { commandOf, isUserSuppliedId } from '../../src/model/task/task-label.ts'
import type { TaskView } from '../../src/model/task/views.ts'
import { shortJson } from './format.ts'

const LABEL_LENGTH_MAX = 120

export function isCrontabTask(id: string): boolean {
  return id.startsWith('crontab:') || id.startsWith('reboot:')
}

type LabelledTask = Pick<TaskView, 'id' | 'key' | 'payload'>

export function labelOf({ id, key, payload }: LabelledTask): string {
  if (isChosenId(id) || backfillSourceOf(id) !== undefined) return id
  return shortJson(commandOf(payload) || key || payloadText(payload), LABEL_LENGTH_MAX) || id
}

export function labelOfRun({ task, payload }: FoundRun): string {
  return labelOf({ id: task, payload })
}

/** Returns the payload to show beside the label, or '' if the label already shows the payload. */
export function payloadBeside(label: string, payload: unknown): string {
  const text = shortJson(commandOf(payload) || payloadText(payload), LABEL_LENGTH_MAX)
  return text === label ? '' : text
}

/** The title of a task's page. The handler and the key replace an ID that the user did not choose. */
export function titleOf({ id, name, key, payload }: LabelledTask & Pick<TaskView, 'name'>): string {
  if (key !== undefined) return `${name}: ${shortJson(key, LABEL_LENGTH_MAX)}`
  return isChosenId(id) ? id : shortJson(commandOf(payload), LABEL_LENGTH_MAX) || name
}

function isChosenId(id: string): boolean {
  return isUserSuppliedId(id) && !id.includes('/')
}

function payloadText(payload: unknown): string {
  return payload == null ? '' : JSON.stringify(payload)
}
