/**
 * Executes a bulk operation as a durable loop (docs/internals/bulk.md).
 *
 * Invariant: a task is changed only after a committed checkpoint lists it with its version. An attempt that repeats the
 * checkpoint sends the same preconditions, so it changes no task twice. Tested by test/testing/operations/bulk.slow.test.ts.
 */

import { type CarillonError, isCarillonError, TRANSIENT_REMOTE_CODES } from '../../errors.ts'
import { sleep } from '../../lib/time/try-again.ts'
import type { BulkRejection, BulkView } from '../../model/task/bulk.ts'
import { parseRate } from '../../model/task/controls/limits.ts'
import { parseRunId } from '../../model/task/ids/ids.ts'
import type { ScanOutput, ScanPage, Target } from '../../model/wire/bulk.ts'
import { retryDetail, taskChange } from '../audit/audit-changes.ts'
import { changesPayload } from '../contracts/retry.ts'
import type { Run } from '../handlers/handler-types.ts'
import type { Worker, WorkerClock } from '../workers/worker.ts'
import { type BulkPlan, type ChangeParts, changeTarget } from './change-target.ts'
import { changeInOrder, type FifoMark, FifoTargets, isFifoTarget, markOf } from './fifo-targets.ts'
import type { OperationList } from './operation-list.ts'

interface LoopParts extends ChangeParts {
  readonly clock: WorkerClock
  readonly operations: OperationList
  readonly worker: Pick<Worker, 'isHandingOverWorkflows'>
}

type Progress = Pick<BulkView, 'total' | 'changed' | 'unconfirmed' | 'skipped' | 'rejected' | 'rejections'>

/** The loop's cursor, which holds the operation's whole state. */
interface Checkpoint {
  readonly progress: Progress
  /** The number of matches so far, while `progress.total` is null. */
  readonly counted: number
  /** The scan's cursor, or null once all targets have been selected. */
  readonly after?: string | null | undefined
  readonly targets: readonly Target[]
  /**
   * Set once the scan has passed an `inOrder` task. Those tasks follow all others, and `done` is the last of them that has
   * been selected. The scan's cursor then moves here.
   */
  readonly fifo?: { readonly after: string | null; readonly done?: FifoMark | undefined } | undefined
  /**
   * Set after an interruption. This many of the first targets may have been changed already. The next batch has only
   * those targets, even if there are none, so another interruption cannot raise the number.
   */
  readonly inDoubt?: number | undefined
  /** The remaining pause before the next batch. A duration is unaffected by the clock of the next node. */
  readonly waitMs: number
  /** Counts the pages, because `run.each()` rejects a repeated cursor. A page of a FIFO pass changes no other field. */
  readonly page?: number | undefined
}

/** This many targets fit into the 64 KiB of a loop's cursor. */
const BATCH_SIZE_MAX = 500
/** A slow operation selects several batches ahead, because each scan reads hundreds of tasks. */
const TARGETS_PER_SCAN_MIN = 50
/** The targets of these scans do not enter the loop's cursor. */
const FIFO_SCAN_LIMIT = 10_000
/** Each of these retries holds a payload in memory. */
const PAYLOAD_BATCH_SIZE_MAX = 50
/** A longer pause is split, so that a stop or a shutdown takes effect within this time. */
const PAUSE_MS_MAX = 1000
const REPORT_INTERVAL_MS = 500
const REJECTIONS_MAX = 10
const MESSAGE_LENGTH_MAX = 300
const TEMPORARY_CODES: ReadonlySet<string> = new Set([
  ...TRANSIENT_REMOTE_CODES,
  'NOT_CONNECTED',
  'TOO_OLD',
  'STORE_LOCKED',
  'STORE_FAILED',
])

export class BulkLoop {
  readonly #parts: LoopParts
  readonly #run: Run<BulkPlan>
  readonly #plan: BulkPlan
  /** Zero if the rate is unlimited. */
  readonly #msPerTask: number
  readonly #batchSize: number
  #fifoTargets: FifoTargets | undefined
  #reportedAt = Number.NEGATIVE_INFINITY

