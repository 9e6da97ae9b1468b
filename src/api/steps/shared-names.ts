/**
 * Keeps calls that share a name from receiving each other's results or idempotency keys. The order of such calls can
 * vary only if they have different origins (call-order.ts). An index in a `Promise.all` tells them apart
 * (call-numbers.ts). Calls without different indexes are rivals, unless one of them led to the other.
 *
 * Invariant: a replay matches a call by its order only if the call has no rival. Otherwise the run is blocked. Rivals
 * show when they overlap. A stack cannot distinguish a concurrency limiter from a sequential loop behind a wrapper, so a
 * replay also probes once: it withholds the result of the first call, and waits for a rival. Tested by
 * test/testing/steps/steps-branches.slow.test.ts and differential.slow.test.ts. docs/internals/replay.md lists the
 * limits.
 */

import { AsyncLocalStorage } from 'node:async_hooks'
import type { StepEntry } from '../../model/task/steps/entries.ts'
import { withoutLoopScope } from '../../model/task/steps/keys.ts'
import { NOTE, noteEntry, noteOf } from '../../model/task/steps/notes.ts'
import { BranchOrder, type BranchOrderParts } from './branch-order.ts'
import { type SameNameCalls, sharedNameNoteKey } from './call-numbers.ts'
import type { CallOrigin } from './call-order.ts'
import type { CallSite } from './call-site.ts'
import { hasLiteral, takesFromQueue } from './handler-source.ts'
import type { ReplayGuard } from './replay-guard.ts'
import type { StepLog } from './step-log.ts'
import type { Waits } from './waits.ts'

/** The note of a name whose calls may have rivals. */
interface Evidence {
  /** How long the work outside of steps took before such a call, ms. */
  readonly gapMs: number
  /** The number of the first call whose origin differs from that of its predecessor. */
  readonly apartAt?: number | undefined
  /** 'ordered' if a probe has found no rival, and 'accepted' after a retry with `ignoreStepChanges`. */
  readonly verdict?: 'rivals' | 'ordered' | 'accepted' | undefined
}

/** A call, with the chain of the earlier calls in its async context. */
interface Lineage {
  /** Identifies the invocation, because an async context can outlive it. */
  readonly owner: symbol
  readonly index: number
  readonly parent: Lineage | undefined
}

interface Call {
  readonly lineage: Lineage
  readonly origin: CallOrigin
  /** The `resultCount` of the origin when the call was made. */
  readonly madeAfter: number
  isProbed: boolean
}

interface SharedNamesParts extends BranchOrderParts {
  readonly log: StepLog
  readonly waits: Waits
  /** Undefined unless the invocation is a replay. */
  readonly guard: ReplayGuard | undefined
}

const NEVER = Number.POSITIVE_INFINITY
/** Bounds on how long a probe waits for a rival. The run occupies a worker slot meanwhile. */
const PROBE_MS_MIN = 1000
const PROBE_MS_MAX = 60_000
/** After this many probes, a run probes only the first call of each name. A long loop would otherwise take minutes to replay. */
const PROBES_MAX = 20

const currentLineage = new AsyncLocalStorage<Lineage>()

export class SharedNames {
  readonly #parts: SharedNamesParts
  readonly #order: BranchOrder
  /** The latest call of each name, by its index in a `Promise.all`. */
  readonly #latest = new Map<SameNameCalls, Map<string, Call>>()
  /** True if the handler has failed during a probe. The failed branch may be the rival, so no call may continue. */
  hasInconclusiveProbe = false
  /** The total duration of this invocation's probes. */
  probedMs = 0
  /** An invocation probes a name once, even if each item of a loop uses it. */
  readonly #probedNames = new Set<string>()
  /** The names whose calls have passed the stored ones. */
  readonly #resumed = new Set<SameNameCalls>()
  readonly #id = Symbol()
  #callCount = 0

  constructor(parts: SharedNamesParts) {
    this.#parts = parts
    this.#order = new BranchOrder(parts)
  }

