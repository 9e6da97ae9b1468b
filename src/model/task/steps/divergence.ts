/**
 * Remembers both results of the calls that two attempts have completed differently. A merge keeps one result. A step
 * that followed the other result can be undone only by a replay with that result (engine/runs/steps/late-steps.ts).
 */

import { CALL_KINDS, type StepEntry } from './entries.ts'

export class Divergence {
  /** The steps that had completed here before the first differing result arrived. */
  readonly #localSteps = new Set<string>()
  readonly #results = new Map<string, readonly [local: StepEntry, remote: StepEntry]>()

  constructor(local: Iterable<StepEntry>) {
    for (const { kind, key, state } of local)
      if (kind === 'step' && state === 'done') this.#localSteps.add(key)
  }

  add(local: StepEntry, remote: StepEntry): void {
    if (!this.#results.has(idOf(local))) this.#results.set(idOf(local), [local, remote])
  }

  /** Returns the version of `entry` that the attempt which completed `step` has seen. `isLocal`: that attempt ran here. */
  seenBy(step: StepEntry, entry: StepEntry, isLocal: boolean): StepEntry {
    return this.#results.get(idOf(entry))?.[isLocal || this.#localSteps.has(step.key) ? 0 : 1] ?? entry
  }
}

/** An empty body does not count, because the summary of a finished run omits large results. */
export function haveDifferentResults(a: StepEntry, b: StepEntry | undefined): b is StepEntry {
  if (b?.state !== 'done' || a.state !== 'done' || !CALL_KINDS.includes(a.kind)) return false
  return a.body.length > 0 && b.body.length > 0 && Buffer.compare(a.body, b.body) !== 0
}

function idOf({ kind, key }: StepEntry): string {
  return `${kind} ${key}`
}
