/** Implements `node.bulk`. An operation is a hidden task, whose handler is the loop in loop.ts. */

import { CarillonError, isCarillonError } from '../../errors.ts'
import { omitUndefined } from '../../lib/omit-undefined.ts'
import type { BulkAction, BulkFilter, BulkPreview, BulkView } from '../../model/task/bulk.ts'
import { hashText } from '../../model/task/ids/derived-ids.ts'
import { PAYLOAD_BYTES_MAX, serializeJson } from '../../model/task/json-value.ts'
import { invalid } from '../../model/task/options/invalid-input.ts'
import { policyText } from '../../model/task/policy/policy.ts'
import { RESERVED_HANDLERS } from '../../model/task/record-kind.ts'
import type { ScanPage } from '../../model/wire/bulk.ts'
import type { CallFields } from '../../model/wire/calls.ts'
import { checkedCallOptions } from '../calls/call-options.ts'
import type { EngineCalls } from '../calls/calls.ts'
import { UNKNOWN_OUTCOME_CODES } from '../calls/request-ids.ts'
import type { ClientCalls } from '../client-calls.ts'
import { type CountPage, pollUntilEnded, sumOfPages } from '../contracts/bulk.ts'
import type { Bulk, BulkCountOptions, BulkOptions, CallOptions } from '../contracts/common-calls.ts'
import type { Run } from '../handlers/handler-types.ts'
import { InlineExecutor } from '../handlers/inline-executor.ts'
import type { SharedSettings } from '../settings/settings.ts'
import type { Worker, WorkerClock } from '../workers/worker.ts'
import type { BulkPlan, ChangeParts } from './change-target.ts'
import { BulkLoop } from './loop.ts'
import { OperationList } from './operation-list.ts'
import { checkedBulkOptions, checkedSelection } from './options.ts'

interface BulkParts extends ChangeParts {
  readonly client: ChangeParts['client'] & Pick<ClientCalls, 'task'>
  readonly clock: WorkerClock
  readonly engineCalls: EngineCalls
  readonly settings: SharedSettings
  readonly worker: Worker
}

const OPERATIONS_MAX = 20
/** Progress resets the count, so an operation fails only after about 8 hours without progress. */
const RETRY_POLICY = {
  kind: 'exponential',
  baseMs: 500,
  maxDelayMs: 30_000,
  max: 1000,
  jitter: false,
} as const

export class BulkCalls implements Bulk {
  /** The default for the `by` parameter of `start()`. */
  caller: string | undefined
  readonly #parts: BulkParts
  readonly #operations: OperationList
  #isServing = false

  constructor(parts: BulkParts) {
    this.#parts = parts
    this.#operations = new OperationList(parts.settings)
  }

