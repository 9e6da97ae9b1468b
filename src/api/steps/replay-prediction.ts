/** A replay check stops at the first call that has no stored result. This file predicts from the source what would happen after that call. */

import type { StepEntry } from '../../model/task/steps/entries.ts'
import { parseStepKey, stepKeyOf } from '../../model/task/steps/keys.ts'
import type { Steps } from '../../model/task/steps/steps.ts'
import { FunctionSource, startsChildren } from './handler-source.ts'
import type { StepHistory } from './replayed-steps.ts'
import { sleepCall, waitCall } from './wait-calls.ts'
import type { WaitIdentity } from './wait-identity.ts'

/**
 * The first workflow call without a stored result. A replay check stops there, because it must not execute anything.
 */
export interface StopPoint {
  readonly name: string
  readonly isNew: boolean
  readonly added: boolean
  /** The sources of the calling functions. Slow. */
  sources(): readonly string[]
}

export interface ReplayPrediction {
  /** The name of the call at which the replay check stopped. */
  readonly at: string
  readonly isNew: boolean
  /** Recorded entries that the handler has not replayed and that its source does not mention. */
  readonly left: readonly StepEntry[]
  /**
   * A stored sleep or wait that would block the run, because it is unclear whether it belongs to a later call or to a
   * call that was removed.
   */
  readonly doubtful?: StepEntry | undefined
}

export function predictReplay(
  stop: StopPoint | undefined,
  steps: Steps,
  history: StepHistory,
  identity: WaitIdentity,
): ReplayPrediction {
  if (stop === undefined) return { at: '', isNew: false, left: [] }
  const { name: at, isNew, added } = stop
  const sleepNumber = history.numbers.seriesOf('sleep', 'sleep').next
  const sleep = steps.get('sleep', stepKeyOf('sleep', 'sleep', sleepNumber))
  const unreplayed = history.missingCalls()
  if (sleep === undefined && unreplayed.length === 0) return { at, isNew, left: [] }

  const sources = stop.sources()
  const functions = sources.map(source => new FunctionSource(source))
  // `run.all()` calls usually have no name to search for. If the source contains any such call, assume that it will
  // replay the stored child tasks.
  const expectsChildren = isNew && sources.some(startsChildren)
  const left = history
    .missingCalls(history.unreplayed.missingFromSource(sources))
    .filter(({ kind }) => kind !== 'all' || !expectsChildren)
  const next = !isNew ? 'stored' : added ? 'added' : 'new'

  const [duration] = functions.flatMap(({ unnamedSleeps }) => unnamedSleeps[sleepNumber - 1] ?? [])
  if (
    sleep !== undefined &&
    duration !== undefined &&
    identity.wouldBeAmbiguous(sleepCall(duration), sleep, next)
  )
    return { at, isNew, left, doubtful: sleep }
  const doubtful = unreplayed.find(entry => {
    const [name, count] = parseStepKey(entry.key)
    if (entry.kind !== 'wait' || entry.key !== stepKeyOf('wait', name, count)) return false
    const calls = functions.flatMap(each => each.callsOf('wait', name))
    return (
      calls.length > 0 &&
      calls.every(({ kind }) => kind === 'wait') &&
      identity.wouldBeAmbiguous(waitCall(name), entry, next)
    )
  })
  return { at, isNew, left, doubtful }
}
