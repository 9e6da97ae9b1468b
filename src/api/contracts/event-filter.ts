/** Validates event filters. This is separate from model/wire/events.ts, so that the engine thread does not load the validators. */

import { invalid } from '../../model/task/options/invalid-input.ts'
import { checkName } from '../../model/task/options/validate.ts'
import { EVENT_TYPES, type EventFilter } from '../../model/wire/events.ts'

/** Returns the filter, or throws INVALID. */
export function checkedFilter(filter: EventFilter): EventFilter {
  const { types, name, tag } = filter
  const areTypes = Array.isArray(types) && types.every(type => type === 'gap' || EVENT_TYPES.includes(type))
  if (types !== undefined && !areTypes) throw invalid('types', types, `an array of ${EVENT_TYPES.join(', ')}`)
  if (name !== undefined) checkName(name, 'name')
  if (tag !== undefined && typeof tag !== 'string') throw invalid('tag', tag, 'a string')
  return filter
}
