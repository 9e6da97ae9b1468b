/**
 * The public types of `carillon/testing`. Timestamps are epoch milliseconds of virtual time, durations are milliseconds
 * or strings, and nodes are identified by a zero-based index. Runs are plain values, so they work with any assertion
 * library.
 */

import type { Middleware } from '../src/api/handlers/handler-types.ts'
import type { CheckReport } from '../src/api/steps/replay-check.ts'
import type { Duration, Handlers, Instant, Node, NoHandlers } from '../src/api/types.ts'
import type { Meta, MetaOptions } from '../src/model/task/policy/meta.ts'
import type { Profile } from '../src/model/task/policy/policy.ts'

/** Options for `createTestMesh()`. */
export interface TestMeshOptions<H = NoHandlers> {
  /** The handlers to register on every node, including restarted nodes. */
  readonly handlers?: (H & Handlers) | undefined
  /** The middleware of every node, including restarted nodes, as in `createNode()`. */
  readonly middleware?: readonly Middleware[] | undefined
  /** Returns the default `meta` for tasks, as in `createNode()`. */
  readonly meta?: (() => MetaOptions | undefined) | undefined
  /**
   * The number of nodes, from 1 to 20. A single node is standalone.
   * @default 1
   */
  readonly nodes?: number | undefined
  /**
   * The random seed. The same test with the same seed produces the same runs in the same order.
   * @default 1
   */
  readonly seed?: number | string | undefined
  /**
   * The initial time of the virtual clock.
   * @default '2026-01-01T00:00:00Z'
   */
  readonly startAt?: Instant | undefined
  /**
   * The maximum number of concurrent runs per handler on each node.
   * @default 100
   */
  readonly concurrency?: number | undefined
  /**
   * A preset for the default delivery guarantee of tasks and for how punctually their runs start. Takes the
   * same values as the `profile` option of `createNode()`.
   * @default 'balanced'
   */
  readonly profile?: Profile | undefined
  /**
   * The number of nodes that store each task.
   * @default 3
   */
  readonly replicas?: number | undefined
  /**
   * Which sides of a partition accept changes, like the node option `mesh.partitions`.
   * @default 'majority'
   */
  readonly partitions?: 'majority' | 'available' | undefined
  /**
   * How long a handler may take in real time, in milliseconds. If a handler takes longer, calls such as
   * `advance()` reject with `STUCK`.
   * @default 2000
   */
  readonly handlerMs?: number | undefined
  /**
   * Makes `Date.now()` and `new Date()` return the virtual time in the whole process, until the test mesh
   * closes.
   * @default false
   */
  readonly fakeDate?: boolean | undefined
}

/** An immutable record of one handler invocation in a test mesh. */
export interface TestRun {
  /** The task's id. */
  readonly task: string
  /** The handler's name. */
  readonly handler: string
  /** The index of the node that ran the handler, starting at 0. */
  readonly node: number
  /** The run's id and idempotency key, which is the same for every attempt. */
  readonly id: string
  /** The attempt number, starting at 1. */
  readonly attempt: number
  /** The task's payload. */
  readonly payload: unknown
  /** The context that was stored with the task, if any. */
  readonly meta?: Meta
  /** The virtual time at which the run was due, in epoch milliseconds. */
  readonly scheduledAt: number
  /** Set if `node.backfill()` created the run. */
  readonly backfilled?: true
  /**
   * The virtual time at which the handler was called, in epoch milliseconds. Ignores any clock offset that
   * you gave the node with `skew()`.
   */
  readonly at: number
  /**
   * The delay from when the run was due until the handler was called, in milliseconds. For a retry, the delay
   * includes the earlier attempts and their backoff.
   */
  readonly lateMs: number
  /**
   * How the invocation ended.
   * - `'running'`: the handler has not finished yet.
   * - `'completed'`: the handler returned.
   * - `'failed'`: the handler threw.
   * - `'waiting'`: the workflow is waiting for a sleep, a message or child tasks. Resuming adds a new record.
   * - `'aborted'`: the run timed out or was cancelled, or its node closed.
   * - `'lost'`: the node crashed.
   */
  readonly outcome: 'running' | 'completed' | 'failed' | 'waiting' | 'aborted' | 'lost'
  /**
   * The virtual time at which the invocation ended, in epoch milliseconds, or `null` while the handler is
   * running.
   */
  readonly endedAt: number | null
  /** The handler's return value, if the outcome is `'completed'`. */
  readonly result?: unknown
  /** The error that the handler threw, or the reason why the run was aborted. */
  readonly error?: unknown
}

