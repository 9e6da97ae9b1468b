/**
 * The `Run` type, and helper types that infer payloads, messages and results from handlers for `node.schedule()`,
 * `node.send()` and `run.all()`. A name without a known handler is allowed but untyped, unless the application has
 * declared `Register`.
 *
 * A handler cannot refer to the type of all handlers without a circular reference, so the application registers that
 * type once:
 *
 *   declare module 'carillon' {
 *     interface Register { handlers: typeof handlers }
 *   }
 */

import type {
  AnyTaskOptions,
  CommandOptions,
  Duration,
  TaskOptions,
} from '../../model/task/options/options.ts'
import type { Meta } from '../../model/task/policy/meta.ts'
import type { Instant } from '../../model/task/schedule/instant.ts'
import type { Dependencies, WhenOptions } from '../../model/task/schedule/when.ts'
import type { EachOptions, EachPage } from '../steps/loop-pages.ts'
import type {
  ChildrenOptions,
  IfChanged,
  KeptResult,
  SleepOptions,
  StepContext,
  StepOptions,
  WaitOptions,
} from '../steps/step-options.ts'

/**
 * The type used when a handler does not declare the messages that it receives with `run.waitFor()`. Any
 * message name is accepted, and values are not type-checked.
 */
export type NoMessages = Record<never, never>

/**
 * A function that wraps every attempt. `next()` calls the remaining middleware and the handler, and settles with the
 * handler's result or error. If a workflow is suspended, `next()` resolves with `undefined`.
 *
 * Return a value to replace the result, or throw to fail the attempt.
 */
export type Middleware = (run: Run, next: () => Promise<unknown>) => unknown

/**
 * The argument of a handler. A run is one execution of a task, and may take several attempts. This object
 * provides the payload, details of the current attempt, and the methods for durable workflows.
 * @typeParam Payload - The type of the task's payload.
 * @typeParam Messages - The value types for `waitFor()`, keyed by message name, such as
 * `{ approved: { by: string } }`.
 */
