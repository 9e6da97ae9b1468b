/**
 * The public types of `carillon/testing`. Timestamps are epoch milliseconds of virtual time, durations are milliseconds
 * or strings, and nodes are identified by a zero-based index. Runs are plain values, so they work with any assertion
 * library.
 */

import type { Middleware } from '../src/api/handlers/handler-types.ts'
import type { CheckReport } from '../src/api/steps/replay-check.ts'
import type { Client, DeferredIf, Duration, Handlers, Instant, Node, NoHandlers } from '../src/api/types.ts'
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
   * The number of nodes, from 1 to 20. A single node is standalone, unless `store` is set.
   * @default 1
   */
  readonly nodes?: number | undefined
  /**
   * Set to `'database'` to let the nodes share a simulated database, as with `createNode({ store, listen: 'database' })`.
   * One node is then the scheduler, and the other nodes are standbys. Only one such test mesh can be open at a
   * time in a process.
   * @default Each node has its own simulated disk.
   */
  readonly store?: 'database' | undefined
  /**
   * The random seed. The same test with the same seed produces the same runs in the same order. The environment
   * variable `CARILLON_TEST_SEED` overrides this option, to replay a failure of `chaos()`.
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
  /**
   * The index of the node that ran the handler, starting at 0. Clients have negative indexes: the first client
   * is -1, and the second client is -2.
   */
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
  /** The index of the node or client to match, as in `TestRun.node`. */
  readonly node?: number | undefined
  /** The outcome to match, such as `'failed'`. */
  readonly outcome?: TestRun['outcome'] | undefined
}

/**
 * Identifies a node or a client of a test mesh, by its index or by its object. An object from before a restart
 * still identifies the same node or client.
 */
export type TestProcessId = number | Partial<Pick<Client, 'close' | 'closed'>>

/** Options for {@link TestMesh.add}. */
export interface AddOptions {
  /**
   * The handlers of the new node.
   * @default The handlers of the latest `deploy()`, or else those of `createTestMesh()`.
   */
  readonly handlers?: Handlers | undefined
}

/** Options for {@link TestMesh.deploy}. */
export interface DeployOptions {
  /**
   * How long each node waits for running handlers before aborting them, in milliseconds of virtual time.
   * @default 8000
   */
  readonly graceMs?: number | undefined
  /**
   * The virtual time between one node's readiness and the next node's shutdown. Old and new code run together
   * during this time.
   * @default '1s'
   */
  readonly pause?: Duration | undefined
}

/** Options for {@link TestMesh.client}. */
export interface TestClientOptions<H = NoHandlers> extends Pick<TestMeshOptions, 'middleware' | 'meta'> {
  /** The handlers that the client runs, also after a restart. Without handlers, the client only makes calls. */
  readonly handlers?: (H & Handlers) | undefined
  /**
   * The maximum number of concurrent runs per handler on the client.
   * @default The `concurrency` of the test mesh.
   */
  readonly concurrency?: number | undefined
  /**
   * Stores `schedule()` and `cancel()` calls in the database if no scheduler answers, as in `createClient()`.
   * Requires `store: 'database'`.
   * @default false
   */
  readonly defer?: boolean | undefined
}

/** Options for {@link TestMesh.outage}. */
export interface OutageOptions {
  /**
   * The nodes and clients that cannot reach the database.
   * @default The database itself is down.
   */
  readonly nodes?: readonly TestProcessId[] | undefined
  /**
   * Drops the packets, so that statements time out. Otherwise, the database refuses connections.
   * @default false
   */
  readonly silent?: boolean | undefined
}

/** Options for {@link TestMesh.link}. */
export interface LinkOptions {
  /**
   * The delay that is added to each packet.
   * @default 0
   */
  readonly latency?: Duration | undefined
  /**
   * The probability that a packet is lost, from 0 to 1. As with TCP, a lost packet is sent again after 200 ms or
   * more.
   * @default 0
   */
  readonly loss?: number | undefined
  /**
   * Drops all packets.
   * @default false
   */
  readonly cut?: boolean | undefined
}

