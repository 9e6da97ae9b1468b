/**
 * The form of a route: its call, its input, its answers and who may call it; and what several routes do. The routes
 * themselves are in routes/.
 */

import type { AccessKeyCalls, ApiCaller, MemberApis, Role } from '../api/contracts/access.ts'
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
import { type Advice, checkerOf } from '../model/task/options/schema.ts'
import type { Origin } from '../model/task/policy-text.ts'
import type { OccurrenceSpec } from '../model/task/schedule/recurrence.ts'
import type { DrainView, RunView } from '../model/task/views.ts'
import type { BackupCut, BackupPage, BackupRead, Inbox } from '../model/wire/backup.ts'
import type { CallAnswers, EngineEvent, TaskFilter } from '../model/wire/calls.ts'
import type { CopiedRuns } from '../model/wire/history.ts'
import type { EventSource } from './event-streams.ts'
import type { Refused } from './schemas/shared.ts'

/** The calls of a node that the API makes. */
export interface NodeCalls extends CommonCalls {
  readonly feed: EventSource
  readonly keys: AccessKeyCalls
  readonly members: MemberApis
  readonly alerts: Alerts
  readonly workers: WorkerCalls
  /** The reason why the mesh has not taken work yet; undefined if it has. */
  readonly waitsFor: string | undefined
  /** A caller has changed something. */
  changed(change: Omit<Extract<EngineEvent, { type: 'changed' }>, 'type'>): void
  /** The reason why the mesh takes no work; null if it does. */
  missing(options?: CallOptions): Promise<string | null>
  /** The outcome of each task. Rejects with INVALID before any is sent. `origin`: of recurring ones, if it is no program. */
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
  ): Promise<CallAnswers['tasks']>
  openBackup(options?: CallOptions): Promise<BackupCut>
  readBackup(id: string, read: BackupRead, options?: CallOptions): Promise<BackupPage>
  closeBackup(id: string, options?: CallOptions): Promise<void>
  restoreInbox(id: string, inbox: Inbox, options?: CallOptions): Promise<void>
  copyHistory(after: string | undefined, options?: CallOptions): Promise<CopiedRuns>
  restoreHistory(copy: CopiedRuns, options?: CallOptions): Promise<void>
  /** The end of a task or run: with `wait` when it comes, otherwise at once, or null if it has none yet. */
  end(id: string, options: CallOptions & { readonly wait: boolean }): Promise<RunView | null>
  send(id: string, name: string, value?: unknown, options?: ChangeOptions): Promise<string>
  preview(spec: OccurrenceSpec, count?: number): readonly number[] | Promise<readonly number[]>
  recover(options: RecoverOptions): Promise<readonly string[]>
  drain(options?: CallOptions): Promise<DrainView>
}

/** `Query` and `Body` are checked against the route's schemas. */
export interface RouteRequest<Query = unknown, Body = unknown> {
  /** The part of the path in braces. */
  readonly id: string
  readonly query: Query
  readonly body: Body
  /** Aborted when the client disconnects, or the server closes. */
  readonly signal: AbortSignal
  /** Of the header `Idempotency-Key`; for the calls of a route that `isRepeatable`. */
  readonly requestId: string | undefined
  /** Who schedules; undefined: a program. */
  readonly origin: Origin | undefined
  /** Undefined: a route for anyone was called without a token. */
  readonly caller: ApiCaller | undefined
}

/** A route as it is written. `Told` is the type of its schema, `Answer` that of its code, which may say more. */
interface RouteSpec<Query extends Properties, Body, Told, Answer> {
  /** The least role that may call it; `anyone`: without a token. */
  readonly role: Role | 'anyone'
  /** A higher role for bodies that have the effect of a more privileged route. `applies` receives the body before validation. */
  readonly elevated?: { readonly role: Role; readonly condition: string; applies(body: unknown): boolean }
  readonly summary: string
  /** Details for the OpenAPI document and the HTTP reference, in Markdown. */
  readonly description?: string
  /** Workers call it all the time: that is told by no `changed`. */
  readonly isWork?: true
  /** It takes the header `Idempotency-Key`: repeated with the same one it is carried out once. */
  readonly isRepeatable?: true
  readonly query?: Query
  /** Left out: the route takes no body. */
  readonly body?: Schema<Body>
  /** A request may also have none, which counts as `{}`. */
  readonly isBodyOptional?: true
  /** The call of the node checks the body, with its own messages. */
  readonly isCheckedByCall?: true
  /** What to write in place of an unknown name in the body. */
  readonly advice?: Advice
  /** Errors are the same everywhere. */
  readonly answer: Schema<Told>
  /** The status is 200, but for such answers. */
  readonly otherStatus?: { readonly status: 202 | 503; when(answer: NoInfer<Told>): boolean }
  /** The answer goes on: `handle` returns a filter, and `events` describes each event of the mesh that fits it. */
  readonly events?: Schema
  handle(node: NodeCalls, request: RouteRequest<ObjectOf<Query>, Body>): Promise<Answer>
}

