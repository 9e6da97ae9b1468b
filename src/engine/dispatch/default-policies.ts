/** Applies the handler defaults that workers have announced to the policies of tasks. */

import type { Definition } from '../../model/task/definition.ts'
import { isHostQueue } from '../../model/task/hosts/hosts.ts'
import { type AnnouncedDefaults, applicableDefaults } from '../../model/task/policy/handler-defaults.ts'
import type { Policy } from '../../model/task/policy/policy.ts'
import { handlerOf } from '../../model/task/policy/policy-text.ts'

interface QueueDefaults {
  readonly defaults: AnnouncedDefaults
  /** The effective policy for each stored policy. Tasks with equal options share one policy object. */
  readonly policies: WeakMap<Policy, Policy>
}

export class DefaultPolicies {
  readonly #byQueue = new Map<string, QueueDefaults>()

  of(queue: string): AnnouncedDefaults | undefined {
    return this.#declaredFor(queue)?.defaults
  }

  /** Returns true if the queue's defaults have changed. */
  declare(queue: string, defaults: AnnouncedDefaults | undefined): boolean {
    if (JSON.stringify(defaults) === JSON.stringify(this.of(queue))) return false
    if (defaults === undefined) this.#byQueue.delete(queue)
    else this.#byQueue.set(queue, { defaults, policies: new WeakMap() })
    return true
  }

  policyOf(definition: Definition): Policy {
    const { policy } = definition
    const declared = this.#byQueue.size === 0 ? undefined : this.#declaredFor(definition.queue)
    // The clean-up of a cancelled workflow has fixed options.
    if (declared === undefined || definition.extras?.cleansUp !== undefined) return policy
    let effective = declared.policies.get(policy)
    if (effective === undefined) {
      effective = { ...policy, ...applicableDefaults(policy, declared.defaults) }
      declared.policies.set(policy, effective)
    }
    return effective
  }

  /** Returns the handler that runs after a permanent failure of the task, if any. */
  failureHookOf({ policy, name, queue }: Definition): string | undefined {
    // The queue of a task with `on` belongs to the built-in workflow.
    return (policy.onFailure ?? this.of(policy.on === undefined ? queue : name)?.onFailure) || undefined
  }

  #declaredFor(queue: string): QueueDefaults | undefined {
    return this.#byQueue.get(queue) ?? (isHostQueue(queue) ? this.#byQueue.get(handlerOf(queue)) : undefined)
  }
}
