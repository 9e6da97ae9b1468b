/**
 * The stored result of a completed run. A handler has done its work when it returns, so a value that cannot be stored
 * does not fail the run. The reason is stored in place of the value, and only reading the result fails.
 *
 * The reason is JSON with a leading space. JSON.stringify never writes that space, so no result looks like a reason.
 * Older versions and the SQL views show the reason as the result.
 */

import { CarillonError } from '../../errors.ts'
import type { RunView } from './views.ts'

const SPACE = 0x20

/** Returns the text that is stored in place of a result. */
export function resultErrorText(why: string): string {
  return ` ${JSON.stringify({ resultError: `The handler completed, but its ${why}` })}`
}

/** Returns why a completed run's result was not stored, or undefined if `body` is the result. */
export function resultErrorOf(body: Uint8Array): string | undefined {
  if (body[0] !== SPACE) return undefined
  try {
    return (JSON.parse(new TextDecoder().decode(body)) as Pick<RunView, 'resultError'>).resultError
  } catch {
    return 'The stored result is corrupt.'
  }
}

/** Returns the run. Throws NO_RESULT if the handler returned a value that the run does not have. */
export function checkHasResult(run: RunView): RunView {
  if (run.resultError === undefined) return run
  throw new CarillonError('NO_RESULT', `Cannot read the result of run ${run.id}. ${run.resultError}`)
}
