/** Converts crontab lines and their stored tasks to entries of the command allowlist. */

import type { CommandPayload, CrontabJob } from '../../model/task/allowed-commands.ts'
import type { TaskView } from '../../model/task/views.ts'
import type { CrontabTasks } from '../crontab/import-plan.ts'

/** `host` is the name of this node. */
export function jobsOfLines(
  crontab: string,
  { lines, reboots }: Pick<CrontabTasks, 'lines' | 'reboots'>,
  host: string,
): CrontabJob[] {
  return [
    ...lines.flatMap(({ id, command, written, options }) =>
      // A stored task can have the command's trailing whitespace.
      [...new Set([written, command])].map(text => ({
        crontab,
        payload: { ...options.payload, command: text },
        owner: { task: id, host },
      })),
    ),
    ...reboots.map(({ payload }) => ({ crontab, payload })),
  ]
}

/** Without `host`, the tasks may belong to the crontabs of other hosts. */
export function jobsOfTasks(crontab: string, tasks: readonly TaskView[], host?: string): CrontabJob[] {
  return tasks.map(({ id, payload }) => ({
    crontab,
    payload: (payload ?? {}) as CommandPayload,
    owner: host === undefined ? undefined : { task: id, host },
  }))
}
