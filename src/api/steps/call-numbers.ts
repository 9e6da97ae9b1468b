/**
 * Numbers workflow calls that share a name, as in `charge` and `charge#2`, so that each call finds its own stored
 * result on replay.
 *
 * Calls are normally numbered in order of arrival. The branches of a `Promise.all` may arrive in a different order on
 * replay if they await I/O outside of steps. A metadata entry (a note) therefore records which branch got each number.
 * Older releases ignore these notes and still number calls by arrival.
 */

import { hashText } from '../../model/task/derived-ids.ts'
import { parseEntryBody, type StepKind } from '../../model/task/steps/entries.ts'
import { stepKeyOf } from '../../model/task/steps/keys.ts'
import { BRANCH_NOTE_PREFIX, noteEntry } from '../../model/task/steps/notes.ts'
import type { StepLog } from './step-log.ts'

/** The numbering state for all workflow calls with the same kind, name and label, such as all steps named `charge`. */
export interface CallSeries {
  readonly kind: StepKind
  readonly name: string
  readonly label: string
  /** The lowest free number. */
  next: number
  /** Call numbers above `next` that parallel branches have already used out of order. */
  taken: Set<number> | undefined
  readonly stored: StoredBranches | undefined
}

class StoredBranches {
  readonly byNumber = new Map<number, string>()
  /**
   * The call numbers that each parallel branch received in earlier invocations, highest first. A number is removed once
   * this replay has used it.
   */
  readonly byBranch = new Map<string, number[]>()
  lowest = 0
  /**
   * The next candidate number for a call whose branch has no recorded number. All lower numbers are used or reserved
   * for other branches.
   */
  unassigned = 1
  /** True once a recorded branch has made a call in this invocation. */
  isConfirmed = false
  /**
   * Set if the only branch that used this name now has a different index in its `Promise.all`, because the array was
   * reordered. Holds the new index.
   */
  movedTo: string | undefined
}

export class CallNumbers {
  /** The `Promise.all` branch that makes the current call, such as '2', or '2.0' if nested. Empty if it is unknown. */
  branch = ''
  readonly #log: StepLog
  readonly #warn: (name: string) => void
  readonly #series = new Map<string, CallSeries>()
  /** The recorded branches, keyed by the hash of the call series. */
  #stored: Map<string, StoredBranches> | undefined
  #hasNoted = false

  /** `warn` is called with the name of a call that may receive the result of another branch. */
  constructor(log: StepLog, warn: (name: string) => void) {
    this.#log = log
    this.#warn = warn
    if (log.steps.size > 0) this.#readNotes()
  }

  /** True if any parallel branch of this run has awaited I/O or a timer outside of steps. */
  get hasBranches(): boolean {
    return this.#hasNoted || this.#stored !== undefined
  }

  seriesOf(kind: StepKind, name: string, label = ''): CallSeries {
    const id = idOf(kind, name, label)
    let series = this.#series.get(id)
    if (series === undefined) {
      series = { kind, name, label, next: 1, taken: undefined, stored: this.#stored?.get(hashOf(id)) }
      this.#series.set(id, series)
    }
    return series
  }

  /**
   * Returns true if it is unclear whether the stored results for this name belong to the current `Promise.all` branch.
   * They were recorded by one branch with another index. That branch may simply be slower, or it may be this branch
   * after the array was reordered.
   */
  isAmbiguous({ stored }: CallSeries): boolean {
    if (stored === undefined || this.branch === '' || stored.isConfirmed) return false
    return stored.byBranch.size === 1 && !stored.byBranch.has(this.branch)
  }

  /** The number that the current call would get. */
  peek(series: CallSeries): number {
    const { kind, stored, next } = series
    if (stored === undefined || this.branch === '' || this.isAmbiguous(series)) return next
    if (!stored.byNumber.has(next) && this.#isStored(series, next)) return next
    // If the first calls recorded no branch, the handler probably uses a promise pool, which starts several steps
    // synchronously. Any branch of a pool may take the next item, so number the calls by arrival.
    if (kind === 'step' && stored.lowest > 2) return next
    const own = stored.byBranch.get(this.branch) ?? []
    while (own.length > 0 && isTaken(series, own.at(-1) as number)) own.pop()
    while (isTaken(series, stored.unassigned) || stored.byNumber.has(stored.unassigned)) stored.unassigned++
    return own.at(-1) ?? stored.unassigned
  }

  take(series: CallSeries): number {
    const number = this.peek(series)
    if (series.kind !== 'all' && (this.branch !== '' || series.stored !== undefined))
      this.#assign(series, number)
    if (number === series.next) {
      do series.next++
      while (series.taken?.delete(series.next) === true)
    } else {
      series.taken ??= new Set()
      series.taken.add(number)
    }
    return number
  }

  #assign(series: CallSeries, number: number): void {
    const { kind, name, label, stored } = series
    let { branch } = this
    if (stored !== undefined) {
      if (this.isAmbiguous(series)) stored.movedTo ??= branch
      else if (stored.byBranch.has(branch)) stored.isConfirmed = true
      if (kind !== 'sleep' && this.#isUncertain(series, stored, number)) this.#warn(name)
      if (branch === stored.movedTo) branch = stored.byNumber.get(stored.lowest) as string
    }
    if (branch === '' || stored?.byNumber.has(number) === true || this.#isStored(series, number)) return
    this.#hasNoted = true
    this.#log.append(
      noteEntry(this.#log.steps, `${BRANCH_NOTE_PREFIX}${hashOf(idOf(kind, name, label))} ${number}`, branch),
    )
  }

  #isUncertain(
    { next }: CallSeries,
    { byNumber, byBranch, movedTo }: StoredBranches,
    number: number,
  ): boolean {
    if (movedTo !== undefined) return this.branch !== '' && this.branch !== movedTo
    if (byBranch.size < 2) return false
    // The call arrived out of order. That is unsafe if a branch used the name more than once, because the branches may
    // take their items from a shared queue and get different items on replay.
    if (number !== next) return byNumber.size > byBranch.size
    return (byNumber.get(number) ?? this.branch) !== this.branch
  }

  #isStored({ kind, name, label }: CallSeries, number: number): boolean {
    return this.#log.steps.get(kind, stepKeyOf(kind, name, number, 1, label)) !== undefined
  }

  #readNotes(): void {
    for (const { kind, key, body } of this.#log.steps.values()) {
      if (kind !== 'begin' || !key.startsWith(BRANCH_NOTE_PREFIX)) continue
      const [hash = '', number] = key.slice(BRANCH_NOTE_PREFIX.length).split(' ')
      this.#stored ??= new Map()
      const stored = this.#stored.get(hash) ?? new StoredBranches()
      this.#stored.set(hash, stored)
      stored.byNumber.set(Number(number), parseEntryBody(body) as string)
    }
    for (const stored of this.#stored?.values() ?? [])
      for (const [number, branch] of [...stored.byNumber].sort(([a], [b]) => b - a)) {
        const numbers = stored.byBranch.get(branch) ?? []
        stored.byBranch.set(branch, numbers)
        numbers.push(number)
        stored.lowest = number
      }
  }
}

function isTaken({ next, taken }: CallSeries, number: number): boolean {
  return number < next || taken?.has(number) === true
}

function idOf(kind: StepKind, name: string, label: string): string {
  return kind === 'step' ? name : `${kind} ${name}${label === '' ? '' : `#${label}`}`
}

function hashOf(id: string): string {
  return hashText(id).slice(0, 12)
}
