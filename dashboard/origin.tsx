/** Who defines a task: what a program schedules at its start it puts back as it was, whatever was changed here. */

import type { JSX } from 'preact'
import { rangePartOf } from '../src/lib/id-generator.ts'
import type { TaskView } from '../src/model/task/views.ts'
import { BY_HAND } from './draft.ts'

/**
 * A program schedules again what recurs, by the id that it chose, and a crontab its lines. The node knows what was made in another way; of
 * tasks from earlier versions only those that were made here are known, by a tag.
 */
export function isOfProgram({ id, schedule, policy, origin }: TaskView): boolean {
  const isElsewhere = origin === undefined || policy.tags.some(tag => tag.startsWith('crontab:'))
  return schedule.kind !== 'at' && rangePartOf(id) === 0 && !policy.tags.includes(BY_HAND) && isElsewhere
}

export function ProgramNote({ task }: { task: TaskView }): JSX.Element {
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