/** A filter for {@link TestMesh.ran}. An invocation must match every field that is set. */
export interface RunFilter {
  /** The handler name to match. */
  readonly handler?: string | undefined
  /** The task id to match. */
  readonly task?: string | undefined
  /** The node index to match, starting at 0. */
  readonly node?: number | undefined
  /** The outcome to match, such as `'failed'`. */
  readonly outcome?: TestRun['outcome'] | undefined
}

/** Options for {@link TestMesh.crash}. */
export interface CrashOptions {
  /**
   * Simulates a power failure instead of `kill -9`. Unflushed writes may be lost, and the other nodes do not
   * see their connections close.
   * @default false
   */
  readonly powerCut?: boolean | undefined
}

/** Options for {@link TestMesh.restart}. */
export interface RestartOptions {
  /**
   * Restarts the node with an empty disk.
   * @default false
   */
  readonly wipe?: boolean | undefined
}

/** Options for {@link TestMesh.sleep}. */
export interface SleepOptions {
  /** Aborts the sleep, which then rejects with the signal's reason. Usually `run.signal`. */
  readonly signal?: AbortSignal | undefined
}

/** Options for {@link TestMesh.until}. */
export interface UntilOptions {
  /**
   * The maximum amount of virtual time to wait.
   * @default '1d'
   */
  readonly within?: Duration | undefined
}

/**
 * One or more nodes with a virtual clock, a simulated network and simulated disks, returned by
 * `createTestMesh()`.
 *
 * Move the clock with `advance()`, `advanceTo()` or `until()`. Calls to a node take no virtual time, unless
 * some nodes are down or partitioned. Tasks that are already due run as soon as the test awaits a call.
 */
export interface TestMesh<H = NoHandlers> {
  /** The first node, equal to `nodes[0]`. Pass it to the code under test. */
  readonly node: Node<H>
  /**
   * All nodes of the test mesh. `restart()` replaces a node's object, and the old object rejects further
   * calls.
   */
  readonly nodes: ReadonlyArray<Node<H>>
  /** The current virtual time, in epoch milliseconds. */
  readonly now: number

  /**
   * Moves the virtual clock forward and runs every task that becomes due, including tasks due at the final
   * millisecond.
   *
   * The clock pauses while a handler does real work. The clock continues when the handler finishes, or awaits
   * a node call, `mesh.sleep()` or `mesh.meanwhile()`. If a node stops unexpectedly, the call rejects with
   * that node's error.
   * @throws `STUCK` if a handler takes longer than `handlerMs` in real time.
   * @throws `CONFLICT` if another call is already moving the clock.
   * @example
   * ```ts
   * await mesh.advance('3 weeks')
   * ```
   */
  advance(duration: Duration): Promise<void>
  /**
   * Moves the virtual clock to a given time and runs every task that becomes due.
   * @throws `INVALID` if the time is before `mesh.now`.
   * @example
   * ```ts
   * await mesh.advanceTo('2026-03-29T03:00:00Z')
   * ```
   */
  advanceTo(instant: Instant): Promise<void>
  /**
   * Moves the virtual clock until a promise settles or a function returns a truthy value, and returns that
   * value. The function is called after each simulated event.
   * @throws `STUCK` if the condition is not met in the time allowed by `within`.
   * @example
   * ```ts
   * const task = await mesh.node.schedule({ name: 'report', after: '2h' })
   * const result = await mesh.until(task.result())
   * ```
   */
  until<T>(what: PromiseLike<T> | (() => T), options?: UntilOptions): Promise<T>

