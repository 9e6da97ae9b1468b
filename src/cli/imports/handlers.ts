/**
 * Detects handler name collisions in an import. For example, two queues may each have jobs named `send` that different
 * code processes.
 */

import type { TaskView } from '../../model/task/views.ts'
import { type FieldWarning, safeName, type TaskDraft } from './reading.ts'

const QUEUE_TAG_PREFIX = 'queue:'

export function queueTag(queue: string): string {
  return `${QUEUE_TAG_PREFIX}${safeName(queue)}`.slice(0, 64)
}

export class HandlerNames {
  readonly #consumersByHandler = new Map<string, Set<string>>()
  /** Queue tags by handler. Earlier imports count too, because queues can be imported one at a time. */
  readonly #queueTagsByHandler = new Map<string, Set<string>>()

  constructor(drafts: readonly TaskDraft[], existing: Iterable<TaskView>) {
    for (const { options, consumer, queue } of drafts) {
      if (consumer !== undefined) add(this.#consumersByHandler, options.name, consumer)
      if (queue !== undefined) add(this.#queueTagsByHandler, options.name, queueTag(queue))
    }
    for (const { name, policy } of existing)
      for (const tag of policy.tags ?? [])
        if (tag.startsWith(QUEUE_TAG_PREFIX)) add(this.#queueTagsByHandler, name, tag)
  }

  /**
   * Chooses the handler name of an imported task. The name gets the queue as a prefix if several queues use it. `known`
   * is the same task from an earlier import, which keeps its handler name.
   */
  chooseName(
    { options, queue }: TaskDraft,
    known: TaskView | undefined,
  ): { name: string; remarks: FieldWarning[] } {
    const { name } = options
    const remarks = (reason: string): FieldWarning[] => [{ field: 'handler', reason }]
    const queues = [...(this.#queueTagsByHandler.get(name) ?? [])].map(tag =>
      tag.slice(QUEUE_TAG_PREFIX.length),
    )
    if (queue !== undefined) {
      const qualified = safeName(`${queue.replace(/[{}]/g, '')}.${name}`)
      if (known?.name === qualified) return { name: qualified, remarks: [] }
      if (queues.length > 1) {
        const own = known?.name === name ? name : qualified
        const reason = `is ${own}: the queues ${queues.join(', ')} each have jobs named ${name}`
        return { name: own, remarks: remarks(reason) }
      }
    }
    const consumers = [...(this.#consumersByHandler.get(name) ?? [])]
    const reason = `${name} is shared by imported tasks that had different targets: ${consumers.join(', ')}`
    return { name, remarks: consumers.length > 1 ? remarks(reason) : [] }
  }
}

function add(sets: Map<string, Set<string>>, key: string, value: string): void {
  sets.set(key, (sets.get(key) ?? new Set<string>()).add(value))
}
