/**
 * `carillon/http`: a client for the HTTP API, for serverless functions, edge runtimes and browsers. This
 * module and its imports use no Node.js APIs.
 */

import type { CommonCalls, ScheduledBody } from '../api/contracts/common-calls.ts'
import { runOutcomeError } from '../api/handlers/run-errors.ts'
import type { CallOptions, ChangeOptions, Client, NoHandlers, Task } from '../api/types.ts'
import { CarillonError, TRANSIENT_REMOTE_CODES } from '../errors.ts'
import { serializeJson } from '../model/task/json-value.ts'
import { invalid } from '../model/task/options/invalid-input.ts'
import type { CommandOptions, TaskOptions } from '../model/task/options/options.ts'
import type { RunHistory, RunsFilter } from '../model/task/options/run-filter.ts'
import { checkHasResult } from '../model/task/run-result.ts'
import type { OccurrenceSpec } from '../model/task/schedule/recurrence.ts'
import type { RunView } from '../model/task/views.ts'
import { HttpClient } from './client.ts'
import { PROGRAM_ORIGIN } from './contract.ts'
import type { ErrorBody } from './schemas/shared.ts'
import { generateRequestId, pause } from './transport.ts'

export type { CallOptions, ChangeOptions, Task } from '../api/types.ts'
export { CarillonError, type ErrorCode, isCarillonError } from '../errors.ts'
export type { RunView, StatusView, TaskView } from '../model/task/views.ts'

/** Options for {@link createHttpClient}. */
export interface HttpClientOptions {
  /**
   * The base URL of a node's HTTP API. Pass the URLs of several nodes to fail over when a node does not
   * respond.
   */
  readonly url: string | readonly string[]
  /**
   * The bearer token for the HTTP API: either the node's full-access token, or an access key (an API key with
   * a role).
   */
  readonly token: string
  /**
   * The timeout of each HTTP request, in milliseconds.
   * @default 15000
   */
  readonly timeoutMs?: number | undefined
  /**
   * How long to keep retrying a call while no node responds, in milliseconds, from 0 to 40,000.
   * @default 30000
   */
  readonly repeatMs?: number | undefined
  /**
   * A custom `fetch` implementation.
   * @default globalThis.fetch
   */
  readonly fetch?: typeof globalThis.fetch | undefined
}

/**
 * A client that calls a node over HTTP, returned by {@link createHttpClient}. Calls that get no response are
 * retried automatically, without duplicating their effect.
 * @typeParam H - The mesh's handlers, from which payload and result types are inferred.
 */
export interface HttpNode<H = NoHandlers> extends CommonCalls, Pick<Client<H>, 'schedule' | 'send'> {
  /**
   * Returns the runs of one task, newest first.
   * @example
   * ```ts
   * const [latest] = await api.runs('nightly-report', { limit: 1 })
   * ```
   */
  runs(
    id: string,
    options?: CallOptions & { readonly limit?: number | undefined },
  ): Promise<readonly RunView[]>
  /**
   * Searches the finished runs of all tasks, newest first.
   * @example
   * ```ts
   * for await (const run of api.runs({ since: '24h', state: 'failed' })) console.log(run.id)
   * ```
   */
  runs(filter: RunsFilter): RunHistory
  /**
   * Returns the next `count` run times of a schedule, in epoch milliseconds. Nothing is scheduled.
   * @example
   * ```ts
   * const times = await api.preview({ cron: '0 9 * * 1' }, 3)
   * ```
   */
  preview(schedule: OccurrenceSpec, count?: number, options?: CallOptions): Promise<readonly number[]>
}

const TIMEOUT_MS = 15_000
const DEFAULT_RETRY_WINDOW_MS = 30_000
/** Nodes deduplicate a request for one minute, so the last retry must arrive before then. */
const RETRY_WINDOW_MS_MAX = 40_000

/**
 * Creates a client for a node's HTTP API. The client needs only `fetch`, and sends no request until you call
 * a method.
 * @throws `INVALID` if an option is invalid.
 * @example
 * ```ts
 * const api = createHttpClient({ url: 'https://jobs.example.com', token })
 * await api.schedule({ name: 'email', payload: { to: 'ann@example.com' } })
 * ```
 */