/**
 * A kind of fault that `chaos()` injects. A standalone node has only the first three kinds. A shared database has
 * `'outage'` instead of `'partition'` and `'link'`.
 * - `'crash'`: a node or a client with handlers is killed or loses power, and restarts later.
 * - `'deploy'`: all nodes restart one at a time, with the same handlers.
 * - `'skew'`: a clock is wrong by up to 10 seconds.
 * - `'partition'`: a node or a client with handlers is isolated.
 * - `'link'`: packets in one direction are delayed, partly lost or all dropped.
 * - `'outage'`: the database is down, or one node or client with handlers cannot reach it.
 * - `'scale'`: a new node joins, and drains later.
 */
export type ChaosFault = 'crash' | 'deploy' | 'skew' | 'partition' | 'link' | 'outage' | 'scale'

/** Options for {@link TestMesh.chaos}. */
export interface ChaosOptions {
  /**
   * How long to inject faults, in virtual time. One more minute then passes without faults, so that interrupted
   * runs can finish.
   * @default '5m'
   */
  readonly for?: Duration | undefined
  /**
   * The kinds of faults to inject.
   * @default All kinds that the test mesh can have.
   */
  readonly faults?: readonly ChaosFault[] | undefined
  /**
   * Your assertions, which run after the mesh has recovered. If the function throws or rejects, `chaos()` rejects
   * with the error's message, the seed and the faults. The function may call the nodes and advance the clock.
   */
  readonly check?: (() => unknown) | undefined
}

/** The result of {@link TestMesh.chaos}. */
export interface ChaosReport {
  /** The seed of the test mesh. */
  readonly seed: string
  /** One line for each start and end of a fault, oldest first. Includes earlier `chaos()` calls on this test mesh. */
  readonly faults: readonly string[]
  /** The replay instruction and the faults, for use as the message of a later assertion. */
  readonly text: string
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
   * Restarts the node with an empty disk. Has no effect on a client or a shared database.
   * @default false
   */
  readonly wipe?: boolean | undefined
  /**
   * Replaces the handlers of this node or client, also for later restarts.
   * @default The previous handlers.
   */
  readonly handlers?: Handlers | undefined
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
   * All nodes of the test mesh by index, including stopped and drained nodes. `restart()`, `deploy()` and
   * `chaos()` replace a node's object, and the old object rejects further calls.
   */
  readonly nodes: ReadonlyArray<Node<H>>
  /** All clients of the test mesh, oldest first. A restart replaces a client's object. */
  readonly clients: ReadonlyArray<Client<H>>
  /**
   * The index of the running node that holds the shared database's lease. `undefined` if there is no such node,
   * or no shared database.
   */
  readonly scheduler: number | undefined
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
   * Starts a new node with the next index, and returns the node when it is ready.
   * @throws `CONFLICT` if the test mesh is a standalone node.
   * @throws `STUCK` if the node is not ready after 10 virtual minutes.
   * @example
   * ```ts
   * const node = await mesh.add()
   * ```
   */
  add(options?: AddOptions): Promise<Node<H>>
  /**
   * Removes a node permanently with `node.drain()`, and waits until the node has closed. The other nodes keep
   * their indexes.
   * @throws `CONFLICT` if the node is down, or if no other node is live.
   * @throws `STUCK` if the node has not closed after 10 virtual minutes.
   * @example
   * ```ts
   * await mesh.drain(2)
   * ```
   */
  drain(node: TestProcessId): Promise<void>
  /**
   * Simulates a rolling deploy. Each running node closes gracefully, restarts and becomes ready before the next
   * node closes. A node that is down gets the new handlers when it restarts. Clients keep running.
   * @param handlers - Replaces all handlers of the nodes. If omitted, each node keeps its handlers, middleware and
   * listeners.
   * @throws `STUCK` if a node is not ready after 10 virtual minutes.
   * @example
   * ```ts
   * await mesh.deploy({ order: newOrderHandler })
   * ```
   */
  deploy(handlers?: Handlers, options?: DeployOptions): Promise<void>
  /**
   * Connects a client, like `createClient()`. The client runs in its own simulated process.
   * @throws `CONFLICT` if the test mesh is a standalone node.
   * @throws `NOT_CONNECTED` if no node responds.
   * @example
   * ```ts
   * const client = await mesh.client()
   * await client.schedule({ name: 'report' })
   * ```
   */
  client<const C extends Handlers = NoHandlers, Defer extends boolean | undefined = undefined>(
    options?: TestClientOptions<C> & { readonly defer?: Defer },
  ): Promise<Client<H & C, DeferredIf<Defer>>>

