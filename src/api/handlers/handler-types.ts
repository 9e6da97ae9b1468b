/**
 * What a handler gets, and what the types of handlers tell of tasks and messages: `node.schedule()`, `node.send()` and `run.all()` check payloads by them, and know
 * the results. A name without a handler stays possible, untyped.
 *
 * A handler can't name the type of all handlers, as it is one of them. So these are registered once for the whole program:
 *
 *   declare module 'carillon' {
 *     interface Register { handlers: typeof handlers }
 *   }
 */

import type { CommandOptions, Duration, TaskOptions } from '../../task/options/options.ts'
import type { Instant } from '../../task/schedule/instant.ts'
import type {
  ChildrenOptions,
  IfChanged,
  KeptResult,
  SleepOptions,
  StepContext,
  StepOptions,
  WaitOptions,
} from '../steps/step-options.ts'

/** No messages are known by type: every name is allowed. */
type NoMessages = Record<never, never>

/**
 * One attempt of a run, as its handler sees it. `Messages` has the values of the messages that it waits for, by their names:
 * `Run<Order, { approved: { by: string } }>`.
 */
export interface Run<Payload = unknown, Messages = NoMessages> {
  /** What was given to schedule(), as JSON; undefined if nothing was. */
  readonly payload: Payload
  /** The run's id, as `node.runs()` and `carillon explain` have it: the same for every attempt. */
  readonly id: string
  readonly taskId: string
  /** The handler's name. */
  readonly name: string
  /** Whom the task is for; undefined: it has no tenant. */
  readonly tenant: string | undefined
  /** 1 for the first try. A retry, and a re-run after a crash, count on. */
  readonly attempt: number
  /** The scheduled instant, epoch ms. */
  readonly scheduledAt: number
  /** That instant is past, and a backfill has asked for it. Messages reach such a run by its `id`. */
  readonly backfilled: boolean
  /** The same text as `id`, by the name under which services take it: give it to whatever must not happen twice. */
  readonly idempotencyKey: string
  /** Strict tasks only: text that sorts as it grows with every attempt; a store that remembers the greatest can refuse older ones. */
  readonly fence: string | undefined
  /**
   * Asks the others whether this attempt still counts, and throws `NOT_OWNER` if not: it was cancelled, or another attempt has taken its
   * place. `UNCONFIRMED`: too few of them answer. To be awaited before a step that can't be taken back; what comes a moment later is for
   * the fence.
   */
  assertOwned(): Promise<void>
  /** Aborts when the run is cancelled, times out, or the node closes; `reason` is a CarillonError that says which. */
  readonly signal: AbortSignal
  /** Keeps the latest progress (a JSON value), visible in runs(). */
  progress(value: unknown): void
  /** Keeps a line, formatted as console.log does; at most 8 KiB a line and 1,000 lines a run. */
  log(...values: unknown[]): void
  /**
   * A follow-up task: made together with this run's completion, or not at all if the run does not complete. Returns
   * its id.
   */
  schedule<const Name extends string>(task: TaskFor<Registered, Name> & { readonly name: Name }): string
  /** The version of the handler that began this run (`handle(name, handler, { version })`): a new one can go on with old steps by it. */
  readonly version: number
  /**
   * Does `fn` once: its result (a JSON value) is kept before it is given, and an attempt that comes later gets it at once. Steps are known by
   * their names, the second of a name as `name#2`. Without `retry` an error is thrown here at once.
   */
  step<T>(
    name: string,
    fn: (context: StepContext) => T | Promise<T>,
    options?: StepOptions<NoInfer<KeptResult<T>>>,
    ...none: NoInfer<IfChanged<T>>
  ): Promise<KeptResult<T>>
  step<T>(name: string, fn: (context: StepContext) => T | Promise<T>, options?: StepOptions<T>): Promise<T>
  /** Waits so long. Longer waits hold no place and no memory: the handler is left, and later entered again. */
  sleep(duration: Duration, options?: SleepOptions): Promise<void>
  /**
   * Sleeps until a time: a `Date`, epoch milliseconds, or an ISO 8601 string with an offset. A time in the past ends the sleep immediately.
   *
   * @example await run.sleepUntil(run.payload.appointment)
   */
  sleepUntil(time: Instant, options?: SleepOptions): Promise<void>
  /** Waits for a message of that name: `node.send(taskId, name, value)`. One that was sent before is kept. */
  waitFor<const Name extends keyof Messages & string>(
    name: Name,
    options?: WaitOptions,
  ): Promise<Messages[Name]>
  waitFor<T = unknown>(name: string, options?: WaitOptions): Promise<T>
  /**
   * Runs other tasks, on any node, and waits for their results, which come in the same order. Handlers that are registered (`Register`) give
   * payloads and results their types; for others `run.all<Result>(tasks)` says what comes.
   */
  all<const List extends ChildTasks>(
    tasks: List & Checked<List>,
    options: ChildrenOptions & { readonly until: 'settled' },
  ): Promise<SettledOf<List>>
  all<const List extends ChildTasks>(
    tasks: List & Checked<List>,
    options?: ChildrenOptions,
  ): Promise<ResultsOf<List>>
  all<Result = never>(
    tasks: TasksGiving<Result>,
    options: ChildrenOptions & { readonly until: 'settled' },
  ): Promise<Array<PromiseSettledResult<Result>>>
  all<Result = never>(tasks: TasksGiving<Result>, options?: ChildrenOptions): Promise<Result[]>
  /** Ends this attempt, and begins the run anew with that payload and without its steps: for runs that would keep ever more. */
  restart(payload: unknown): Promise<never>
}

