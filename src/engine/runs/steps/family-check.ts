/**
 * Lets parents and children find each other after a partition. A child reports its outcome once, and a parent cancels
 * only the children that it knows, so a merge can leave either of them behind.
 *
 * After the members change, each waiting parent asks its children again, and each open child asks whether its parent is
 * open. The owner of a range repeats this with backoff, until no member can have changes that it lacks. The questions
 * write nothing unless the other task has ended. A restart begins a new check, so no progress is stored. Tested by
 * test/engine/mesh/steps/family-check.slow.test.ts.
 */

import { isCarillonError, isTransientStoreError } from '../../../errors.ts'
import { sleep } from '../../../lib/time/try-again.ts'
import type { ParentRun } from '../../../model/task/definition.ts'
import { NEVER } from '../../../model/task/record.ts'
import {
  type AwaitedChild,
  childrenWithoutOutcome,
  childTaskIdsOf,
  type FamilyState,
  hasOpenFamily,
  parentStepOf,
} from '../../../model/task/steps/family.ts'
import { encodeRepeatedInquiry } from '../../../model/task/steps/notices.ts'
import type { Timer } from '../../../ports/clock.ts'
import type { MemberView } from '../../../protocols/membership/view.ts'
import type { RecordKey } from '../../store/indexes/index-reader.ts'
import type { FeatureLifecycle } from '../lifecycle/feature-lifecycle.ts'
import type { RunContext } from '../lifecycle/host.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'

/** The delay before a round doubles within these bounds. The first delay lets the replicas exchange their changes. */
const ROUND_DELAY = { minMs: 5000, maxMs: 600_000 }
/** The check pauses after each page of records and after each batch of questions. */
const PAUSE_MS = 50
const PAGE_RECORDS = 250
const BATCH_QUESTIONS = 25
/** A partition can begin this long before the membership view shows it. */
const DETECTION_MS = 30_000

/** Resolves to false if the question must be repeated. */
type Question = () => Promise<boolean>

export class FamilyCheck {
  readonly #lifecycle: FeatureLifecycle
  readonly #parts: RunContext
  readonly #stopping = new AbortController()
  #ranges = new Set<number>()
  #timer: Timer | undefined
  #delayMs = ROUND_DELAY.minMs
  #isChecking = false
  /**
   * When the outage began that this check follows, in epoch ms. An older task does not conclude from an absent relative
   * that the relative has finished, because the task may come from an incomplete import.
   */
  #outageAt = NEVER

  constructor(lifecycle: FeatureLifecycle, parts: RunContext) {
    this.#lifecycle = lifecycle
    this.#parts = parts
  }

  viewChanged({ stores, ranges, isKeptOnce }: MemberView): void {
    if (isKeptOnce === true || stores.length < 2) return
    if (stores.some(({ state }) => state !== 'live'))
      this.#outageAt = Math.min(this.#outageAt, this.#parts.now() - DETECTION_MS)
    this.#begin(Array.from({ length: ranges }, (_, range) => range))
  }

