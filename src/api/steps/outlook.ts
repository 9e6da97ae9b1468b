/** A replay check stops at the first call that has no stored result. This file predicts from the source what would happen after that call. */

import type { StepEntry } from '../../model/task/steps/entries.ts'
import { keyOf, numbered } from '../../model/task/steps/keys.ts'
import type { Steps } from '../../model/task/steps.ts'
import { FunctionSource, startsChildren } from './handler-source.ts'
import type { KeptSteps } from './replayed-steps.ts'
import { sleepCall, waitCall } from './wait-calls.ts'
import type { WaitIdentity } from './wait-identity.ts'

/** The call at which the check has stopped. */
export interface Stop {
  readonly name: string
  readonly isNew: boolean
  readonly added: boolean
  /** The sources of the calling functions. Slow. */
  sources(): readonly string[]
}

export interface Outlook {
  readonly at: string
  readonly isNew: boolean
  /** Recorded entries that the handler has not replayed and that its source does not mention. */
  readonly left: readonly StepEntry[]
  /** A stored sleep or wait that a later call would find, although it may belong to a removed call. */
  readonly doubtful?: StepEntry | undefined
}

export function predict(
  stop: Stop | undefined,
  steps: Steps,
  kept: KeptSteps,
  identity: WaitIdentity,
): Outlook {
  if (stop === undefined) return { at: '', isNew: false, left: [] }
  const { name: at, isNew, added } = stop
  const sleepNumber = kept.numbers.seriesOf('sleep', 'sleep').next
  const sleep = steps.get('sleep', keyOf('sleep', 'sleep', sleepNumber))
  const unasked = kept.unasked()
  if (sleep === undefined && unasked.length === 0) return { at, isNew, left: [] }

  const sources = stop.sources()
  const functions = sources.map(source => new FunctionSource(source))
  // Most calls of `all` have no name.
  const expectsChildren = isNew && sources.some(startsChildren)
  const left = kept
    .unasked(kept.leftOver.unnamed(sources))
    .filter(({ kind }) => kind !== 'all' || !expectsChildren)
  const next = !isNew ? 'stored' : added ? 'added' : 'new'

  const [duration] = functions.flatMap(({ unnamedSleeps }) => unnamedSleeps[sleepNumber - 1] ?? [])
  if (sleep !== undefined && duration !== undefined && identity.wouldDoubt(sleepCall(duration), sleep, next))
    return { at, isNew, left, doubtful: sleep }
  const doubtful = unasked.find(entry => {
    const [name, count] = numbered(entry.key)
    if (entry.kind !== 'wait' || entry.key !== keyOf('wait', name, count)) return false
    const calls = functions.flatMap(each => each.callsOf('wait', name))
    return (
      calls.length > 0 &&
      calls.every(({ kind }) => kind === 'wait') &&
      identity.wouldDoubt(waitCall(name), entry, next)
    )
  })
  return { at, isNew, left, doubtful }
}