export function createHttpClient<H = NoHandlers>(options: HttpClientOptions): HttpNode<H> {
  const { url, token, timeoutMs = TIMEOUT_MS, repeatMs = DEFAULT_RETRY_WINDOW_MS, fetch } = options ?? {}
  const urls = typeof url === 'string' ? [url] : url
  if (!Array.isArray(urls) || urls.length === 0 || !urls.every(isUrl))
    throw invalid('url', url, "the URL of a node, like 'http://127.0.0.1:7410', or an array of URLs")
  if (typeof token !== 'string')
    throw invalid('token', typeof token, 'the API token or an access key, as a string')
  if (!(timeoutMs > 0 && timeoutMs <= 86_400_000))
    throw invalid('timeoutMs', timeoutMs, 'a positive number of milliseconds, up to 1 day')
  if (!(repeatMs >= 0 && repeatMs <= RETRY_WINDOW_MS_MAX))
    throw invalid('repeatMs', repeatMs, `milliseconds from 0 to ${RETRY_WINDOW_MS_MAX}`)
  return new HttpCalls({ url: urls, token, timeoutMs, repeatMs, fetch }, repeatMs) as unknown as HttpNode<H>
}

function isUrl(url: unknown): boolean {
  return typeof url === 'string' && /^https?:\/\/[^\s?#@]+$/.test(url)
}

class HttpCalls extends HttpClient {
  readonly #retryWindowMs: number

  constructor(options: ConstructorParameters<typeof HttpClient>[0], repeatMs: number) {
    super(options)
    this.#retryWindowMs = repeatMs
  }

  async schedule(
    tasks: TaskOptions | CommandOptions | readonly (TaskOptions | CommandOptions)[],
    call: ChangeOptions = {},
  ): Promise<Task | Task[]> {
    const isList = Array.isArray(tasks)
    const list = (isList ? tasks : [tasks]) as readonly TaskOptions[]
    for (const [i, task] of list.entries()) checkPayload(task, isList ? `[${i}].` : '')
    const answers = await this.#scheduleWithRetries(list, call)
    const rejected = answers.find(answer => 'error' in answer)
    if (rejected !== undefined && 'error' in rejected) {
      const error = errorOf(rejected)
      throw isList ? Object.assign(error, { results: answers.map(resultOf) }) : withoutIndex(error)
    }
    const scheduled = (answers as readonly ScheduledBody[]).map(answer => this.#createTaskHandle(answer))
    return isList ? scheduled : (scheduled[0] as Task)
  }

  override async broadcast(task: TaskOptions, call?: ChangeOptions): Promise<readonly ScheduledBody[]> {
    checkPayload(task, '')
    return super.broadcast(task, call)
  }

  override async result(id: string, call?: CallOptions): Promise<RunView> {
    return checkHasResult(await super.result(id, call))
  }

  /** Resends the whole list if any task had a transient error. The request ID deduplicates the tasks that succeeded. */
  async #scheduleWithRetries(
    tasks: readonly TaskOptions[],
    { signal, requestId = generateRequestId() }: ChangeOptions,
  ): Promise<ReadonlyArray<ScheduledBody | ErrorBody>> {
    const until = Date.now() + this.#retryWindowMs
    for (let pauseMs = 200; ; pauseMs *= 2) {
      const answers = await this.scheduleEach(tasks, { signal, requestId }, PROGRAM_ORIGIN).catch(
        (error: unknown) => {
          throw tasks.length === 1 && error instanceof CarillonError ? withoutIndex(error) : error
        },
      )
      const isTransient = answers.some(
        answer => 'error' in answer && TRANSIENT_REMOTE_CODES.has(answer.error.code),
      )
      if (!isTransient || Date.now() + pauseMs >= until) return answers
      await pause(pauseMs, signal)
    }
  }

  #createTaskHandle({ id, name, status, copies, ended }: ScheduledBody): Task {
    return {
      id,
      name,
      status,
      copies,
      ...(ended === true ? { ended } : {}),
      result: async ({ signal } = {}) => {
        const run = await this.result(id, { signal })
        if (run.state === 'completed') return run.result
        throw runOutcomeError(run)
      },
    }
  }
}

/** Throws INVALID. The node checks the size. */
function checkPayload(task: TaskOptions, prefix: string): void {
  if (task?.payload !== undefined) serializeJson(task.payload, `${prefix}payload`)
}

function resultOf(answer: ScheduledBody | ErrorBody): CarillonError | ScheduledBody['status'] {
  return 'error' in answer ? errorOf(answer) : answer.status
}

function errorOf({ error: { code, message, field } }: ErrorBody): CarillonError {
  return new CarillonError(code as CarillonError['code'], message, { field })
}

/** Removes the `[0]` prefix from an error. It appears because a single task is sent as a one-element list. */
function withoutIndex(error: CarillonError): CarillonError {
  const plain = (text: string): string => text.replace(/^\[0\]\.?/, '')
  const { code, message, field, cause } = error
  return new CarillonError(code, plain(message), { field: field && plain(field), cause })
}
