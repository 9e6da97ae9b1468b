/**
 * Numbers workflow calls that share a name, as in `charge` and `charge#2`, so that each call finds its own stored
 * result on replay.
 *
 * Calls are normally numbered in order of arrival. The branches of a `Promise.all` may arrive in a different order on
 * replay if they await I/O outside of steps. A metadata entry (a note) therefore records which branch got each number.
 */

import { hashText } from '../../model/task/ids/derived-ids.ts'
import { parseEntryBody, type StepEntry, type StepKind } from '../../model/task/steps/entries.ts'
import { stepKeyOf } from '../../model/task/steps/keys.ts'
import {
  BRANCH_NOTE_PREFIX,
  noteEntry,
  RIVAL_SLEEP_NOTE_PREFIX,
  SHARED_NAME_NOTE_PREFIX,
} from '../../model/task/steps/notes.ts'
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
  /** The number of the next call, if rival-sleeps.ts has recognised that call. */
  claimed: number | undefined
  readonly stored: StoredBranches | undefined
}

class StoredBranches {
  readonly branchByNumber = new Map<number, string>()
  /**
   * The call numbers that each parallel branch received in earlier invocations, highest first. A number is removed once
   * this replay has used it.
   */
  readonly numbersByBranch = new Map<string, number[]>()
  /** The branches that were recorded while `isCutOff` was true. */
  readonly cutOffBranches = new Set<string>()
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
  /** The first branch that has asked for the results of the only recorded branch. */
  claimant: string | undefined
  /** Where the handler made the latest call that precedes the recorded branches. */
  firstPlace: string | undefined

  /** True if there are several branches, and one of them has used the name more than once. */
  get hasRepeats(): boolean {
    return this.numbersByBranch.size > 1 && this.branchByNumber.size > this.numbersByBranch.size
  }
}

export class CallNumbers {
  /** The `Promise.all` branch that makes the current call, such as '2', or '2.0' if nested. Empty if it is unknown. */
  branch = ''
  /** True if `branch` may lack its outer indexes. A stack ends at a `Promise.all` that has already rejected. */
  isCutOff = false
  /** True if the current call follows outside work, and a wrapper may hide its branch. */
  mayHideBranch = false
  /** The most indexes that a recorded branch has. */
  #depthMax = 0
  readonly #log: StepLog
  readonly #series = new Map<string, SameNameCalls>()
  /** The recorded branches, keyed by the hash of the call series. */
  #storedBranchesBySeries: Map<string, StoredBranches> | undefined
  #hasRecordedBranch = false
  /** True if an earlier invocation has stored a note about a shared name. */
  hasSharedNames = false
  /** True if an earlier invocation has stored a note about a sleep without a known branch. */
  hasRivalSleeps = false

  constructor(log: StepLog) {
    this.#log = log
    if (log.steps.size > 0) this.#loadStoredBranches()
  }

  /** True if any parallel branch of this run has awaited I/O or a timer outside of steps. */
  get hasBranches(): boolean {
    return this.#hasRecordedBranch || this.#storedBranchesBySeries !== undefined
  }