export interface Run<Payload = unknown, Messages = NoMessages> {
  /**
   * The payload that was passed to `schedule()`, or `undefined` if there was none. Payloads are stored as
   * JSON, so a `Date` arrives as a string.
   */
  readonly payload: Payload
  /**
   * The run's id, which is the same for every attempt. Pass it to `node.explain()`, `node.logs()` or
   * `node.retry()`.
   */
  readonly id: string
  /** The id of the task that this run belongs to. */
  readonly taskId: string
  /** The handler's name. */
  readonly name: string
  /** The task's `tenant` option, such as a customer id, or `undefined` if the task has no tenant. */
  readonly tenant: string | undefined
  /** The context that was stored with the task, such as a request id. Empty if the task has no `meta`. */
  readonly meta: Meta
  /**
   * The attempt number, starting at 1. The number increases with each retry, including a retry after a crash.
   */
  readonly attempt: number
  /**
   * Whether a failure of this attempt is final. In a handler, this means that the run has no retries left. After
   * `next()` has rejected in middleware, the value also reflects the error: true for a `NonRetryableError` or if
   * `backoff` returned `false`, and false for a `RateLimitError` that uses no attempt.
   */
  readonly isLastAttempt: boolean
  /**
   * Whether the workflow has left this worker to continue later, for example after a sleep. Middleware can read
   * this property after `next()` has resolved.
   */
  readonly isSuspended: boolean
  /** The time at which the run was due, in epoch milliseconds. */
  readonly scheduledAt: number
  /**
   * Whether `node.backfill()` created this run for a past time. To send a message to a backfilled run, use
   * the run id instead of the task id.
   */
  readonly backfilled: boolean
  /**
   * A key that is the same for every attempt of this run. Pass the key to external services, such as a payment
   * API, so that a retry does not repeat a side effect. Each `restart()` gives the run a new key. Until then, the key
   * equals `id`, unless the task is a dead letter that got a new id when another task took its deduplication key.
   */
  readonly idempotencyKey: string
  /**
   * A fencing token: a string that sorts higher with every attempt of the task. An external system that
   * stores the highest token can reject writes from older attempts. Only at-most-once and exactly-once tasks
   * have a token.
   */
  readonly fence: string | undefined
  /**
   * Checks that this attempt has not been cancelled or replaced by a newer attempt. Call the method before an
   * irreversible side effect. The attempt can still be replaced right after the check, so where possible,
   * also have the external system reject stale writes by checking the fencing token `run.fence`.
   * @throws `NOT_OWNER` if the attempt was cancelled or replaced.
   * @throws `UNCONFIRMED` if too few nodes respond within 10 seconds.
   * @example
   * ```ts
   * await run.assertOwned()
   * await sendEmail(run.payload.to)
   * ```
   */
  assertOwned(): Promise<void>
  /**
   * Aborts when the run is cancelled, the run times out, or the node's shutdown grace period ends.
   * `signal.reason` is a `CarillonError` that states the cause. Pass the signal to `fetch` and other slow
   * operations.
   */
  readonly signal: AbortSignal
  /**
   * Reports the run's progress as a JSON value of up to 8,192 characters. `node.runs()` and the dashboard
   * show the latest value.
   * @throws `INVALID` if JSON cannot represent the value, such as `NaN` or a `Map`.
   * @example
   * ```ts
   * run.progress({ percent: 50 })
   * ```
   */
  progress(value: unknown): void
  /**
   * Adds a line to the run's log, formatted like `console.log`. Read the log with `node.logs()`. Lines are
   * truncated at 8,192 characters, and lines after the first 1,000 are dropped.
   * @example
   * ```ts
   * run.log('Imported %d rows', 120)
   * ```
   */
  log(...values: unknown[]): void
  /**
   * Schedules a follow-up task and returns its id. The task is created only if this run completes, in the
   * same write as the run's result. Inside a step, the task is created when that step completes.
   *
   * With an `id` or a `key`, and optionally `debounce` or `throttle`, the follow-up acts like one `node.schedule()` call
   * at the time of that write. A run can schedule up to 1,000 follow-ups, with a total size of 2 MiB.
   * @example
   * ```ts
   * run.schedule({ name: 'reminder', payload: run.payload, after: '3d' })
   * ```
   */
  schedule<const Name extends string, const Given = unknown>(
    task: TaskFor<Registered, Name> & { readonly name: Name } & WithoutMistakes<Given>,
  ): string
  /**
   * The `version` option of the handler that started this run. Branch on this value to keep executing old
   * steps for runs that started before a deploy.
   */
  readonly version: number
  /**
   * Executes `fn` as a durable step and stores its result. After a crash, a retry or a wait, the handler is
   * called again from the start, and completed steps return their stored results without executing.
   *
   * The result is stored as JSON (up to 4 MiB), so a `Date` is returned as a string. A result that JSON cannot
   * represent, such as a `Map` or a `Response`, fails the run permanently. A step that is interrupted by a crash
   * executes again. A step cannot call `step()`, `waitFor()` or `all()`.
   * @param name - Identifies the step within the run. Repeated names are numbered, as in `charge#2`. Use
   * distinct names in parallel branches.
   * @param fn - The work to do. Without the `retry` option, the step rejects as soon as `fn` throws.
   * @example
   * ```ts
   * const receipt = await run.step('charge', ({ idempotencyKey }) => charge(run.payload, idempotencyKey))
   * ```
   */
  step<T>(
    name: string,
    fn: (context: StepContext) => T | Promise<T>,
    options?: StepOptions<NoInfer<KeptResult<T>>>,
    ...none: NoInfer<IfChanged<T>>
  ): Promise<KeptResult<T>>
  /**
   * Executes `fn` as a durable step and stores its result. After a crash, a retry or a wait, the handler is
   * called again from the start, and completed steps return their stored results without executing.
   *
   * The result is stored as JSON (up to 4 MiB), so a `Date` is returned as a string. A result that JSON cannot
   * represent, such as a `Map` or a `Response`, fails the run permanently. A step that is interrupted by a crash
   * executes again. A step cannot call `step()`, `waitFor()` or `all()`.
   * @param name - Identifies the step within the run. Repeated names are numbered, as in `charge#2`. Use
   * distinct names in parallel branches.
   * @param fn - The work to do. Without the `retry` option, the step rejects as soon as `fn` throws.
   * @example
   * ```ts
   * const receipt = await run.step('charge', ({ idempotencyKey }) => charge(run.payload, idempotencyKey))
   * ```
   */
  step<T>(name: string, fn: (context: StepContext) => T | Promise<T>, options?: StepOptions<T>): Promise<T>
  /**
   * Iterates over paginated data, and stores the position in one checkpoint. A deploy stops the loop between
   * two items and repeats none. A crash repeats at most one page. A retry resumes at the item that threw.
   *
   * A resumed loop skips the finished items, so local variables such as counters do not include those items.
   * @param name - Identifies the loop within the run, like the name of a step.
   * @param fetchPage - Returns `{ items, cursor }`, with no cursor after the last page. The function receives
   * `undefined` for the first page, and then the JSON form of the previous cursor.
   * @example
   * ```ts
   * for await (const row of run.each('rows', cursor => fetchPage(cursor))) await sendEmail(row)
   * ```
   */
  // biome-ignore lint/suspicious/noExplicitAny: TypeScript cannot infer a parameter from the same function's result
  each<Item, Cursor = any>(
    name: string,
    fetchPage: (
      cursor: Cursor | undefined,
    ) => EachPage<Item, NoInfer<Cursor>> | PromiseLike<EachPage<Item, NoInfer<Cursor>>>,
    options?: EachOptions<Item>,
  ): AsyncIterableIterator<Item>
  /**
   * Pauses the run for a duration, in milliseconds or as a string such as `'3d'`. The sleep survives
   * restarts.
   *
   * A sleep of more than 1 second frees the handler's concurrency slot. The handler is later called again
   * from the start, so put side effects inside `step()`.
   * @example
   * ```ts
   * await run.sleep('14d', { name: 'trial' })
   * ```
   */
  sleep(duration: Duration, options?: SleepOptions): Promise<void>
  /**
   * Pauses the run until a time: a `Date`, epoch milliseconds, or an ISO 8601 string with an offset. A time
   * in the past ends the sleep immediately. Like `sleep()`, the wait survives restarts.
   * @example
   * ```ts
   * await run.sleepUntil('2030-02-03T09:00:00+01:00', { name: 'appointment' })
   * ```
   */
  sleepUntil(time: Instant, options?: SleepOptions): Promise<void>
  /**
   * Waits for a message from `node.send()` and returns the message's value. Messages that were sent before
   * this call are also delivered, each once and in order. Like `sleep()`, the wait survives restarts.
   * @throws `TIMEOUT` if no message arrives before the `timeout` or `deadline`.
   * @example
   * ```ts
   * const approval = await run.waitFor<{ by: string }>('approved', { timeout: '7d' })
   * ```
   */
  waitFor<const Name extends keyof Messages & string>(
    name: Name,
    options?: WaitOptions,
  ): Promise<Messages[Name]>
  /**
   * Waits for a message from `node.send()` and returns the message's value. Messages that were sent before
   * this call are also delivered, each once and in order. Like `sleep()`, the wait survives restarts.
   * @throws `TIMEOUT` if no message arrives before the `timeout` or `deadline`.
   * @example
   * ```ts
   * const approval = await run.waitFor<{ by: string }>('approved', { timeout: '7d' })
   * ```
   */
  waitFor<T = unknown>(name: MessageNameAmong<keyof Messages>, options?: WaitOptions): Promise<T>
  /**
   * Runs up to 100,000 child tasks in parallel and returns each task's outcome, in the format of
   * `Promise.allSettled()`.
   * @example
   * ```ts
   * const outcomes = await run.all([{ name: 'email' }, { name: 'sms' }], { until: 'settled' })
   * ```
   */
  all<const List extends ChildTasks>(
    tasks: List & Checked<List> & WithoutMistakes<List>,
    options: ChildrenOptions & { readonly until: 'settled' },
  ): Promise<SettledOf<List>>
  /**
   * Runs up to 100,000 child tasks in parallel, on any node, and returns their results in input order. Payload
   * and result types are inferred from the handlers in {@link Register}.
   * @throws `RUN_FAILED` if a child task fails permanently.
   * @example
   * ```ts
   * const [invoice, parcel] = await run.all([{ name: 'invoice' }, { name: 'ship' }])
   * ```
   */
  all<const List extends ChildTasks>(
    tasks: List & Checked<List> & WithoutMistakes<List>,
    options?: ChildrenOptions,
  ): Promise<ResultsOf<List>>
  /**
   * Runs child tasks with an explicit result type and returns each task's outcome, in the format of
   * `Promise.allSettled()`.
   */
  all<Result = never>(
    tasks: TasksGiving<Result>,
    options: ChildrenOptions & { readonly until: 'settled' },
  ): Promise<Array<PromiseSettledResult<Explicit<Result>>>>
  /**
   * Runs child tasks with an explicit result type and returns their results in input order.
   * @throws `RUN_FAILED` if a child task fails permanently.
   * @example
   * ```ts
   * const urls = await run.all<string>([80, 320].map(width => ({ name: 'resize', payload: { width } })))
   * ```
   */
  all<Result = never>(tasks: TasksGiving<Result>, options?: ChildrenOptions): Promise<Array<Explicit<Result>>>
  /**
   * Discards the run's stored steps and starts the handler again with a new payload. Use this method in long
   * loops, because a run can store at most 100,000 steps and 64 MiB. The returned promise never resolves.
   * @example
   * ```ts
   * await run.sleep('30d')
   * await run.restart({ month: run.payload.month + 1 })
   * ```
   */
  restart(payload: unknown): Promise<never>
}

