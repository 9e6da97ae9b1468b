/** Remembers the tasks that have a `doneBy` deadline, because a waiting task can leave memory before its deadline. */

import type { Definition } from '../../model/task/definition.ts'
import type { Run, TaskRecord } from '../../model/task/record.ts'

/** Further tasks are checked only when their runs end. */
const TASKS_MAX = 100_000

export class DeadlineTasks {
  /** When each task next needs a check, in epoch ms. The least recently checked task comes first. */
  readonly checkAt = new Map<string, number>()
  /** Called when a run with a deadline ends. Set by the alerts. */
  onRunEnded: ((definition: Definition, run: Run) => void) | undefined

  /** Notes that a task has been loaded or changed. */
  observe({ id, definition, gone }: Pick<TaskRecord<Run>, 'id' | 'definition' | 'gone'>): void {
    if (definition.policy.doneBy === undefined) return
    if (gone) this.checkAt.delete(id)
    else if (this.checkAt.size < TASKS_MAX || this.checkAt.has(id)) this.checkAt.set(id, 0)
  }

  runEnded(definition: Definition, run: Run): void {
    if (definition.policy.doneBy === undefined) return
    if (!definition.recurring) this.checkAt.delete(definition.id)
    this.onRunEnded?.(definition, run)
  }
}