  /**
   * Injects a series of random faults that depends only on the seed, and then runs your `check`. A fault usually
   * hits a process that has just started a handler or a step. Every fault has ended when the call resolves.
   *
   * Any error gets the seed and the list of faults. Set `CARILLON_TEST_SEED` to that seed to replay the failure.
   * @example
   * ```ts
   * await mesh.chaos({ for: '10m', check: () => assert.equal(charges.length, 100) })
   * ```
   */
  chaos(options?: ChaosOptions): Promise<ChaosReport>

  /**
   * Creates a network partition between groups of nodes and clients. The unlisted ones form one more group.
   * A node or client that is added later can reach all groups.
   * Several partitions can be active together.
   * @returns A function that ends this partition.
   * @throws `INVALID` if an index is unknown or appears twice.
   * @throws `CONFLICT` on a shared database.
   * @example
   * ```ts
   * const reconnect = mesh.partition([0], [1, 2])
   * await mesh.advance('1m')
   * reconnect()
   * ```
   */
  partition(...groups: ReadonlyArray<readonly TestProcessId[]>): () => void
  /**
   * Degrades the network in one direction, from each node or client in `from` to each one in `to`. The effects
   * of several calls add up.
   * @returns A function that ends this fault.
   * @throws `CONFLICT` on a standalone node or a shared database.
   * @example
   * ```ts
   * const repair = mesh.link([0], [1, 2], { latency: '40ms', loss: 0.02 })
   * ```
   */
  link(from: readonly TestProcessId[], to: readonly TestProcessId[], options: LinkOptions): () => void
  /**
   * Makes the shared database unreachable. The database keeps all committed data.
   * @returns A function that ends this outage.
   * @throws `CONFLICT` if the test mesh has no shared database.
   * @example
   * ```ts
   * const restore = mesh.outage()
   * await mesh.advance('30s')
   * restore()
   * ```
   */
  outage(options?: OutageOptions): () => void
  /**
   * Ends all network partitions, link faults and outages.
   * @example
   * ```ts
   * mesh.heal()
   * ```
   */
  heal(): void
  /**
   * Kills a node or a client. Calls to it reject with `ENGINE_STOPPED`, and its running attempts
   * end as `'lost'`. The node's disk is preserved.
   * @throws `CONFLICT` if the node is already down.
   * @example
   * ```ts
   * mesh.crash(0, { powerCut: true })
   * ```
   */
  crash(node: TestProcessId, options?: CrashOptions): void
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
  /** Restarts the crashed or closed node or client with this object. `nodes` or `clients` then has the new object. */
  restart(process: TestProcessId, options?: RestartOptions): Promise<unknown>
  /**
   * Offsets the clock of a node or a client from the virtual time. A negative duration puts the clock behind, and 0 removes
   * the offset.
   * @example
   * ```ts
   * mesh.skew(1, '-90s')
   * ```
   */
  skew(node: TestProcessId, by: Duration): void

  /**
   * Closes all nodes and clients without waiting for handlers, and restores the real `Date`. Calling `close()` twice is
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
