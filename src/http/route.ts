/**
 * The `route()` helper, which declares a route's schemas, role and handler, and utilities for the routes in routes/.
 */

import type { AccessKeyCalls, ApiCaller, MemberApis, Role } from '../api/contracts/access.ts'
import type { AuditFilter } from '../api/contracts/audit.ts'
import type { NodeBulk } from '../api/contracts/bulk.ts'
import type {
  Alerts,
  CallOptions,
  ChangeOptions,
  CommonCalls,
  RecoverOptions,
  ScheduledBody,
} from '../api/contracts/common-calls.ts'
import type { WorkerCalls } from '../api/contracts/workers.ts'
import { CarillonError, isCarillonError } from '../errors.ts'
import { inParallel } from '../lib/in-parallel.ts'
import { type ObjectOf, type Properties, type Schema, Type } from '../lib/json-schema.ts'
import type { TaskOptions } from '../model/task/options/options.ts'
import { createValidator, type HintProvider } from '../model/task/options/schema.ts'
import type { Origin } from '../model/task/policy/policy-text.ts'
import type { OccurrenceSpec } from '../model/task/schedule/recurrence.ts'
import type { DrainView, RunView } from '../model/task/views.ts'
import { AWAITING_ADMISSION } from '../model/wire/admission.ts'
import type { AuditChange, AuditPage } from '../model/wire/audit.ts'
import type {
  BackupPage,
  BackupReadRequest,
  BackupSnapshotSet,
  PendingNotices,
} from '../model/wire/backup.ts'
import type { TaskFilter } from '../model/wire/calls/listings.ts'
import type { CallFields, CallResponses } from '../model/wire/calls.ts'
import type { EngineEvent } from '../model/wire/engine-event.ts'
import type { CopiedRuns } from '../model/wire/history.ts'
import type { RunsPerMinute } from '../model/wire/runs-per-minute.ts'
import type { EventSource } from './event-streams.ts'
import type { RejectedIds } from './schemas/shared.ts'

/** The node methods that the HTTP API uses. */
export interface NodeCalls extends CommonCalls {
  readonly feed: EventSource
  readonly bulk: NodeBulk
  readonly keys: AccessKeyCalls
  readonly members: MemberApis
  readonly alerts: Alerts
  readonly workers: WorkerCalls
  /** Why the mesh has not become ready yet, or undefined once it has been ready. */
  readonly waitsFor: string | undefined
  /** `hidden` lists the operations that the caller may not see. */
  audit(filter?: AuditFilter, hidden?: readonly string[]): Promise<AuditPage>
  /** Adds entries to the audit log. */
  recordChanges(changes: readonly AuditChange[]): Promise<void>
  warn(line: string): void
  /** Emits the audit event for a change made through the API. */
  changed(change: Omit<Extract<EngineEvent, { type: 'changed' }>, 'type'>): void
  /** Returns the reason why the mesh is not ready, or null if it is ready. */
  missing(options?: CallOptions): Promise<string | null>
  /**
   * Returns one result or error per task, or rejects with INVALID before sending any. `origin` marks recurring tasks
   * that do not come from application code.
   */
  scheduleEach(
    tasks: readonly TaskOptions[],
    options?: ChangeOptions,
    origin?: Origin,
  ): Promise<ReadonlyArray<ScheduledBody | CarillonError>>
  broadcast(task: TaskOptions, options?: ChangeOptions): Promise<readonly ScheduledBody[]>
  taskPage(
    filter: TaskFilter,
    page: { readonly after: string | undefined; readonly limit: number },
    options?: CallOptions,
  ): Promise<CallResponses['tasks']>
  historyPage(request: CallFields<'history'>, options?: CallOptions): Promise<CallResponses['history']>
  runsPerMinute(options?: CallOptions): Promise<RunsPerMinute>
  openBackup(options?: CallOptions): Promise<BackupSnapshotSet>
  readBackup(id: string, read: BackupReadRequest, options?: CallOptions): Promise<BackupPage>
  closeBackup(id: string, options?: CallOptions): Promise<void>
  restoreInbox(id: string, inbox: PendingNotices, options?: CallOptions): Promise<void>
  copyHistory(after: string | undefined, options?: CallOptions): Promise<CopiedRuns>
  restoreHistory(copy: CopiedRuns, options?: CallOptions): Promise<void>
  /** Returns the finished run for a task or run ID. Without `wait`, returns null if the run has not finished. */
  end(id: string, options: CallOptions & { readonly wait: boolean }): Promise<RunView | null>
  send(id: string, name: string, value?: unknown, options?: ChangeOptions): Promise<string>
  preview(spec: OccurrenceSpec, count?: number): readonly number[] | Promise<readonly number[]>
  recover(options: RecoverOptions): Promise<readonly string[]>
  drain(options?: CallOptions): Promise<DrainView>
}

/** `Query` and `Body` are checked against the route's schemas. */
export interface RouteRequest<Query = unknown, Body = unknown> {
  /** The value of the path parameter, such as `{id}`. */
  readonly id: string
  readonly query: Query
  readonly body: Body
  /** Aborted when the client disconnects, or the server closes. */
  readonly signal: AbortSignal
  /** The `Idempotency-Key` header, which routes with `isRepeatable` pass to the node. */
  readonly requestId: string | undefined
  /** What sent the request, such as the CLI. Undefined for application code. */
  readonly origin: Origin | undefined
  /** Undefined if a public route was called without a token. */
  readonly caller: ApiCaller | undefined
  /** The URL under which the API is served, relative to the OpenAPI document. */
  readonly basePath: string
}

/**
 * A route definition. `Documented` is the type of the response schema, and `Result` is the handler's possibly more
 * specific type.
 */
