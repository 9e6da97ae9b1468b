/**
 * Stored steps that the handler has not requested yet. When the handler reaches a new step, a deploy has either inserted that step, or renamed
 * or removed the stored ones. Only an inserted step may start. The handler cannot be run ahead to find out, because that would need the new
 * step's result.
 *
 * A stored step is therefore expected later if one of the calling functions still names it (handler-source.ts). Otherwise the run is held.
 */

import type { StepEntry, StepKind } from '../../model/task/steps/entries.ts'
import { parseStepKey } from '../../model/task/steps/keys.ts'
import { FunctionSource, type NamedCall } from './handler-source.ts'

/** Stored steps or waits whose names match the same calls in the handler's source code. */
interface EntriesForSameCalls {
  readonly kind: StepKind
  /** The matching calls in each analysed function. */
  readonly calls: ReadonlyArray<readonly NamedCall[]>
  /** True if the entries are repeats of a step name, such as `charge#2`. */
  readonly isRepeat: boolean
  readonly entries: Set<StepEntry>
}

interface SourceAnalysis {
  readonly functions: readonly FunctionSource[]
  readonly groups: readonly EntriesForSameCalls[]
}

export class UnreplayedSteps {
  /** The unreplayed entries, by kind and key. */
  readonly #entries = new Map<string, StepEntry>()
  /** Cached source analyses, keyed by the source code. Most runs never need one. */
  readonly #analyses = new Map<string, SourceAnalysis>()

  constructor(entries: readonly StepEntry[]) {
    for (const entry of entries) this.#entries.set(`${entry.kind} ${entry.key}`, entry)
  }

  values(): StepEntry[] {
    return [...this.#entries.values()]
  }

  delete(kind: StepKind, key: string): void {
    const entry = this.#entries.get(`${kind} ${key}`)
    if (entry === undefined) return
    this.#entries.delete(`${kind} ${key}`)
    for (const { groups } of this.#analyses.values()) for (const { entries } of groups) entries.delete(entry)
  }

  /**
   * Returns the stored entries that a new call may be a renamed version of, because the source shows no later call for
   * them. The returned sets are live: an entry disappears once it is replayed.
   */
  replacedBy(kind: StepKind, name: string, sources: readonly string[]): Array<ReadonlySet<StepEntry>> {
    if (this.#entries.size === 0) return []
    const { functions, groups } = this.#analyse(sources)
    const isExpected = ({ calls, isRepeat }: EntriesForSameCalls): boolean =>
      functions.some((each, i) =>
        calls[i]?.some(call => each.mayFollow(call, each.callsOf(kind, name), isRepeat)),
      )
    return groups
      .filter(group => group.kind === kind && group.entries.size > 0 && !isExpected(group))
      .map(({ entries }) => entries)
  }

  /** Returns the entries whose names do not appear in any call in these sources. */
  missingFromSource(sources: readonly string[]): StepEntry[] {
    if (this.#entries.size === 0) return []
    return this.#analyse(sources).groups.flatMap(({ calls, entries }) =>
      calls.flat().length === 0 ? [...entries] : [],
    )
  }

  #analyse(sources: readonly string[]): SourceAnalysis {
    const known = this.#analyses.get(sources.join())
    if (known !== undefined) return known
    const functions = sources.map(source => new FunctionSource(source))
    const groups = new Map<string, EntriesForSameCalls>()
    for (const entry of this.#entries.values()) {
      const { kind, key } = entry
      const [name, count] = parseStepKey(key)
      const calls = functions.map(each => each.callsOf(kind, name))
      const id = `${kind} ${count > 1} ${calls.map(each => each.map(({ at }) => at)).join(';')}`
      const group = groups.get(id) ?? { kind, calls, isRepeat: count > 1, entries: new Set() }
      groups.set(id, group)
      group.entries.add(entry)
    }
    const analysis = { functions, groups: [...groups.values()] }
    this.#analyses.set(sources.join(), analysis)
    return analysis
  }
}