  /**
   * Checks whether new handler code is compatible with the unfinished workflow runs, like `carillon check`.
   * Each run is replayed up to its first step without a stored result. No step executes and no task changes,
   * but handler code outside steps does execute.
   * @example
   * ```ts
   * const report = await mesh.check({ order: newOrderHandler })
   * assert.ok(report.ok, report.text)
   * ```
   */
  check(handlers: Handlers): Promise<CheckReport>

  /** Every handler invocation so far, oldest first. */
  readonly runs: readonly TestRun[]
  /**
   * Returns the handler invocations that match a handler name or a filter, oldest first.
   * @example
   * ```ts
   * assert.equal(mesh.ran({ handler: 'email', outcome: 'failed' }).length, 0)
   * ```
   */
  ran(filter?: string | RunFilter): readonly TestRun[]

  /**
   * Waits in virtual time. Call this method inside a handler to simulate slow work. If the handler's node
   * crashes, the promise never settles.
   * @example
   * ```ts
   * mesh.node.handle('upload', run => mesh.sleep('5m', { signal: run.signal }))
   * ```
   */
  sleep(duration: Duration, options?: SleepOptions): Promise<void>
  /**
   * Lets the virtual clock advance while a handler awaits a promise that your test resolves later. In the
   * handler, await `mesh.meanwhile(promise)`. Without this wrapper, the clock stops until the handler
   * finishes.
   * @example
   * ```ts
   * const upload = Promise.withResolvers<string>()
   * mesh.node.handle('upload', () => mesh.meanwhile(upload.promise))
   * ```
   */
  meanwhile<T>(promise: PromiseLike<T>): Promise<T>

  /**
   * Creates a network partition between groups of node indexes. Any unlisted nodes form one more group.
   * Several partitions can be active together.
   * @returns A function that ends this partition.
   * @throws `INVALID` if an index is unknown or appears twice.
   * @example
   * ```ts
   * const reconnect = mesh.partition([0], [1, 2])
   * await mesh.advance('1m')
   * reconnect()
   * ```
   */
  partition(...groups: ReadonlyArray<readonly number[]>): () => void
  /**
   * Ends all network partitions.
   * @example
   * ```ts
   * mesh.heal()
   * ```
   */
  heal(): void
  /**
   * Kills the node with this index. Calls to the node reject with `ENGINE_STOPPED`, and its running attempts
   * end as `'lost'`. The node's disk is preserved.
   * @throws `CONFLICT` if the node is already down.
   * @example
   * ```ts
   * mesh.crash(0, { powerCut: true })
   * ```
   */
  crash(node: number, options?: CrashOptions): void
  /**
   * Restarts a crashed or closed node and returns the new node object.
   * @throws `CONFLICT` if the node is still running.
   * @example
   * ```ts
   * mesh.crash(0)
   * const node = await mesh.restart(0)
   * ```
   */
  restart(node: number, options?: RestartOptions): Promise<Node<H>>
  /**
   * Offsets one node's clock from the virtual time. A negative duration puts the clock behind, and 0 removes
   * the offset.
   * @example
   * ```ts
   * mesh.skew(1, '-90s')
   * ```
   */
  skew(node: number, by: Duration): void

  /**
   * Closes all nodes without waiting for handlers, and restores the real `Date`. Calling `close()` twice is
   * safe.
   * @example
   * ```ts
   * afterEach(() => mesh.close())
   * ```
   */
  close(): Promise<void>
  /** Calls `close()` at the end of an `await using` block. */
  [Symbol.asyncDispose](): Promise<void>
}
