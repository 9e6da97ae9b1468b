/** Decodes the report in which a node tells a task's owner about steps that the run's rollback may miss. */

import { CarillonError } from '../../../errors.ts'
import { ByteReader, tryDecode } from '../../../lib/bytes.ts'
import { type CancelledRun, Definition } from '../../../model/task/definition.ts'
import type { Steps } from '../../../model/task/steps/steps.ts'
import type { CallRequest } from '../../../model/wire/calls.ts'
import { decodeSteps, shiftToClock } from '../../../model/wire/steps.ts'
import { stepsOf } from './clean-ups.ts'

export type StepReport = CallRequest<'step-report'>

export interface ParsedReport {
  readonly request: StepReport
  /** The definition of the run's first cleanup task. */
  readonly definition: Definition
  readonly of: CancelledRun
  readonly steps: Steps
}

/** Throws INVALID if the report is malformed. */
export function parseReport(request: StepReport, now: number): ParsedReport {
  const bytes = new Uint8Array(Buffer.from(request.cleanUp, 'base64'))
  const definition = tryDecode(() => new Definition(new ByteReader(bytes), bytes.length))
  const of = definition?.extras?.cleansUp
  if (definition === undefined || of?.task !== request.id) throw malformedError(request.id)
  return { request, definition, of, steps: parseSteps(request.id, request.steps, now) }
}

export function parseSteps(taskId: string, base64: string, now: number): Steps {
  const message = tryDecode(() => decodeSteps(Buffer.from(base64, 'base64')))
  if (message === undefined) throw malformedError(taskId)
  const entries = message.entries.map(entry => shiftToClock(entry, message.now, now))
  return stepsOf(message.generation, entries)
}

function malformedError(taskId: string): CarillonError {
  return new CarillonError('INVALID', `The reported steps of task "${taskId}" are malformed.`)
}