/**
 * Augment this interface with your handlers, so that `run.all()` and `run.schedule()` type-check payloads and
 * infer results. Unknown handler and message names, missing values and conflicting options then fail to compile too.
 * @example
 * ```ts
 * declare module 'carillon' {
 *   interface Register {
 *     handlers: typeof handlers
 *   }
 * }
 * ```
 */
// biome-ignore lint/suspicious/noEmptyInterface: only an interface can be extended from outside
export interface Register {}

/** The handlers that the application declared in {@link Register}. */
type Registered = Register extends { readonly handlers: infer H } ? H : Record<never, never>

/**
 * A helper type that causes a compile error for a task, or a list of tasks, that would be rejected or would never run.
 * It applies only if the application has declared {@link Register}. `H` has the other handlers that tasks may name.
 */
export type WithoutMistakes<Given, H = unknown> = [keyof Registered] extends [never]
  ? unknown
  : Inferred<Given> &
      Rejecting<MistakeIn<Given extends ReadonlyArray<infer Task> ? Task : Given, Registered & H>>

/** A helper type that no task matches if there is a `Mistake`. The compile error then shows its text. */
type Rejecting<Mistake> = [Mistake] extends [never] ? unknown : { readonly mistake: Mistake }

/** Describes what is certainly wrong with the task, or is `never`. */
type MistakeIn<Task, H> = Task extends { readonly id: string; readonly key: string }
  ? 'Set either id or key'
  : Task extends { readonly every: Duration; readonly cron: string }
    ? 'Set either every or cron'
    : Task extends { readonly name: infer Name extends string }
      ? MistakeForHandler<Task, Name, H>
      : never

