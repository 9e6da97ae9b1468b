/** Decides whether an older node can be trusted with a task's options. */

import { CarillonError } from '../../errors.ts'
import type { Definition } from '../task/definition.ts'
import { type Capability, taskConditionsError, usesTaskConditions } from './capabilities.ts'

/** A node with this capability supports all task options. */
export const LATEST_TASK_CAPABILITY: Capability = 'fan-out'

/** True if the task has an option that needs a capability. */
export function usesNewOptions(definition: Definition): boolean {
  return definition.policy.on !== undefined || usesTaskConditions(definition)
}

/** Returns the error for a task that needs a capability which is missing. */
export function unsupportedOptionError(
  definition: Definition,
  isMissing: (capability: Capability) => boolean,
): CarillonError | undefined {
  if (usesTaskConditions(definition) && isMissing('task-conditions')) return taskConditionsError(definition)
  if (definition.policy.on === undefined || !isMissing('fan-out')) return undefined
  return new CarillonError(
    'CONFLICT',
    'Cannot schedule a task with the `on` option while a node runs a Carillon version without that option. Upgrade all nodes first.',
    { field: 'on' },
  )
}
