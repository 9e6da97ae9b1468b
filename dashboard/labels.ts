/** A task's display label is its ID. Crontab tasks have hashed IDs, so they show their command instead. */

import { commandOf, isUserSuppliedId } from '../src/model/task/task-label.ts'
import type { TaskView } from '../src/model/task/views.ts'
import { shortJson } from './format.ts'

const LABEL_LENGTH_MAX = 120

export function isCrontabTask(id: string): boolean {
  return id.startsWith('crontab:') || id.startsWith('reboot:')
}

export function labelOf({ id, payload }: Pick<TaskView, 'id' | 'payload'>): string {
  const command = isUserSuppliedId(id) ? '' : commandOf(payload)
  return command === '' ? id : shortJson(command, LABEL_LENGTH_MAX)
}

/** The title of a task's page. The handler and the key replace an ID that the user did not choose. */
export function titleOf(task: Pick<TaskView, 'id' | 'name' | 'key' | 'payload'>): string {
  const { id, name, key } = task
  if (key !== undefined) return `${name}: ${shortJson(key, LABEL_LENGTH_MAX)}`
  const label = labelOf(task)
  if (label !== id || (isUserSuppliedId(id) && !id.includes('/'))) return label
  return name
}