  /** Checks the current call before it gets its number. Returns false if the run is blocked instead. */
  admits(site: CallSite, series: SameNameCalls): boolean {
    const { guard } = this.#parts
    if (guard !== undefined && series.kind === 'wait') this.#order.awaitLaterWait(guard, site, series)
    const isDisplaced = guard !== undefined && this.#isDisplacedByRetry(site, series)
    if (!isDisplaced && !site.mayVary && series.stored === undefined && !site.numbers.hasSharedNames)
      return true
    const evidence = this.#evidenceOf(series)
    if (evidence?.verdict === 'accepted') return true
    const hadRivals = evidence?.verdict === 'rivals' && !this.#latest.has(series)
    const isUnsafe =
      hadRivals ||
      isDisplaced ||
      this.#mayGetOtherBranchResult(site, series) ||
      ((site.mayVary || evidence !== undefined) && this.#meetsRival(site, series, evidence))
    if (guard === undefined) return true
    if (!isUnsafe) this.#order.keep(guard, site, series)
    else if (guard.ignoresStepChanges) this.#record(series, { gapMs: 0, verdict: 'accepted' })
    else guard.holdAsShared(series.name)
    return !guard.isBlocking
  }

  /** A failed step has freed a limiter's slot, but its retry occupies that slot. The later calls then have another order. */
  #isDisplacedByRetry(site: CallSite, series: SameNameCalls): boolean {
    const { history } = this.#parts
    const storedAt = (number: number): StepEntry | undefined => site.numbers.storedEntryOf(series, number)
    return (
      history.isRetrying &&
      history.followedFailure(storedAt(series.next)) &&
      storedAt(2) !== undefined &&
      site.isAnonymous(series)
    )
  }

  /** Stores what the call shows about rivals. Returns true if one of them is still waiting for a stored result. */
  #meetsRival(site: CallSite, series: SameNameCalls, evidence: Evidence | undefined): boolean {
    const { numbers, origin } = site
    const lacksBranch = site.followsOutsideWork && numbers.lacksBranch(series)
    const isLoose = lacksBranch || !origin.isAwaited
    const branch = lacksBranch ? '' : numbers.branch
    const latest = this.#latest.get(series) ?? new Map<string, Call>()
    this.#latest.set(series, latest)
    const before = latest.get(branch)
    const call = this.#enter(origin)
    const isIndependent = before !== undefined && !descendsFrom(call.lineage, before.lineage)
    const isApart = isIndependent && before.origin !== origin
    // Rivals have one origin in this replay if a cache has replaced their I/O.
    if (before?.isProbed === true)
      return isApart || (isIndependent && series.next >= (evidence?.apartAt ?? NEVER))
    latest.set(branch, call)
    if (before === undefined && (latest.size === 1 || lacksBranch) && (isLoose || evidence !== undefined)) {
      const topic = this.#probeTopicOf(site, series, evidence)
      if (topic !== undefined && !this.#probedNames.has(sharedNameNoteKey(series)))
        this.#probe(site, series, call, evidence?.gapMs ?? 0, topic)
      else if (evidence === undefined && hasLiteral(origin.sources, withoutLoopScope(series.name)))
        this.#record(series, { gapMs: origin.gapMs })
    } else if (this.#needsLaterProbe(site, series, evidence, isApart && isLoose)) {
      // Only a call without an index can be this call's rival.
      latest.set('', call)
      this.#probe(site, series, call, evidence?.gapMs ?? 0, `${sharedNameNoteKey(series)} ${series.next}`)
    }
    if (!isApart || evidence?.verdict === 'rivals') return false
    if (before.origin.resultCount === before.madeAfter) {
      this.#record(series, { gapMs: 0, verdict: 'rivals' })
      return this.#parts.history.hasUndelivered
    }
    if (evidence?.verdict !== undefined || (!isLoose && before.origin.isAwaited)) return false
    const gapMs = Math.max(origin.gapMs, before.origin.gapMs, evidence?.gapMs ?? 0)
    if (evidence?.apartAt === undefined || gapMs > 2 * evidence.gapMs)
      this.#record(series, { gapMs, apartAt: evidence?.apartAt ?? series.next })
    return false
  }

  #enter(origin: CallOrigin): Call {
    const current = currentLineage.getStore()
    const parent = current?.owner === this.#id ? current : undefined
    const lineage = { owner: this.#id, index: ++this.#callCount, parent }
    currentLineage.enterWith(lineage)
    return { lineage, origin, madeAfter: origin.resultCount, isProbed: false }
  }

  /**
   * Returns undefined if the call needs no probe. A name that only one call has used is probably unique, so a run probes
   * such names once per topic. A constant name that directly follows outside work is a topic of its own.
   */
  #probeTopicOf(site: CallSite, series: SameNameCalls, evidence: Evidence | undefined): string | undefined {
    const isStored = (number: number): boolean => site.numbers.storedEntryOf(series, number) !== undefined
    if (this.#parts.guard === undefined || evidence?.verdict !== undefined) return undefined
    if (evidence?.apartAt !== undefined || isStored(Math.max(2, series.next)))
      return sharedNameNoteKey(series)
    if (evidence === undefined && !isStored(series.next)) return undefined
    const isConstant =
      evidence !== undefined || hasLiteral(site.captureSources()(), withoutLoopScope(series.name))
    const topic = !isConstant ? 'computed' : site.followsOutsideWork ? sharedNameNoteKey(series) : 'constant'
    return this.#probedTopics.includes(topic) ? undefined : topic
  }