interface RouteSpec<Query extends Properties, Body, Documented, Result> {
  /** The minimum role for this route. `anyone` means that no token is needed. */
  readonly role: Role | 'anyone'
  /**
   * A higher role that some request bodies require. For example, scheduling a task as paused needs the role that may
   * pause tasks. `applies` receives the body before validation.
   */
  readonly elevated?: { readonly role: Role; readonly condition: string; applies(body: unknown): boolean }
  readonly summary: string
  /** Details for the OpenAPI document and the HTTP reference, in Markdown. */
  readonly description?: string
  /** Marks a route that workers call constantly. It emits no `changed` audit event. */
  readonly isWork?: true
  /** The route accepts an `Idempotency-Key` header, so a repeated request takes effect only once. */
  readonly isRepeatable?: true
  readonly query?: Query
  /** The schema of the request body. Omitted if the route takes no body. */
  readonly body?: Schema<Body>
  /** Treats a missing body as `{}`. */
  readonly isBodyOptional?: true
  /** Skips schema validation, because the node method validates the body with its own messages. */
  readonly isCheckedByCall?: true
  /** Suggests a replacement for an unknown field in the body. */
  readonly advice?: HintProvider
  /** The schema of a successful response. All routes share one error schema. */
  readonly answer: Schema<Documented>
  /** The status to use instead of 200 for responses that match `when`. */
  readonly otherStatus?: { readonly status: 202 | 503; when(answer: NoInfer<Documented>): boolean }
  /** The schema of each event on a streaming route. For such a route, `handle` returns the event filter. */
  readonly events?: Schema
  handle(node: NodeCalls, request: RouteRequest<ObjectOf<Query>, Body>): Promise<Result>
}

type HttpMethod = 'GET' | 'POST' | 'PATCH' | 'DELETE'

/** A normalized route, as used by the server, the OpenAPI generator and the client's types. */
export interface Route<At extends string = string, Query = unknown, Result = object>
  extends Omit<RouteSpec<Properties, unknown, object, Result>, 'query' | 'handle'> {
  /** The method and path, such as 'GET /v1/tasks'. */
  readonly at: At
  readonly method: HttpMethod
  /**
   * The URL path, with at most one percent-encoded parameter. `{id}` is a task ID, or a run ID if the route allows it.
   */
  readonly path: string
  /** The OpenAPI operation ID, which matches the node's method name where there is one. */
  readonly call: string
  readonly query: Schema<Query> & { readonly properties: Properties }
  /** Validates the body and handles the request. The query has already been validated. */
  handle(node: NodeCalls, request: RouteRequest): Promise<Result>
}

/** Defines a route. `at` is its method and path. Routes that access tasks first wait until the mesh is ready. */
export function route<
  At extends `${HttpMethod} /v1/${string}`,
  Query extends Properties,
  Body,
  Documented extends object,
  Result extends Documented,
>(
  at: At,
  call: string,
  spec: RouteSpec<Query, Body, Documented, Result>,
): Route<At, ObjectOf<Query>, Result> {
  const [method, path] = at.split(' ') as [HttpMethod, string]
  const isAboutTasks = /^\/v1\/(?:tasks|runs|search|failures|bulk|calendars|backups$)\b/.test(path)
  const check =
    spec.body === undefined || spec.isCheckedByCall ? undefined : createValidator(spec.body, spec.advice)
  return {
    ...spec,
    at,
    method,
    path,
    call,
    query: Type.Closed(spec.query ?? ({} as Query)),
    async handle(node, request) {
      if (isAboutTasks) await whenReady(node, request.signal)
      const body = spec.isBodyOptional ? (request.body ?? {}) : request.body
      check?.(body)
      return spec.handle(node, { ...request, body } as RouteRequest<ObjectOf<Query>, Body>)
    },
  }
}

/** Operations that take only an ID, and can therefore be applied in bulk. */
export type BulkOperation = 'pause' | 'resume' | 'trigger' | 'retry' | 'cancel'

/** Calls `act` for each ID, and returns the rejected IDs with their errors. */
export async function collectRejections(
  ids: readonly string[],
  act: (id: string) => Promise<unknown>,
  signal: AbortSignal | undefined,
): Promise<RejectedIds> {
  const rejected: RejectedIds[number][] = []
  await inParallel(ids, async id => {
    try {
      await act(id)
    } catch (error) {
      // After an abort, such as a node shutdown, fail the whole request so that the client retries it.
      if (!isCarillonError(error) || signal?.aborted === true) throw error
      rejected.push({ id, code: error.code, message: error.message })
    }
  })
  return rejected
}

const READY_TIMEOUT_MS = 10_000
/** A new node can wait 30 s for its admission, so the wait is repeated in that case. */
const ADMISSION_WAITS_MAX = 4

/**
 * Waits for the mesh to become ready before a request executes. The wait is limited, because many HTTP clients have no
 * timeout and would never show the reason.
 */
async function whenReady(node: NodeCalls, signal: AbortSignal, waits = 1): Promise<void> {
  if (node.waitsFor === undefined) return
  const timeout = AbortSignal.timeout(READY_TIMEOUT_MS)
  try {
    await node.ready({ signal: AbortSignal.any([signal, timeout]) })
  } catch (error) {
    if (!isCarillonError(error, 'ABORTED') || !timeout.aborted || signal.aborted) throw error
    if (waits < ADMISSION_WAITS_MAX && node.waitsFor?.startsWith(AWAITING_ADMISSION))
      return whenReady(node, signal, waits + 1)
    throw new CarillonError(
      'NOT_OWNER',
      `The request was not executed, because the mesh was not ready within ${(waits * READY_TIMEOUT_MS) / 1000} s: ${node.waitsFor ?? 'it is ready now'}. Try again.`,
    )
  }
}
