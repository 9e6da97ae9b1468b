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
