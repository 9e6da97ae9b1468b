/**
 * Detects tasks that are defined in code or in a crontab. The next start or import reverts dashboard edits to such
 * tasks.
 */

import type { JSX } from 'preact'
import { hashedSuffixStart } from '../../src/lib/id-generator.ts'
import type { TaskView } from '../../src/model/task/views.ts'
import { MANUAL_TAG } from './draft.ts'

/**
 * Assumes that a recurring task with an explicit ID comes from code or a crontab, unless its `origin` says otherwise.
 * Tasks from earlier versions have no origin, so only a tag identifies those created in the dashboard.
 */
export function isDefinedInCode({ id, schedule, policy, origin }: TaskView): boolean {
  const isElsewhere = origin === undefined || policy.tags.some(tag => tag.startsWith('crontab:'))
  return (
    schedule.kind !== 'at' && hashedSuffixStart(id) === 0 && !policy.tags.includes(MANUAL_TAG) && isElsewhere
  )
}

export function DefinedInCodeNote({ task }: { task: TaskView }): JSX.Element {
  const crontab = task.policy.tags.find(tag => tag.startsWith('crontab:'))
  return (
    <p class="note">
      {crontab === undefined ? (
        <>
          <b>This task appears to be defined in code.</b> The next application start reverts changes made
          here, so update the code as well.
        </>
      ) : (
        <>
          <b>This task is defined in a crontab.</b> The next import reverts changes made here, so update the
          crontab as well.
        </>
      )}
    </p>
  )
}