  /** The previous owner may not have finished its check. */
  acquired(ranges: readonly number[]): void {
    if (ranges.some(range => this.#parts.ownership().mayLackChanges(range, 0))) this.#begin(ranges)
  }

  stop(): void {
    this.#stopping.abort()
    this.#timer?.cancel()
  }

  #begin(ranges: readonly number[]): void {
    for (const range of ranges) this.#ranges.add(range)
    if (this.#timer !== undefined && this.#delayMs === ROUND_DELAY.minMs) return
    this.#delayMs = ROUND_DELAY.minMs
    this.#scheduleRound()
  }

  #scheduleRound(): void {
    const { clock, failed } = this.#parts
    if (this.#isChecking || this.#stopping.signal.aborted) return
    this.#timer?.cancel()
    this.#timer = clock.setTimer(this.#delayMs, () => void this.#runRound().catch(failed))
  }

  async #runRound(): Promise<void> {
    const ranges = this.#ranges
    this.#ranges = new Set()
    this.#timer = undefined
    this.#delayMs = Math.min(ROUND_DELAY.maxMs, 2 * this.#delayMs)
    this.#isChecking = true
    for (const range of ranges) {
      if (!this.#owns(range)) continue
      const isFinal = !this.#parts.ownership().mayLackChanges(range)
      if (!(await this.#checkRange(range)) || !isFinal) this.#ranges.add(range)
    }
    this.#isChecking = false
    if (this.#ranges.size > 0) this.#scheduleRound()
    else this.#outageAt = NEVER
  }

  #owns(range: number): boolean {
    return !this.#stopping.signal.aborted && this.#parts.ownership().owns(range)
  }

  /** Returns false if a question remains unanswered. */
  async #checkRange(range: number): Promise<boolean> {
    let isAnswered = true
    try {
      for await (const records of this.#pagesOf(range)) {
        const questions = this.#questionsOf(records)
        for (let batch = take(questions); batch.length > 0; batch = take(questions)) {
          if (!this.#owns(range)) return false
          if ((await Promise.all(batch.map(ask => ask()))).includes(false)) isAnswered = false
          await this.#pause()
        }
      }
    } catch (error) {
      if (this.#stopping.signal.aborted || isTransientStoreError(error)) return false
      throw error
    }
    return isAnswered
  }

  /** Reads the index only if the range has a parent or child there. The records do not enter the cache. */
  async *#pagesOf(range: number): AsyncGenerator<readonly LiveRecord[]> {
    const { store } = this.#parts
    if (!store.counts.hasStoredFamilies(range)) {
      yield [...store.rangeRecords(range)].filter(record => !record.outbox && hasOpenFamily(record))
      return
    }
    let after: RecordKey | undefined
    do {
      const { records, end } = await store.page(after, PAGE_RECORDS, range)
      yield records.filter(hasOpenFamily)
      after = end
      await this.#pause()
    } while (after !== undefined && this.#owns(range))
  }

  #pause(): Promise<void> {
    return sleep(this.#parts.clock, PAUSE_MS, this.#stopping.signal)
  }

  *#questionsOf(records: readonly LiveRecord[]): Generator<Question> {
    for (const record of records) {
      const parent = parentStepOf(record)
      if (parent !== undefined) yield () => this.#askParent(record, parent)
      for (const run of record.runs.filter(each => record.isOpen(each)))
        for (const child of childrenWithoutOutcome(run.steps)) yield () => this.#askChild(run, child)
    }
  }

  async #askParent(child: LiveRecord, { task, life, instant, child: key }: ParentRun): Promise<boolean> {
    const { store, host, ownership, commitLog, requestTurnEnd } = this.#parts
    const { id, range, definition, hlc } = child
    const isAttached = definition.extras?.isDetached === false
    const state = await responseOf(
      host.askOwner<'parent-state'>({
        method: 'parent-state',
        id: task,
        life,
        instant,
        child: id,
        key,
        isAttached,
      }),
    )
    if (state === 'unsure' || !this.#owns(range)) return false
    const outageAt = Math.min(this.#outageAt, ownership().recentOutageAt - DETECTION_MS)
    if (state === 'open' || (state === 'absent' && hlc / 1000 < outageAt)) return true
    await store.loadForEngine([id])
    const current = store.inMemory(id)
    if (current === undefined || parentStepOf(current)?.child !== key) return true
    if (current.life !== child.life || !this.#owns(range) || !ownership().ownsTask(current)) return false
    commitLog().atomically(current, () => this.#lifecycle.cancellation.cancelChild(current))
    requestTurnEnd()
    return true
  }

  async #askChild(run: LiveRun, { key, group, n }: AwaitedChild): Promise<boolean> {
    const { store, host, ownership, now, requestTurnEnd } = this.#parts
    const { id: task, life, range, hlc } = run.record
    const [id, again] = childTaskIdsOf(group, n)
    const state = await responseOf(host.askOwner<'child-state'>({ method: 'child-state', id, again, key }))
    if (state === 'open') return true
    if (state === 'unsure' || !this.#owns(range)) return false
    // The inquiry reports an absent child as lost, so give an import time to bring the child.
    const mayBeImported = Math.max(hlc / 1000, run.startedAt) < this.#outageAt
    if (state === 'absent' && mayBeImported && this.#delayMs < ROUND_DELAY.maxMs) return false
    await store.loadForEngine([task])
    const record = store.inMemory(task)
    const { instant } = run
    if (record?.life !== life || record.findRun(instant)?.steps?.get('child', key) !== undefined) return true
    if (!this.#owns(range) || !ownership().ownsTask(record)) return false
    const inquiry = encodeRepeatedInquiry(id, again, { task, life, instant, child: key }, now())
    this.#lifecycle.writer.writeWithFollowUps({ record }, [inquiry], () => undefined)
    requestTurnEnd()
    return true
  }
}

function take(questions: Generator<Question>): Question[] {
  const batch: Question[] = []
  while (batch.length < BATCH_QUESTIONS) {
    const next = questions.next()
    if (next.done === true) break
    batch.push(next.value)
  }
  return batch
}

async function responseOf(call: Promise<{ state: FamilyState }>): Promise<FamilyState> {
  try {
    return (await call).state
  } catch (error) {
    if (!isCarillonError(error)) throw error
    return 'unsure'
  }
}