  constructor(parts: LoopParts, run: Run<BulkPlan>) {
    this.#parts = parts
    this.#run = run
    this.#plan = run.payload
    const { operation, change } = this.#plan
    const rate = operation.rate === null ? undefined : parseRate(operation.rate, 'rate')
    this.#msPerTask = rate === undefined ? 0 : rate.periodMs / rate.max
    this.#batchSize = Math.min(
      changesPayload(change) ? PAYLOAD_BATCH_SIZE_MAX : BATCH_SIZE_MAX,
      rate === undefined ? BATCH_SIZE_MAX : Math.ceil(rate.max * Math.min(1, PAUSE_MS_MAX / rate.periodMs)),
    )
  }

  async run(): Promise<void> {
    const progress = { total: null, changed: 0, skipped: 0, rejected: 0, rejections: [] }
    const first: Checkpoint = { progress, counted: 0, targets: [], waitMs: 0 }
    let isFirstPage = true
    const pages = this.#run.each('tasks', async (checkpoint: Checkpoint | undefined = first) => {
      const next = await this.#advanceOrFail(isFirstPage ? this.#recover(checkpoint) : checkpoint)
      isFirstPage = false
      if (next === undefined) return { items: [], cursor: undefined }
      // During a shutdown, this process starts no further page.
      const inDoubt = next.inDoubt ?? (this.#parts.worker.isHandingOverWorkflows ? 0 : undefined)
      return { items: [], cursor: { ...next, inDoubt, page: (checkpoint.page ?? 0) + 1 } }
    })
    // The page function does the work, because only its result can carry the counts into the next checkpoint.
    for await (const _ of pages);
  }

  /** The handler's previous invocation may have applied any part of the batch that was due. */
  #recover(checkpoint: Checkpoint): Checkpoint {
    const { inDoubt, targets, waitMs } = checkpoint
    if (inDoubt !== undefined || targets.length === 0 || waitMs > PAUSE_MS_MAX) return checkpoint
    return { ...checkpoint, inDoubt: Math.min(targets.length, this.#batchSize) }
  }

  /** Returns undefined once the operation has ended. After a temporary error, the task's retry policy repeats the page. */
  async #advanceOrFail(checkpoint: Checkpoint): Promise<Checkpoint | undefined> {
    try {
      return await this.#advance(checkpoint)
    } catch (cause) {
      const report = { ...checkpoint.progress, error: (cause as Error).message.slice(0, MESSAGE_LENGTH_MAX) }
      if (!isTemporary(cause)) return this.#end('failed', report)
      // The page has sent no change. The next attempt can know that only from a checkpoint.
      if (checkpoint.inDoubt === undefined) return { ...checkpoint, inDoubt: 0 }
      await this.#report(report)
      throw cause
    }
  }

  async #advance(checkpoint: Checkpoint): Promise<Checkpoint | undefined> {
    const { clock, operations } = this.#parts
    const { signal } = this.#run
    const { progress, targets, waitMs, after } = checkpoint
    if (targets.length === 0 && after === null) return this.#end('completed', finalProgressOf(progress))
    if (progress.total !== null && clock.monotonic() - this.#reportedAt >= REPORT_INTERVAL_MS)
      await this.#report(progress)
    const pauseMs = targets.length === 0 ? 0 : Math.min(waitMs, PAUSE_MS_MAX)
    if (pauseMs > 0) await sleep(clock, pauseMs, signal)
    const { state } = (await operations.find(this.#plan.operation.id, { signal })) ?? this.#plan.operation
    if (state !== 'running') return this.#stop(checkpoint)
    if (progress.total === null) return this.#count(checkpoint)
    if (targets.length > 0 && waitMs > pauseMs) return { ...checkpoint, waitMs: waitMs - pauseMs }
    const startedAt = clock.monotonic()
    const next = await (targets.length === 0 ? this.#select(checkpoint) : this.#changeAndSelect(checkpoint))
    return { ...next, waitMs: Math.max(0, next.waitMs - (clock.monotonic() - startedAt)) }
  }

  async #changeAndSelect(checkpoint: Checkpoint): Promise<Checkpoint> {
    const changed = await this.#changeBatch(checkpoint)
    // A failed scan must not discard the batch's counts. The next page repeats the scan.
    return this.#select(changed).catch(() => changed)
  }

  async #stop({ progress, targets, inDoubt = 0 }: Checkpoint): Promise<undefined> {
    if (inDoubt === 0) return this.#end('stopped', progress)
    const ids = targets.slice(0, inDoubt).map(([id]) => id)
    await this.#audit(ids, true)
    const error = `The last batch was interrupted, so the number of changed tasks may be up to ${ids.length} higher.`
    return this.#end('stopped', { ...progress, error })
  }

  async #count(checkpoint: Checkpoint): Promise<Checkpoint> {
    const { count, after } = await this.#scan('count', checkpoint)
    const counted = checkpoint.counted + count
    if (after !== null) return { ...checkpoint, counted, after }
    const progress = { ...checkpoint.progress, total: counted }
    return { ...checkpoint, progress, after: counted === 0 ? null : undefined }
  }

  async #select(checkpoint: Checkpoint): Promise<Checkpoint> {
    if (checkpoint.targets.length > 0 || checkpoint.after === null) return checkpoint
    if (checkpoint.fifo?.after === null) return this.#selectInOrder(checkpoint, checkpoint.fifo.done)
    const page = await this.#scan('targets', checkpoint.fifo ?? checkpoint)
    const targets = page.targets.filter(target => !isFifoTarget(target))
    if (checkpoint.fifo === undefined && targets.length === page.targets.length)
      return { ...checkpoint, targets, after: page.after }
    return { ...checkpoint, targets, after: undefined, fifo: { after: page.after } }
  }

  /** Reads one page of a pass, or takes the next targets from a complete pass. An interruption repeats the pass. */
  async #selectInOrder(checkpoint: Checkpoint, done: FifoMark | undefined): Promise<Checkpoint> {
    this.#fifoTargets ??= new FifoTargets(this.#plan.operation.action, done)
    const pass = this.#fifoTargets
    if (pass.after !== null) {
      const { targets, after } = await this.#scan('targets', pass, FIFO_SCAN_LIMIT)
      pass.add(targets, after)
      if (after !== null) return checkpoint
    }
    const targets = pass.take(Math.max(TARGETS_PER_SCAN_MIN, this.#batchSize))
    if (pass.isEmpty) this.#fifoTargets = undefined
    const last = targets.at(-1)
    const fifo = { after: null, done: last === undefined ? done : markOf(last) }
    return { ...checkpoint, targets, fifo, after: pass.isLast ? null : undefined }
  }

  #scan(
    output: ScanOutput,
    { after }: Pick<Checkpoint, 'after'>,
    limit = Math.max(TARGETS_PER_SCAN_MIN, this.#batchSize),
  ): Promise<ScanPage> {
    const { operation, change, cutoff } = this.#plan
    const { action, filter } = operation
    const selection = { action, filter, cutoff, ignoreStepChanges: change.ignoreStepChanges }
    const request = { selection, output, limit, after: after ?? undefined }
    return this.#parts.sender.query('scan-tasks', request, { signal: this.#run.signal })
  }

  async #changeBatch(checkpoint: Checkpoint): Promise<Checkpoint> {
    const { progress, targets, inDoubt } = checkpoint
    const isRepeated = inDoubt !== undefined
    const batch = targets.slice(0, inDoubt ?? this.#batchSize)
    // This scan rejects while an owner is unreachable. Sending the batch then would leave its outcome in doubt.
    await this.#scan('clock', checkpoint)
    const results = await Promise.allSettled(
      changeInOrder(
        batch,
        target => changeTarget(this.#parts, this.#plan, target),
        error => !isRejection(error),
      ),
    )
    const changedIds: string[] = []
    const rejections: BulkRejection[] = []
    const unanswered: Target[] = []
    let { unconfirmed = 0 } = progress
    for (const [i, result] of results.entries()) {
      const target = batch[i] as Target
      if (result.status === 'fulfilled') {
        // The owner also skips a task that the interrupted batch has changed.
        if (result.value || isRepeated) changedIds.push(target[0])
        if (!result.value && isRepeated) unconfirmed++
      } else if (isRejection(result.reason)) {
        rejections.push(rejectionOf(target[0], result.reason))
      } else {
        unanswered.push(target)
        // Only a failed page makes the loop back off.
        if (unanswered.length === inDoubt) throw result.reason
      }
    }
    await this.#audit(changedIds, isRepeated)
    const answered = batch.length - unanswered.length
    return {
      ...checkpoint,
      targets: [...unanswered, ...targets.slice(batch.length)],
      inDoubt: unanswered.length === 0 ? undefined : unanswered.length,
      waitMs: answered * this.#msPerTask,
      progress: {
        total: progress.total,
        changed: progress.changed + changedIds.length,
        ...(unconfirmed > 0 && { unconfirmed }),
        skipped: progress.skipped + answered - changedIds.length - rejections.length,
        rejected: progress.rejected + rejections.length,
        rejections: [...progress.rejections, ...rejections].slice(0, REJECTIONS_MAX),
      },
    }
  }

  async #audit(ids: readonly string[], isUnconfirmed: boolean): Promise<void> {
    const { operation, change, by } = this.#plan
    if (by === undefined || ids.length === 0) return
    const { client } = this.#parts
    const entries = ids
      .flatMap(id => taskChange(operation.action, id, retryDetail(change)))
      .map(entry => ({ ...entry, by, ...(isUnconfirmed && { unconfirmed: true as const }) }))
    await client
      .recordChanges(entries)
      .catch(({ message }: Error) =>
        client.warn(
          `The audit log may lack ${ids.length} changes of the operation ${operation.id}. ${message}`,
        ),
      )
  }

  async #end(state: BulkView['state'], fields: Partial<BulkView>): Promise<undefined> {
    await this.#report({ ...fields, state, endedAt: this.#parts.clock.now() })
  }

  async #report(fields: Partial<BulkView>): Promise<void> {
    const { clock, operations } = this.#parts
    const { signal } = this.#run
    this.#reportedAt = clock.monotonic()
    await operations.update(this.#plan.operation, ({ error: _, ...stored }) => ({ ...stored, ...fields }), {
      signal,
    })
  }
}

/** Tasks can enter or leave the filter after the count. */
function finalProgressOf(progress: Progress): Progress {
  const { changed, skipped, rejected } = progress
  const total = Math.max(progress.total ?? 0, changed + skipped + rejected)
  return { ...progress, total, skipped: total - changed - rejected }
}

function rejectionOf(id: string, error: CarillonError): BulkRejection {
  return {
    id: parseRunId(id)?.taskId ?? id,
    code: error.code,
    message: error.message.slice(0, MESSAGE_LENGTH_MAX),
  }
}

function isRejection(error: unknown): error is CarillonError {
  return isCarillonError(error) && !isTemporary(error)
}

function isTemporary(error: unknown): boolean {
  return isCarillonError(error) && TEMPORARY_CODES.has(error.code)
}