/** Describes an unknown handler name or a missing payload, or is `never`. A name of the type `string` is not checked. */
type MistakeForHandler<Task, Name extends string, H> = string extends Name
  ? never
  : Name extends keyof H | 'command'
    ? 'payload' extends keyof Task
      ? never
      : undefined extends PayloadOf<Registered, Name>
        ? never
        : `The handler ${Name} needs a payload`
    : `Register has no handler ${Name}`

/** The payload type of the handler `Name`, or `unknown` if `H` has no such handler. */
type PayloadOf<H, Name> = Name extends keyof H
  ? H[Name] extends (run: Run<infer Payload, infer _>) => unknown
    ? Payload
    : unknown
  : unknown

/** The result type of the handler `Name`, or `unknown` if `H` has no such handler. */
export type ResultOf<H, Name> = Name extends keyof H
  ? H[Name] extends (...args: never[]) => infer Result
    ? Awaited<Result>
    : unknown
  : unknown

/**
 * A task definition whose payload must match the handler `Name` in `H`. If `H` has no such handler, any
 * payload is accepted.
 */
export type TaskFor<
  H,
  Name extends string = string,
  When extends Dependencies = WhenOptions,
> = Name extends keyof H & string
  ? TaskOptions<Name, PayloadOf<H, Name>, When>
  : TaskOptions<Name, unknown, When>

