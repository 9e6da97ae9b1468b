/**
 * One connection to PostgreSQL, for one piece of work at a time, in the order of the calls. It is made when it is needed, and made again after it was
 * lost: never while the one before is open, so that a process can say how many it has.
 */

/** A server that does not answer a goodbye is not waited for any longer. */
const END_MS = 1000

/** A client of the driver, as far as its life goes. */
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
  /** The session has ended, with whatever was prepared in it. */
  readonly ended?: () => void
}

export class Connection<Client extends DriverClient> {
  readonly #parts: ConnectionParts<Client>
  #client: Client | undefined
  /** The last work that was called. */
  #last: Promise<unknown> = Promise.resolve()
  /** Of the work under way. */
  #turn: Turn | undefined
  /** When the server last answered here, monotonic ms. */
  heardAt = Number.NEGATIVE_INFINITY

  constructor(parts: ConnectionParts<Client>) {
    this.#parts = parts
  }

  get isBusy(): boolean {
    return this.#turn !== undefined
  }

  /** After an error the session is not used again, as an answer may be under way. Work that is given up before its turn does not begin. */
  use<T>(work: (client: Client) => Promise<T>): {
    readonly answer: Promise<T>
    readonly giveUp: () => void
  } {
    const turn: Turn = { isGivenUp: false, fail: () => undefined }
    const answer = this.#last.then(() => this.#carryOut(turn, work))
    this.#last = answer.catch(() => undefined)
    const giveUp = (): void => {
      turn.isGivenUp = true
      if (this.#turn === turn) this.drop()
    }
    return { answer, giveUp }
  }

  /** Ends the session at once, also one that is being made: the work under way fails, and the next makes a new one. */
  drop(): void {
    const client = this.#client
    if (client === undefined) return
    this.#turn?.fail(new Error('a connection was dropped silently'))
    this.#forget(client)
    // Its goodbye is written first, if it has nothing under way: else the server logs a lost connection.
    client.end().catch(() => undefined)
    client.connection.stream.destroy()
  }

  /** Waits for the work that was called. */
  async close(): Promise<void> {
    await this.#last
    const timer = setTimeout(() => this.drop(), END_MS)
    await this.#client?.end().catch(() => undefined)
    clearTimeout(timer)
  }

  async #carryOut<T>(turn: Turn, work: (client: Client) => Promise<T>): Promise<T> {
    if (turn.isGivenUp) throw new Error('the query was abandoned while waiting for a connection')
    this.#turn = turn
    try {
      const answer = await new Promise<T>((resolve, reject) => {
        turn.fail = reject
        const client = this.#client
        void (client === undefined ? this.#connect().then(work) : work(client)).then(resolve, reject)
      })
      this.heardAt = performance.now()
      return answer
    } catch (error) {
      this.drop()
      throw error
    } finally {
      this.#turn = undefined
    }
  }

  async #connect(): Promise<Client> {
    const client = this.#parts.newClient()
    this.#client = client
    // The statement under way tells why; without one the next makes a new session.
    client.on('error', () => this.#forget(client))
    client.on('end', () => this.#forget(client))
    await client.connect()
    this.heardAt = performance.now()
    await this.#parts.prepare?.(client)
    return client
  }

  #forget(client: Client): void {
    if (this.#client !== client) return
    this.#client = undefined
    this.#parts.ended?.()
  }
}

interface Turn {
  isGivenUp: boolean
  fail: (error: Error) => void
}