  /** True if the current call is in a nested `Promise.all` whose outer indexes are probably missing. */
  get lacksOuterBranch(): boolean {
    return this.isCutOff && this.branch !== '' && depthOf(this.branch) < this.#depthMax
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
        claimed: undefined,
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
  isAmbiguous(series: SameNameCalls): boolean {
    const { kind, stored, next } = series
    // The children of a reordered branch are found by their definitions.
    if (kind === 'all' || stored === undefined || stored.isConfirmed || this.lacksBranch(series)) return false
    if (this.branch === '' && !(this.mayHideBranch && stored.branchByNumber.has(next))) return false
    if (stored.numbersByBranch.size > 1 || stored.numbersByBranch.has(this.branch)) return false
    // If two branches use the name, it is not the unique name of a branch that has moved.
    stored.claimant ??= this.branch
    stored.isConfirmed = stored.claimant !== this.branch
    return !stored.isConfirmed
  }

  /** Returns true if this invocation has made the call with this number. */
  isTaken(kind: StepKind, name: string, number: number): boolean {
    return isNumberTaken(this.seriesOf(kind, name), number)
  }

  /** The number that the current call would get. */
  peek(series: SameNameCalls): number {
    const { stored, next } = series
    if (stored === undefined || this.branch === '' || this.isAmbiguous(series)) return next
    if (this.lacksBranch(series)) return next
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
    const number = series.claimed ?? this.peek(series)
    series.claimed = undefined
    if (this.branch !== '' || series.stored !== undefined) this.#recordBranchOfCall(series, number)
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
      if (branch === stored.newBranchIndex) branch = stored.branchByNumber.get(stored.lowestNumber) as string
    }
    if (branch === '' || stored?.branchByNumber.has(number) === true || this.#hasStoredEntry(series, number))
      return
    this.#hasRecordedBranch = true
    this.#depthMax = Math.max(this.#depthMax, depthOf(branch))
    // The number is part of the step's idempotency key, so a crash must not give it to another branch.
    const key = `${BRANCH_NOTE_PREFIX}${hashOf(seriesIdOf(kind, name, label))} ${number}`
    this.#log.appendBeforeNextStep({ ...noteEntry(this.#log.steps, key, branch), ms: Number(this.isCutOff) })
  }

  /** Returns true if the current call would get a number that another branch has recorded. */
  belongsToOtherBranch(series: SameNameCalls): boolean {
    const { branch } = this
    const { branchByNumber, numbersByBranch, cutOffBranches, newBranchIndex, isConfirmed } =
      series.stored as StoredBranches
    if (newBranchIndex !== undefined) return branch !== '' && branch !== newBranchIndex
    const owner = branchByNumber.get(this.peek(series))
    if (owner !== undefined) return (numbersByBranch.size > 1 || isConfirmed) && owner !== branch
    if (!branch.includes('.') && !this.lacksOuterBranch) return false
    // The call looks new, but it may have been recorded with more or fewer outer indexes.
    const relatives = this.lacksOuterBranch
      ? [...numbersByBranch.keys()].filter(each => each.startsWith(`${branch}.`))
      : [...cutOffBranches].filter(each => branch.startsWith(`${each}.`))
    return relatives.some(each => numbersByBranch.get(each)?.some(number => !isNumberTaken(series, number)))
  }

  /** Returns true if the current call comes from a branch, but the next stored call recorded none. */
  lacksBranch(series: SameNameCalls): boolean {
    const { stored, next } = series
    return (
      this.branch !== '' && stored?.branchByNumber.has(next) !== true && this.#hasStoredEntry(series, next)
    )
  }

  storedEntryOf({ kind, name, label }: SameNameCalls, number: number): StepEntry | undefined {
    return this.#log.steps.get(kind, stepKeyOf(kind, name, number, 1, label))
  }

  #hasStoredEntry(series: SameNameCalls, number: number): boolean {
    return this.storedEntryOf(series, number) !== undefined
  }

  #loadStoredBranches(): void {
    for (const { kind, key, body, ms } of this.#log.steps.values()) {
      if (kind === 'begin' && key.startsWith(SHARED_NAME_NOTE_PREFIX)) this.hasSharedNames = true
      if (kind === 'begin' && key.startsWith(RIVAL_SLEEP_NOTE_PREFIX)) this.hasRivalSleeps = true
      if (kind !== 'begin' || !key.startsWith(BRANCH_NOTE_PREFIX)) continue
      const [hash = '', number] = key.slice(BRANCH_NOTE_PREFIX.length).split(' ')
      this.#storedBranchesBySeries ??= new Map()
      const stored = this.#storedBranchesBySeries.get(hash) ?? new StoredBranches()
      this.#storedBranchesBySeries.set(hash, stored)
      const branch = parseEntryBody(body) as string
      stored.branchByNumber.set(Number(number), branch)
      if (ms === 1) stored.cutOffBranches.add(branch)
      this.#depthMax = Math.max(this.#depthMax, depthOf(branch))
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

/** The items of a loop share one note, because they run the same code. */
export function sharedNameNoteKey({ kind, name, label }: SameNameCalls): string {
  return SHARED_NAME_NOTE_PREFIX + hashOf(seriesIdOf(kind, name.replace(/\[(page )?\d+\]>/g, '[$1]>'), label))
}

function depthOf(branch: string): number {
  return branch.split('.').length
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