  /** A probe proves nothing if other calls were unfinished. A later call after outside work then gets its own probe. */
  #needsLaterProbe(
    { numbers, followsOutsideWork }: CallSite,
    series: SameNameCalls,
    evidence: Evidence | undefined,
    isSuspect: boolean,
  ): boolean {
    if (this.#parts.guard === undefined || this.#resumed.has(series)) return false
    const number = numbers.peek(series)
    if (series.stored?.branchByNumber.has(number) === true) return false
    // The first call without an entry may have begun before a crash, but the later ones are new.
    if (numbers.storedEntryOf(series, number) === undefined) this.#resumed.add(series)
    if (!followsOutsideWork || (evidence === undefined ? !isSuspect : evidence.verdict !== undefined))
      return false
    const topics = this.#probedTopics
    return topics.length < PROBES_MAX && !topics.includes(`${sharedNameNoteKey(series)} ${series.next}`)
  }

  get #probedTopics(): readonly string[] {
    return noteOf<string[]>(this.#parts.log.steps, NOTE.probed) ?? []
  }

  #probe(
    { numbers, origin, order }: CallSite,
    series: SameNameCalls,
    call: Call,
    gapMs: number,
    topic: string,
  ): void {
    const { attempt, log, history, guard, waits } = this.#parts
    call.isProbed = true
    const { callCount } = order
    const release = history.withhold(origin, numbers.storedEntryOf(series, numbers.peek(series)))
    const ms = Math.min(PROBE_MS_MAX, PROBE_MS_MIN + 4 * Math.max(gapMs, origin.gapMs))
    this.probedMs += ms
    this.#probedNames.add(sharedNameNoteKey(series))
    this.#order.wait(ms, () => {
      call.isProbed = false
      if (!log.steps.isCompensating) this.hasInconclusiveProbe ||= log.hasHandlerFailed
      // The probed branch must still register its `undo` functions.
      else if (log.hasHandlerFailed && guard?.isBlocking === false)
        this.#order.wait(guard.branchWaitMs, () => undefined)
      // The results stay withheld, so a wait that has lost a race must not take a message.
      if (this.hasInconclusiveProbe) waits.clear()
      if (
        !attempt.hasEnded &&
        !log.hasHandlerFailed &&
        guard?.isBlocking === false &&
        this.#evidenceOf(series)?.verdict === undefined
      ) {
        // Other unfinished calls may occupy the slots of a limiter, so that a rival can arrive only in a later replay.
        if (order.callCount === callCount && !waits.isWaiting)
          this.#record(series, { gapMs, verdict: 'ordered' })
        log.append(noteEntry(log.steps, NOTE.probed, [...new Set([...this.#probedTopics, topic])]))
      }
      release()
    })
  }

  /**
   * Returns true if the recorded branches do not identify the call. The workers of a pool, for example, get other items
   * when the timing changes.
   */
  #mayGetOtherBranchResult(site: CallSite, series: SameNameCalls): boolean {
    const { stored } = series
    if (stored === undefined) return false
    const { numbers } = site
    if (numbers.belongsToOtherBranch(series)) return true
    // The workers of a pool start their first steps synchronously, and later steps from the same place.
    const place = series.kind === 'step' && stored.lowestNumber > 2 ? site.place : undefined
    if (numbers.branch === '' && series.next < stored.lowestNumber) stored.firstPlace = place
    if (numbers.peek(series) === series.next) return false
    if (place !== undefined && stored.firstPlace?.startsWith(place) === true) return true
    return stored.hasRepeats && takesFromQueue(site.captureSources()())
  }

  #evidenceOf(series: SameNameCalls): Evidence | undefined {
    return noteOf<Evidence>(this.#parts.log.steps, sharedNameNoteKey(series))
  }

  /** The note precedes the call's side effect, because a crash must not give the call's idempotency key to a rival. */
  #record(series: SameNameCalls, evidence: Evidence): void {
    const { log } = this.#parts
    log.appendBeforeNextStep(noteEntry(log.steps, sharedNameNoteKey(series), evidence))
  }
}

function descendsFrom(call: Lineage, ancestor: Lineage): boolean {
  let each = call.parent
  while (each !== undefined && each.index > ancestor.index) each = each.parent
  return each === ancestor
}