/**
 * The task argument of `schedule()`: {@link TaskOptions} with a payload that matches the handler. Omitting a
 * payload that the handler needs is a compile error.
 */
export type GivenTask<H, Name extends string, Payload> = [keyof H] extends [never]
  ? AnyTaskOptions<Name>
  : TaskFor<H, Name, Dependencies> & { readonly name: Name; readonly payload?: Inferred<Payload> } & Needed<
        H,
        Name,
        Payload
      >

/**
 * The array of tasks passed to `schedule()`. TypeScript checks each task's options, and checks its payload
 * against the named handler.
 */
export type GivenTasks<H, Names extends readonly unknown[]> = {
  readonly [I in keyof Names]: ListedTask<H, Names[I]> | CommandOptions<Dependencies>
}

/** One task in the array passed to `schedule()`. Its payload must match the named handler. */
type ListedTask<H, Name> = { readonly name: Name } & ([keyof H] extends [never]
  ? AnyTaskOptions
  : TaskFor<H, Name & string, Dependencies>)

declare const NOTHING: unique symbol
/**
 * A helper type for function parameters. The parameter accepts any value, and TypeScript still infers the
 * type parameter `T` from the argument.
 */
type Inferred<T> = [T] extends [typeof NOTHING] ? T : unknown

/**
 * A helper type that causes a compile error if you schedule a task without the `payload` that its handler
 * needs.
 */
type Needed<H, Name, Payload> = Name extends keyof H
  ? undefined extends PayloadOf<H, Name>
    ? unknown
    : IsLeftOut<Payload> extends true
      ? { readonly payload: PayloadOf<H, Name> }
      : unknown
  : unknown

/**
 * A helper type that is `true` if a `schedule()` call omits `payload`. A payload of type `any` counts as
 * present.
 */
type IsLeftOut<Payload> = 0 extends 1 & Payload
  ? false
  : unknown extends Payload
    ? true
    : [Payload] extends [undefined]
      ? true
      : false

/**
 * The type of value that `node.send()` accepts for the message `Name`, collected from the `Run` types of all
 * handlers.
 */
type Declared<H, Name> = {
  [Handler in keyof H]: Name extends keyof MessagesOf<H[Handler]> ? MessagesOf<H[Handler]>[Name] : never
}[keyof H]

/** The messages that a handler declares. A function of the general type `Handler` declares none. */
type MessagesOf<Handler> = Handler extends (run: Run<infer _, infer Messages>) => unknown
  ? 0 extends 1 & Messages
    ? NoMessages
    : Messages
  : NoMessages