  /** Makes this process execute operations. The handler bypasses the application's middleware. */
  serve(): void {
    if (this.#isServing) return
    this.#isServing = true
    const parts = { ...this.#parts, operations: this.#operations }
    const executor = new InlineExecutor(run => new BulkLoop(parts, run as Run<BulkPlan>).run())
    parts.worker.add(RESERVED_HANDLERS.bulk, executor, OPERATIONS_MAX)
  }

  async count(action: BulkAction, filter: BulkFilter, options?: BulkCountOptions): Promise<number> {
    return (await this.preview(action, filter, options)).count
  }

  preview(action: BulkAction, filter: BulkFilter, options?: BulkCountOptions): Promise<BulkPreview> {
    return sumOfPages(after => this.countPage(action, filter, after, options))
  }

  async countPage(
    action: BulkAction,
    filter: BulkFilter,
    after: string | undefined,
    options?: BulkCountOptions,
  ): Promise<CountPage> {
    const { signal, ...change } = checkedCallOptions(options, ['ignoreStepChanges', 'signal'])
    const selection = checkedSelection(action, filter, change)
    const page = await this.scan({ selection, output: 'count', after, limit: 1 }, { signal })
    return { count: page.count, recurring: page.recurring, after: page.after }
  }

  scan(request: CallFields<'scan-tasks'>, call: CallOptions): Promise<ScanPage> {
    return this.#parts.sender.query('scan-tasks', request, call)
  }

  /** With `by`, each changed task gets an entry under that name in the audit log. */
  async start(
    action: BulkAction,
    filter: BulkFilter,
    options?: BulkOptions,
    by = this.caller,
  ): Promise<BulkView> {
    const {
      signal,
      requestId = this.#parts.engineCalls.mintId(),
      rate = null,
      ...change
    } = checkedBulkOptions(options)
    const selection = checkedSelection(action, filter, change)
    const id = `bulk-${hashText(JSON.stringify([requestId, selection])).slice(0, 16)}`
    const { now: cutoff } = await this.scan({ selection, output: 'clock', limit: 0 }, { signal })
    const listed = await this.list({ signal })
    const repeated = listed.find(each => each.id === id)
    if (repeated !== undefined) return repeated
    if (listed.filter(({ endedAt }) => endedAt === null).length >= OPERATIONS_MAX)
      throw new CarillonError(
        'TOO_MANY',
        `Cannot start a bulk operation, because ${OPERATIONS_MAX} are in progress. Wait for an operation, or stop one.`,
      )
    const operation: BulkView = {
      id,
      action,
      filter: selection.filter,
      rate,
      state: 'running',
      startedAt: cutoff.at,
      endedAt: null,
      total: null,
      changed: 0,
      skipped: 0,
      rejected: 0,
      rejections: [],
    }
    try {
      // The task comes first, so that a listed operation always has one. If this process dies, the loop lists the operation.
      await this.#schedule(omitUndefined({ operation, change, cutoff, by }), signal)
      return await this.#operations.update(operation, stored => stored, { signal })
    } catch (error) {
      if (!isCarillonError(error) || !UNKNOWN_OUTCOME_CODES.has(error.code)) throw error
      throw new CarillonError(
        error.code,
        `The start of the bulk operation ${id} was not confirmed, but the operation may still run. List the operations before you start another one. ${error.message}`,
        { cause: error },
      )
    }
  }

  async get(id: string, options?: CallOptions): Promise<BulkView> {
    const call = checkedCallOptions(options, ['signal'])
    if (typeof id !== 'string') throw invalid('id', id, 'the id field of a bulk operation')
    const operation = await this.#operations.find(id, call)
    if (operation !== undefined) return this.#endIfAbandoned(operation, call)
    throw new CarillonError(
      'NOT_FOUND',
      `Cannot find the bulk operation "${id}". It never existed, or it has finished and is no longer retained.`,
    )
  }

  async list(options?: CallOptions): Promise<readonly BulkView[]> {
    const call = checkedCallOptions(options, ['signal'])
    return Promise.all((await this.#operations.all(call)).map(each => this.#endIfAbandoned(each, call)))
  }

  wait(id: string, options?: CallOptions): Promise<BulkView> {
    return pollUntilEnded(this.#parts.clock, () => this.get(id, options), options?.signal)
  }

  async stop(id: string, options: CallOptions = {}): Promise<BulkView> {
    const operation = await this.get(id, options)
    if (operation.state !== 'running') return operation
    return this.#operations.update(operation, stored => ({ ...stored, state: 'stopping' }), options)
  }

  async #schedule(plan: BulkPlan, signal: AbortSignal | undefined): Promise<void> {
    const { engineCalls, clock } = this.#parts
    const madeAt = clock.now()
    const task = {
      id: plan.operation.id,
      name: RESERVED_HANDLERS.bulk,
      isGenerated: false,
      ifAbsent: true,
      keyTtlMs: 0,
      madeAt,
      schedule: { kind: 'at', at: Math.min(madeAt, plan.cutoff.at) },
      policyText: policyText({ retry: RETRY_POLICY }),
      payload: serializeJson(plan, 'options', PAYLOAD_BYTES_MAX),
    } as const
    const [answer] = (await engineCalls.schedule([task], signal)).answers ?? []
    if (answer instanceof Error) throw answer
  }

  /** The loop cannot report its end if its task has failed permanently, or no longer exists. */
  async #endIfAbandoned(operation: BulkView, call: CallOptions): Promise<BulkView> {
    if (operation.endedAt !== null) return operation
    const { client, clock } = this.#parts
    const task = await client.task(operation.id, call)
    if (task?.name === RESERVED_HANDLERS.bulk && task.state !== 'dead') return operation
    const end: Partial<BulkView> =
      task?.state === 'dead'
        ? {
            state: 'failed',
            error: operation.error ?? `The operation's task has failed. ${task.errorMessage ?? ''}`.trim(),
          }
        : { state: 'stopped' }
    return this.#operations.update(operation, stored => ({ ...stored, ...end, endedAt: clock.now() }), call)
  }
}
