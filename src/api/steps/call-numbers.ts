/**
 * Numbers workflow calls that share a name, as in `charge` and `charge#2`, so that each call finds its own stored
 * result on replay.
 *
 * Calls are normally numbered in order of arrival. The branches of a `Promise.all` may arrive in a different order on
 * replay if they await I/O outside of steps. A metadata entry (a note) therefore records which branch got each number.
 */

import { hashText } from '../../model/task/ids/derived-ids.ts'
import { parseEntryBody, type StepKind } from '../../model/task/steps/entries.ts'
import { stepKeyOf } from '../../model/task/steps/keys.ts'
import { BRANCH_NOTE_PREFIX, noteEntry } from '../../model/task/steps/notes.ts'
import type { StepLog } from './step-log.ts'

/** The numbering state for all workflow calls with the same kind, name and label, such as all steps named `charge`. */
export interface SameNameCalls {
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
  readonly branchByNumber = new Map<number, string>()
  /**
   * The call numbers that each parallel branch received in earlier invocations, highest first. A number is removed once
   * this replay has used it.
   */
  readonly numbersByBranch = new Map<string, number[]>()
  lowestNumber = 0
  /**
   * The next candidate number for a call whose branch has no recorded number. All lower numbers are used or reserved
   * for other branches.
   */
  nextUnreservedNumber = 1
  /** True once a recorded branch has made a call in this invocation. */
  isConfirmed = false
  /**
   * Set if the only branch that used this name now has a different index in its `Promise.all`, because the array was
   * reordered. Holds the new index.
   */
  newBranchIndex: string | undefined
}

export class CallNumbers {
  /** The `Promise.all` branch that makes the current call, such as '2', or '2.0' if nested. Empty if it is unknown. */
  branch = ''
  readonly #log: StepLog
  readonly #warn: (name: string) => void
  readonly #series = new Map<string, SameNameCalls>()
  /** The recorded branches, keyed by the hash of the call series. */
  #storedBranchesBySeries: Map<string, StoredBranches> | undefined
  #hasRecordedBranch = false

  /** `warn` is called with the name of a call that may receive the result of another branch. */
  constructor(log: StepLog, warn: (name: string) => void) {
    this.#log = log
    this.#warn = warn
    if (log.steps.size > 0) this.#loadStoredBranches()
  }

  /** True if any parallel branch of this run has awaited I/O or a timer outside of steps. */
  get hasBranches(): boolean {
    return this.#hasRecordedBranch || this.#storedBranchesBySeries !== undefined
  }

  seriesOf(kind: StepKind, name: string, label = ''): SameNameCalls {
    const id = seriesIdOf(kind, name, label)
    let series = this.#series.get(id)
    if (series === undefined) {
      series = {
        kind,
        name,
        label,
        next: 1,
        taken: undefined,
        stored: this.#storedBranchesBySeries?.get(hashOf(id)),
      }
      this.#series.set(id, series)
    }
    return series
  }

  /**
   * Returns true if it is unclear whether the stored results for this name belong to the current `Promise.all` branch.
   * They were recorded by one branch with another index. That branch may simply be slower, or it may be this branch
   * after the array was reordered.
   */
  isAmbiguous({ stored }: SameNameCalls): boolean {
    if (stored === undefined || this.branch === '' || stored.isConfirmed) return false
    return stored.numbersByBranch.size === 1 && !stored.numbersByBranch.has(this.branch)
  }