/** To be extended by users, with `handlers`. */
// biome-ignore lint/suspicious/noEmptyInterface: only an interface can be extended from outside
export interface Register {}

/** The handlers that handlers know by type. */
type Registered = Register extends { readonly handlers: infer H } ? H : Record<never, never>

type PayloadOf<H, Name> = Name extends keyof H
  ? H[Name] extends (run: Run<infer Payload, infer _>) => unknown
    ? Payload
    : unknown
  : unknown

export type ResultOf<H, Name> = Name extends keyof H
  ? H[Name] extends (...args: never[]) => infer Result
    ? Awaited<Result>
    : unknown
  : unknown

/** A task for one of the handlers H, or for any other name. */
export type TaskFor<H, Name extends string = string> = Name extends keyof H & string
  ? TaskOptions<Name, PayloadOf<H, Name>>
  : TaskOptions<Name>

/**
 * The task of a schedule() call. `Payload` is the type of the payload that it has, so that one without can be told from one whose type
 * makes it optional, like a TaskFor.
 */
export type GivenTask<H, Name extends string, Payload> = [keyof H] extends [never]
  ? TaskOptions<Name>
  : TaskFor<H, Name> & { readonly name: Name; readonly payload?: Inferred<Payload> } & Needed<
        H,
        Name,
        Payload
      >

/** The tasks of a schedule() call, by their names, as TypeScript finds an unknown option only in types that it does not infer. */
export type GivenTasks<H, Names extends readonly unknown[]> = {
  readonly [I in keyof Names]: ListedTask<H, Names[I]> | CommandOptions
}

type ListedTask<H, Name> = { readonly name: Name } & ([keyof H] extends [never]
  ? TaskOptions
  : TaskFor<H, Name & string>)

declare const NOTHING: unique symbol
/** Lets TypeScript infer T, and takes anything. */
type Inferred<T> = [T] extends [typeof NOTHING] ? T : unknown

/** A payload, where the handler can't do without and the task has none. */
type Needed<H, Name, Payload> = Name extends keyof H
  ? undefined extends PayloadOf<H, Name>
    ? unknown
    : IsLeftOut<Payload> extends true
      ? { readonly payload: PayloadOf<H, Name> }
      : unknown
  : unknown

/** Where nothing is inferred a type is unknown. The first line finds `any`, which may be anything. */
type IsLeftOut<Payload> = 0 extends 1 & Payload
  ? false
  : unknown extends Payload
    ? true
    : [Payload] extends [undefined]
      ? true
      : false

/** Of the handlers that declare a message of this name: what they take. */
type Declared<H, Name> = {
  [Handler in keyof H]: H[Handler] extends (run: Run<infer _, infer Messages>) => unknown
    ? Name extends keyof Messages
      ? Messages[Name]
      : never
    : never
}[keyof H]

/** What `send()` takes for a message of this name: a handler declares its messages as the second type of its Run. */
export type MessageFor<H, Name> = [Declared<H, Name>] extends [never] ? unknown : Declared<H, Name>

/** Any text, beside which the known names stay apart. */
type AnyName = string & {}

type KnownTask = {
  [Name in keyof Registered & string]: TaskFor<Registered, Name>
}[keyof Registered & string]

type ChildTasks = ReadonlyArray<KnownTask | TaskOptions<AnyName>>

/** Child tasks, each as its handler takes it. */
export type Checked<List extends ChildTasks> = {
  readonly [I in keyof List]: TaskFor<Registered, List[I]['name']>
}

/** Tasks whose results are named by hand. Without that this is the last thing that TypeScript tries, and its text the error. */
type TasksGiving<Result> = [Result] extends [never]
  ? 'a task has an option that does not exist, or a payload that its handler does not take'
  : readonly TaskOptions[]

/** The results of child tasks, position by position. */
type ResultsOf<List extends ChildTasks> = {
  -readonly [I in keyof List]: ResultOf<Registered, List[I]['name']>
}

type SettledOf<List extends ChildTasks> = {
  -readonly [I in keyof List]: PromiseSettledResult<ResultOf<Registered, List[I]['name']>>
}