/**
 * The value type of the message `Name`, as declared in the second type parameter of a handler's {@link Run}.
 */
export type MessageFor<H, Name> = [Declared<H, Name>] extends [never] ? unknown : Declared<H, Name>

/** The declared message `Names` if there are any and the application has declared {@link Register}, or else any string. */
type MessageNameAmong<Names> = [keyof Registered] extends [never]
  ? string
  : [Names] extends [never]
    ? string
    : Names & string

/** The message names that the handlers in `H` declare. */
type MessageNamesOf<H> = { [Handler in keyof H]: keyof MessagesOf<H[Handler]> }[keyof H]

/**
 * The `name` argument of `send()`. With {@link Register}, it causes a compile error for an undeclared name, and for a
 * missing `Value` that the message needs. A name of the type `string` is not checked.
 */
export type MessageName<H, Name extends string, Value> = [keyof Registered] extends [never]
  ? Name
  : Name & Rejecting<MistakeInMessage<Registered & H, Name, Value>>

/** Describes an undeclared message name or a missing value, or is `never`. */
type MistakeInMessage<H, Name extends string, Value> = string extends Name
  ? never
  : Name extends MessageNameAmong<MessageNamesOf<H>>
    ? undefined extends MessageFor<H, Name>
      ? never
      : IsLeftOut<Value> extends true
        ? `The message ${Name} needs a value`
        : never
    : `No handler declares the message ${Name}`

/** The `value` argument of `send()`, from which TypeScript also infers `Value`. */
export type MessageValue<H, Name, Value> = [keyof Registered] extends [never]
  ? MessageFor<H, Name>
  : MessageFor<Registered & H, Name> & Inferred<Value>

/** Any string. This type keeps editor suggestions for the known handler names. */
type AnyName = string & {}

/** A task for one of the handlers that the application declared in {@link Register}. */
type KnownTask = {
  [Name in keyof Registered & string]: TaskFor<Registered, Name>
}[keyof Registered & string]

/** The array of child tasks passed to `run.all()`. */
type ChildTasks = ReadonlyArray<KnownTask | OtherTask<AnyName>>

/** A helper type that checks the payload of each task passed to `run.all()` against the task's handler. */
export type Checked<List extends ChildTasks> = {
  readonly [I in keyof List]: CheckedTask<List[I]['name']>
}

/** A child task whose payload must match the handler `Name`, if {@link Register} has that handler. */
type CheckedTask<Name extends string> = Name extends keyof Registered
  ? TaskFor<Registered, Name>
  : OtherTask<Name>

/** A task for an undeclared handler. The declared names keep TypeScript from widening `Name` to `string` in a callback. */
type OtherTask<Name extends string> = TaskOptions<Name | (keyof Registered & string)>

/**
 * The tasks passed to `run.all<Result>()` when you specify the result type yourself. This helper type also
 * appears in the compile error for an invalid task when you call `run.all()` without a type argument.
 */
type TasksGiving<Result> = [Result] extends [never]
  ? 'a task has an option that does not exist, or a payload that its handler does not take'
  : readonly TaskOptions[]

/** With {@link Register}, only a type argument gives `Result`. Inferring it from a variable's type would skip the checks. */
type Explicit<Result> = [keyof Registered] extends [never] ? Result : NoInfer<Result>

/** The result types of child tasks, in input order. */
type ResultsOf<List extends ChildTasks> = {
  -readonly [I in keyof List]: ResultOf<Registered, List[I]['name']>
}

/**
 * The result of `run.all()` with `until: 'settled'`: each child task's value or error, in input order, as in
 * `Promise.allSettled()`.
 */
type SettledOf<List extends ChildTasks> = {
  -readonly [I in keyof List]: PromiseSettledResult<ResultOf<Registered, List[I]['name']>>
}