  /** The number that the current call would get. */
  peek(series: SameNameCalls): number {
    const { kind, stored, next } = series
    if (stored === undefined || this.branch === '' || this.isAmbiguous(series)) return next
    if (!stored.branchByNumber.has(next) && this.#hasStoredEntry(series, next)) return next
    // If the first calls recorded no branch, the handler probably uses a promise pool, which starts several steps
    // synchronously. Any branch of a pool may take the next item, so number the calls by arrival.
    if (kind === 'step' && stored.lowestNumber > 2) return next
    const own = stored.numbersByBranch.get(this.branch) ?? []
    while (own.length > 0 && isNumberTaken(series, own.at(-1) as number)) own.pop()
    while (
      isNumberTaken(series, stored.nextUnreservedNumber) ||
      stored.branchByNumber.has(stored.nextUnreservedNumber)
    )
      stored.nextUnreservedNumber++
    return own.at(-1) ?? stored.nextUnreservedNumber
  }

  take(series: SameNameCalls): number {
    const number = this.peek(series)
    if (series.kind !== 'all' && (this.branch !== '' || series.stored !== undefined))
      this.#recordBranchOfCall(series, number)
    if (number === series.next) {
      do series.next++
      while (series.taken?.delete(series.next) === true)
    } else {
      series.taken ??= new Set()
      series.taken.add(number)
    }
    return number
  }

  #recordBranchOfCall(series: SameNameCalls, number: number): void {
    const { kind, name, label, stored } = series
    let { branch } = this
    if (stored !== undefined) {
      if (this.isAmbiguous(series)) stored.newBranchIndex ??= branch
      else if (stored.numbersByBranch.has(branch)) stored.isConfirmed = true
      if (kind !== 'sleep' && this.#mayGetOtherBranchResult(series, stored, number)) this.#warn(name)
      if (branch === stored.newBranchIndex) branch = stored.branchByNumber.get(stored.lowestNumber) as string
    }
    if (branch === '' || stored?.branchByNumber.has(number) === true || this.#hasStoredEntry(series, number))
      return
    this.#hasRecordedBranch = true
    this.#log.append(
      noteEntry(
        this.#log.steps,
        `${BRANCH_NOTE_PREFIX}${hashOf(seriesIdOf(kind, name, label))} ${number}`,
        branch,
      ),
    )
  }

  #mayGetOtherBranchResult(
    { next }: SameNameCalls,
    { branchByNumber, numbersByBranch, newBranchIndex }: StoredBranches,
    number: number,
  ): boolean {
    if (newBranchIndex !== undefined) return this.branch !== '' && this.branch !== newBranchIndex
    if (numbersByBranch.size < 2) return false
    // The call arrived out of order. That is unsafe if a branch used the name more than once, because the branches may
    // take their items from a shared queue and get different items on replay.
    if (number !== next) return branchByNumber.size > numbersByBranch.size
    return (branchByNumber.get(number) ?? this.branch) !== this.branch
  }

  #hasStoredEntry({ kind, name, label }: SameNameCalls, number: number): boolean {
    return this.#log.steps.get(kind, stepKeyOf(kind, name, number, 1, label)) !== undefined
  }

  #loadStoredBranches(): void {
    for (const { kind, key, body } of this.#log.steps.values()) {
      if (kind !== 'begin' || !key.startsWith(BRANCH_NOTE_PREFIX)) continue
      const [hash = '', number] = key.slice(BRANCH_NOTE_PREFIX.length).split(' ')
      this.#storedBranchesBySeries ??= new Map()
      const stored = this.#storedBranchesBySeries.get(hash) ?? new StoredBranches()
      this.#storedBranchesBySeries.set(hash, stored)
      stored.branchByNumber.set(Number(number), parseEntryBody(body) as string)
    }
    for (const stored of this.#storedBranchesBySeries?.values() ?? [])
      for (const [number, branch] of [...stored.branchByNumber].sort(([a], [b]) => b - a)) {
        const numbers = stored.numbersByBranch.get(branch) ?? []
        stored.numbersByBranch.set(branch, numbers)
        numbers.push(number)
        stored.lowestNumber = number
      }
  }
}

function isNumberTaken({ next, taken }: SameNameCalls, number: number): boolean {
  return number < next || taken?.has(number) === true
}

function seriesIdOf(kind: StepKind, name: string, label: string): string {
  return kind === 'step' ? name : `${kind} ${name}${label === '' ? '' : `#${label}`}`
}

function hashOf(id: string): string {
  return hashText(id).slice(0, 12)
}