type HttpMethod = 'GET' | 'POST' | 'DELETE'

/** A route as the server, the description and the client's types take it. */
export interface Route<At extends string = string, Query = unknown, Answer = object>
  extends Omit<RouteSpec<Properties, unknown, object, Answer>, 'query' | 'handle'> {
  readonly at: At
  readonly method: HttpMethod
  /** `{id}`: a task id, or a run id if the route allows it; percent-encoded. At most one such part, of any name. */
  readonly path: string
  /** The name of the call in the API's description; that of the node's method, if it is one. */
  readonly call: string
  readonly query: Schema<Query> & { readonly properties: Properties }
  /** Checks the body; the query is checked. */
  handle(node: NodeCalls, request: RouteRequest): Promise<Answer>
}

/** `at`: its method and path. Routes about tasks wait until the mesh takes work. */
export function route<
  At extends `${HttpMethod} /v1/${string}`,
  Query extends Properties,
  Body,
  Told extends object,
  Answer extends Told,
>(at: At, call: string, spec: RouteSpec<Query, Body, Told, Answer>): Route<At, ObjectOf<Query>, Answer> {
  const [method, path] = at.split(' ') as [HttpMethod, string]
  const isAboutTasks = /^\/v1\/(?:tasks|runs|failures|calendars|backups$)\b/.test(path)
  const check =
    spec.body === undefined || spec.isCheckedByCall ? undefined : checkerOf(spec.body, spec.advice)
  return {
    ...{ ...spec, at, method, path, call },
    query: Type.Closed(spec.query ?? ({} as Query)),
    async handle(node, request) {
      if (isAboutTasks) await whenReady(node, request.signal)
      const body = spec.isBodyOptional ? (request.body ?? {}) : request.body
      check?.(body)
      return spec.handle(node, { ...request, body } as RouteRequest<ObjectOf<Query>, Body>)
    },
  }
}

/** Calls that take nothing but an id. */
export type EachCall = 'pause' | 'resume' | 'trigger' | 'retry' | 'cancel'

/** Acts on each task, and returns those for which that was refused. */
export async function refusedOf(
  ids: readonly string[],
  act: (id: string) => Promise<unknown>,
  signal: AbortSignal | undefined,
): Promise<Refused> {
  const refused: Refused[number][] = []
  await inParallel(ids, async id => {
    try {
      await act(id)
    } catch (error) {
      // Of a node that goes away the rest has to be asked again.
      if (!isCarillonError(error) || signal?.aborted === true) throw error
      refused.push({ id, code: error.code, message: error.message })
    }
  })
  return refused
}

/** How long a request waits, ms. */
const MESH_MS = 10_000

/**
 * Lets requests about tasks wait for a mesh that has taken no work yet, but with a limit: many HTTP clients wait for
 * ever, and would never show the reason. Nothing was done then.
 */
async function whenReady(node: NodeCalls, signal: AbortSignal): Promise<void> {
  if (node.waitsFor === undefined) return
  const over = AbortSignal.timeout(MESH_MS)
  try {
    await node.ready({ signal: AbortSignal.any([signal, over]) })
  } catch (error) {
    if (!isCarillonError(error, 'ABORTED') || !over.aborted || signal.aborted) throw error
    throw new CarillonError(
      'NOT_OWNER',
      `The request was not executed, because the mesh was not ready within ${MESH_MS / 1000} s: ${node.waitsFor ?? 'it is ready now'}. Try again.`,
    )
  }
}
