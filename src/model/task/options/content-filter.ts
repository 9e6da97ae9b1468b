/** Validates the `where` and `text` filters. */

import { isObject } from '../../../lib/json.ts'
import type { ContentFilter } from '../search.ts'
import { invalid } from './invalid-input.ts'

export const SEARCH_TEXT_LENGTH_MAX = 512
const CONDITIONS_MAX = 10
const FIELD_PATTERN =
  /^(?:(?:payload|result)(?:\.[^.]+)*|meta\..+|error\.(?:causes\.)?(?:message|name|code|status))$/s

/** Throws INVALID. An undefined value is an error, because ignoring the condition would select unrelated tasks. */
export function checkContentFilter({ where, text }: ContentFilter): void {
  if (text !== undefined && (!isShortString(text) || text === ''))
    throw invalid('text', text, `a string of 1 to ${SEARCH_TEXT_LENGTH_MAX} characters`)
  if (where === undefined) return
  const conditions = isObject(where) ? Object.entries(where) : []
  if (conditions.length === 0 || conditions.length > CONDITIONS_MAX)
    throw invalid(
      'where',
      where,
      `an object with 1 to ${CONDITIONS_MAX} fields, like { 'payload.customer': 'cust-5' }`,
    )
  for (const [field, value] of conditions) {
    if (!isShortString(field) || !FIELD_PATTERN.test(field))
      throw invalid(
        'where',
        field,
        'a field such as payload.customer, meta.requestId, result.total or error.message',
      )
    if (!(isShortString(value) || Number.isFinite(value) || typeof value === 'boolean' || value === null))
      throw invalid(
        `where.${field}`,
        value,
        `a string of up to ${SEARCH_TEXT_LENGTH_MAX} characters, a number, a boolean or null`,
      )
  }
}

function isShortString(value: unknown): boolean {
  return typeof value === 'string' && value.length <= SEARCH_TEXT_LENGTH_MAX
}
