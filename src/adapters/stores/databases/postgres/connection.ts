/**
 * A lazy PostgreSQL connection that runs operations one at a time, in FIFO order unless one is urgent. It reconnects only after the previous
 * session has closed, so a process has a fixed maximum number of connections.
 */

/** Timeout for a graceful disconnect. */
const DISCONNECT_TIMEOUT_MS = 1000
/** The SQLSTATE of a lock timeout. It leaves the session usable, and shows that the server is alive. */
const LOCK_NOT_AVAILABLE = '55P03'

/** The lifecycle methods of a `pg` client. */
interface DriverClient {
  readonly connection: { readonly stream: { destroy(): unknown } }
  connect(): Promise<unknown>
  end(): Promise<void>
  on(event: 'error' | 'end', listener: () => void): unknown
}

interface ConnectionParts<Client> {
  readonly newClient: () => Client
  /** Prepares a new session, before any work. */
  readonly prepare?: (client: Client) => Promise<void>
  /** Called when a session ends and its state is lost. */
  readonly ended?: () => void
}

export class Connection<Client extends DriverClient> {
  readonly #parts: ConnectionParts<Client>
  #client: Client | undefined
  /** The operations that have not started, next first. */
  readonly #queue: Array<() => Promise<unknown>> = []
  /** Resolves when all queued operations have ended. */
  #queueTail: Promise<unknown> = Promise.resolve()
  /** The operation in progress. */
  #currentOperation: Operation | undefined
  #isAbandoned = false
  /** When the last response arrived, in monotonic milliseconds. */
  lastResponseAt = Number.NEGATIVE_INFINITY

  constructor(parts: ConnectionParts<Client>) {
    this.#parts = parts
  }

  get isBusy(): boolean {
    return this.#currentOperation !== undefined
  }

  /**
   * Queues an operation. Most errors discard the session, because a response may still be in flight. An operation that is
   * abandoned while queued never starts. An urgent operation goes to the front of the queue.
   */
  use<T>(
    work: (client: Client) => Promise<T>,
    isUrgent = false,
  ): {
    readonly answer: Promise<T>
    readonly giveUp: () => void
  } {
    const operation: Operation = { isGivenUp: false, fail: () => undefined }
    const { promise: answer, resolve, reject } = Promise.withResolvers<T>()
    this.#queue[isUrgent ? 'unshift' : 'push'](() => this.#execute(operation, work).then(resolve, reject))
    this.#queueTail = this.#queueTail.then(() => this.#queue.shift()?.())
    // A caller that gives up may never read the answer.
    answer.catch(() => undefined)
    const giveUp = (): void => {
      operation.isGivenUp = true
      if (this.#currentOperation === operation) this.drop()
    }
    return { answer, giveUp }
  }

  /** Destroys the session, even while it is connecting. The current operation fails, and the next one reconnects. */
  drop(): void {
    const client = this.#client
    if (client === undefined) return
    this.#currentOperation?.fail(new Error('a connection was dropped silently'))
    this.#forget(client)
    // An idle client sends its Terminate message first, which keeps the server from logging a lost connection.
    client.end().catch(() => undefined)
    client.connection.stream.destroy()
  }

  /** Fails the current operation and all later operations. */
  abandon(): void {
    this.#isAbandoned = true
    if (this.isBusy) this.drop()
  }

  /** Waits for queued operations and then disconnects. */
  async close(): Promise<void> {
    await this.#queueTail
    const timer = setTimeout(() => this.drop(), DISCONNECT_TIMEOUT_MS)
    await this.#client?.end().catch(() => undefined)
    clearTimeout(timer)
  }

  async #execute<T>(operation: Operation, work: (client: Client) => Promise<T>): Promise<T> {
    if (operation.isGivenUp || this.#isAbandoned)
      throw new Error('the query was abandoned while waiting for a connection')
    this.#currentOperation = operation
    try {
      const answer = await new Promise<T>((resolve, reject) => {
        operation.fail = reject
        const client = this.#client
        void (client === undefined ? this.#connect().then(work) : work(client)).then(resolve, reject)
      })
      this.lastResponseAt = performance.now()
      return answer
    } catch (error) {
      if ((error as { code?: unknown }).code === LOCK_NOT_AVAILABLE) this.lastResponseAt = performance.now()
      else this.drop()
      throw error
    } finally {
      this.#currentOperation = undefined
    }
  }

  async #connect(): Promise<Client> {
    const client = this.#parts.newClient()
    this.#client = client
    // An in-flight statement reports the error itself. The next statement reconnects.
    client.on('error', () => this.#forget(client))
    client.on('end', () => this.#forget(client))
    await client.connect()
    this.lastResponseAt = performance.now()
    await this.#parts.prepare?.(client)
    return client
  }

  #forget(client: Client): void {
    if (this.#client !== client) return
    this.#client = undefined
    this.#parts.ended?.()
  }
}

interface Operation {
  isGivenUp: boolean
  fail: (error: Error) => void
}
