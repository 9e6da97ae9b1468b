/**
 * Implements the Network port through a shared database, for nodes that cannot dial each other. Database access implies
 * membership, so there is no admission handshake.
 *
 * A connection starts with a hello and a welcome. If two hellos cross, the one from the lower mailbox name wins. Frames
 * from one turn, and frames queued while a statement is in flight, are batched into the next statement. A connection
 * ends on a close message, on a lost message, or when the peer exits or stops renewing its lease.
 */

import { CarillonError, InvariantError } from '../../../errors.ts'
import { backoffMs, sleep, tryAgain } from '../../../lib/time/try-again.ts'
import type {
  DialFailure,
  DisconnectReason,
  Network,
  NetworkChannel,
  NetworkEvents,
} from '../../../ports/network.ts'
import type { Random } from '../../../ports/random.ts'
import type { SharedDatabase } from '../../stores/databases/shared-database.ts'
import { REAL_TIME } from '../../system/real-time.ts'
import { SystemRandom } from '../../system/system-random.ts'
import { DATABASE, OTHERS_IN_DATABASE } from '../addresses.ts'
import { type Credentials, nodeIdOf } from '../credentials.ts'
import type { OpenedNetwork } from '../open-network.ts'
import { FRAME_BYTES_MAX } from '../options.ts'
import { DatabaseConnection } from './connection.ts'
import {
  CHANNELS,
  type Channel,
  type DatabaseMessage,
  decodeMessage,
  encodeMessage,
  type MailboxInfo,
  type Message,
  type MessageTable,
  type OutgoingMessage,
} from './messages.ts'
import { DatabaseTopics } from './topics.ts'

interface DatabaseNetworkOptions {
  /** The id of this node. */
  readonly self: string
  readonly address: string
  /** If true, peers need not be listed in the database. The network's user must then disconnect dead peers. */
  readonly acceptsUnlisted?: boolean
  readonly frameBytesMax?: Readonly<Record<NetworkChannel, number>> | undefined
}

interface DialState {
  /** True until the first dial of this address has succeeded or been rejected. */
  isSought: boolean
  /** Monotonic time of the next dial. Undefined if the peer's mailbox exists, in which case every poll may dial it. */
  nextAt: number | undefined
  failures: number
}

interface RepeatedFailure {
  readonly error: Error
  /** The first and the latest failure, in monotonic ms. */
  readonly since: number
  readonly at: number
}

interface PendingHello {
  readonly connection: number
  /** The dialled address. */
  readonly address: string
  readonly until: number
}

/** Minimum interval between mailbox listings that dials trigger. */
const POLL_INTERVAL_MS_MIN = 20
const BACKOFF_MS = 250
const BACKOFF_MS_MAX = 5000
/** How long to wait for the response to a hello. */
const HELLO_TIMEOUT_MS = 5000
/** A reconnection must not take the 5 seconds for which an engine waits for an instance's attempts. */
const HELLO_RESEND_MS = 1000
/** Retry delay after a transient database error. */
const RETRY_MS = 200
/** Calls to other nodes wait through a shorter database outage. */
const OUTAGE_AFTER_MS = 4000
/** A read counts as working if it has not failed again for this long. */
const READ_RECOVERED_MS = 2 * RETRY_MS
/** How long `stop` waits for the final messages to be sent. */
const STOP_TIMEOUT_MS = 1000

export class DatabaseNetwork implements Network {
  readonly self: string
  readonly frameBytesMax: Readonly<Record<NetworkChannel, number>>
  readonly topics: DatabaseTopics
  readonly #table: MessageTable
  readonly #random: Random
  readonly #address: string
  readonly #acceptsUnlisted: boolean
  #events: NetworkEvents | undefined
  readonly #dials = new Map<string, DialState>()
  /** Unanswered hellos, by mailbox name. */
  readonly #pendingHellos = new Map<string, PendingHello>()
  /** Open connections, indexed by mailbox name and by node ID. */
  readonly #connectionsByMailbox = new Map<string, DatabaseConnection>()
  readonly #connectionsByNodeId = new Map<string, DatabaseConnection>()
  #mailboxes: ReadonlyMap<string, MailboxInfo> = new Map()
  #polledAt = Number.NEGATIVE_INFINITY
  #timer: NodeJS.Timeout | undefined
  #isPolling = false
  #unwatch: (() => void) | undefined
  #outgoingMessages: OutgoingMessage[] = []
  #isFlushDue = false
  #sendInFlight: Promise<void> | undefined
  #sendFailure: RepeatedFailure | undefined
  #receiveFailure: RepeatedFailure | undefined
  #receiveLoop: Promise<void> | undefined
  #stopped: Promise<void> | undefined

  constructor(
    { table, random }: { readonly table: MessageTable; readonly random: Random },
    { self, address, acceptsUnlisted = false, frameBytesMax = FRAME_BYTES_MAX }: DatabaseNetworkOptions,
  ) {
    this.#table = table
    this.#random = random
    this.self = self
    this.#address = address
    this.#acceptsUnlisted = acceptsUnlisted
    this.frameBytesMax = frameBytesMax
    this.topics = new DatabaseTopics({
      peers: () => this.#connectionsByNodeId.keys(),
      send: (peer, frame, ignoreCredit) => {
        if (this.#connectionsByNodeId.get(peer)?.send('topics', frame, ignoreCredit) === true)
          this.#flushSoon()
      },
    })
  }

  get addresses(): readonly string[] {
    return this.#events === undefined ? [] : [this.#address]
  }

  async start(events: NetworkEvents): Promise<void> {
    await this.#table.open(this.#address)
    this.#events = events
    this.#receiveLoop = this.#receive()
    this.#unwatch = this.#table.watch((boxes, queriedAt) => this.#onMailboxes(boxes, queriedAt))
    this.#schedulePoll()
  }

  connect(address: string): void {
    if (this.#dials.has(address)) return
    this.#dials.set(address, { isSought: true, nextAt: 0, failures: 0 })
    this.#schedulePoll()
  }

  forget(address: string): void {
    this.#dials.delete(address)
  }

  isFirstContactPending(address: string): boolean {
    return this.#dials.get(address)?.isSought === true
  }

  disconnect(peer: string): void {
    const connection = this.#connectionsByNodeId.get(peer)
    if (connection !== undefined) this.#closeConnection(connection, 'closed', true)
  }

  send(peer: string, channel: NetworkChannel, frame: Uint8Array): boolean {
    if (frame.length <= 0 || frame.length > this.frameBytesMax[channel])
      throw new InvariantError(
        `a frame on the ${channel} channel has ${frame.length} bytes (expected 1 to ${this.frameBytesMax[channel]})`,
      )
    const connection = this.#connectionsByNodeId.get(peer)
    if (connection?.send(channel, frame) !== true) return false
    this.#flushSoon()
    return true
  }

  databaseOutage(): Error | undefined {
    const now = performance.now()
    // A read that works again returns only with the next message.
    const received =
      now - (this.#receiveFailure?.at ?? 0) < READ_RECOVERED_MS ? this.#receiveFailure : undefined
    return [this.#sendFailure, received].find(
      each => each !== undefined && now - each.since >= OUTAGE_AFTER_MS,
    )?.error
  }

  stop(): Promise<void> {
    this.#stopped ??= this.#stop()
    return this.#stopped
  }

  async #stop(): Promise<void> {
    this.#events = undefined
    clearTimeout(this.#timer)
    this.#unwatch?.()
    // Final frames, such as the shutdown notice, may still be queued behind a message in flight.
    this.#collectFrames()
    for (const { box, number } of this.#connectionsByMailbox.values())
      this.#enqueue(box, { kind: 'close', connection: number })
    this.#connectionsByMailbox.clear()
    this.#connectionsByNodeId.clear()
    const until = performance.now() + STOP_TIMEOUT_MS
    for (this.#flush(); this.#sendInFlight !== undefined && performance.now() < until; )
      await Promise.race([this.#sendInFlight, sleep(REAL_TIME, STOP_TIMEOUT_MS)])
    await this.#table.close()
    await this.#receiveLoop
  }

  // Dialling

  #schedulePoll(notBeforeMs = 0): void {
    if (this.#events === undefined || this.#isPolling) return
    clearTimeout(this.#timer)
    let next = Number.POSITIVE_INFINITY
    for (const { nextAt = next } of this.#dials.values()) next = Math.min(next, nextAt)
    if (next === Number.POSITIVE_INFINITY) return
    const ms = Math.max(next, this.#polledAt + POLL_INTERVAL_MS_MIN) - performance.now()
    this.#timer = setTimeout(() => void this.#pollMailboxes(), Math.max(notBeforeMs, ms))
  }

  async #pollMailboxes(): Promise<void> {
    this.#isPolling = true
    const queriedAt = performance.now()
    const boxes = await this.#table.boxes().catch(() => undefined)
    this.#isPolling = false
    // Keep the previous listing while the database is unreachable.
    if (boxes === undefined) this.#schedulePoll(RETRY_MS)
    else this.#onMailboxes(boxes, queriedAt)
  }

  #onMailboxes(boxes: ReadonlyMap<string, MailboxInfo>, queriedAt: number): void {
    if (this.#events !== undefined && queriedAt >= this.#polledAt) {
      this.#mailboxes = boxes
      this.#polledAt = queriedAt
      this.#dialAll()
    }
    this.#schedulePoll()
  }

  #dialAll(): void {
    const byName = new Map([...this.#mailboxes.values()].map(box => [box.name, box]))
    let areGone = false
    for (const connection of [...this.#connectionsByMailbox.values()]) {
      // The listing may predate a connection that opened during the query.
      if (this.#acceptsUnlisted || connection.since >= this.#polledAt) continue
      const box = byName.get(connection.box)
      areGone ||= box === undefined
      if (box === undefined) this.#closeConnection(connection, 'reset')
      else if (box.isSilent) this.#closeConnection(connection, 'timeout')
    }
    if (areGone) this.#table.clear().catch(() => undefined)
    const now = performance.now()
    for (const [box, { address, until }] of this.#pendingHellos) {
      if (byName.has(box) && now < until) continue
      this.#pendingHellos.delete(box)
      this.#onDialFailed(address, byName.has(box) ? 'timeout' : 'refused')
    }
    for (const [address, dial] of this.#dials) if (now >= (dial.nextAt ?? now)) this.#dial(address, dial)
  }

  #dial(address: string, dial: DialState): void {
    if (address === this.#address) return this.#onDialFailed(address, 'rejected')
    const others = [...this.#mailboxes].filter(([at]) => at !== this.#address)
    const found = others.filter(([at]) => at === address || address === OTHERS_IN_DATABASE)
    const boxes = found.filter(([, { isSilent }]) => !isSilent).map(([, { name }]) => name)
    if (boxes.length === 0) return this.#onDialFailed(address, found.length === 0 ? 'refused' : 'unreachable')
    dial.nextAt = undefined
    if (boxes.some(box => this.#connectionsByMailbox.has(box))) this.#onDialSucceeded(dial)
    for (const box of boxes) {
      if (this.#connectionsByMailbox.has(box) || this.#pendingHellos.has(box)) continue
      const connection = Math.floor(this.#random.float() * 2 ** 32)
      this.#pendingHellos.set(box, { connection, address, until: performance.now() + HELLO_TIMEOUT_MS })
      this.#sendHello(box, connection)
    }
  }

  /** Repeats the hello for as long as it is pending, because it or its welcome can be lost. */
  #sendHello(box: string, connection: number): void {
    const hello = this.#pendingHellos.get(box)
    if (this.#events === undefined || hello?.connection !== connection || performance.now() >= hello.until)
      return
    this.#enqueue(box, { kind: 'hello', connection, node: this.self, address: this.#address })
    setTimeout(() => this.#sendHello(box, connection), HELLO_RESEND_MS).unref()
  }

  #onDialFailed(address: string, why: DialFailure): void {
    const dial = this.#dials.get(address)
    if (dial === undefined) return
    if (why !== 'timeout') dial.isSought = false
    const most = backoffMs({ firstMs: BACKOFF_MS, maxMs: BACKOFF_MS_MAX }, dial.failures++)
    dial.nextAt = performance.now() + most * (0.75 + this.#random.float() / 2)
    this.#events?.dialFailed(address, why)
  }

  #onDialSucceeded(dial: DialState): void {
    dial.isSought = false
    dial.failures = 0
  }

  // Connections

  #addConnection(connection: DatabaseConnection, address: string | undefined): void {
    const { box, peer } = connection
    // An existing connection is stale, because the peer has dropped it or restarted.
    for (const old of [this.#connectionsByMailbox.get(box), this.#connectionsByNodeId.get(peer)])
      if (old !== undefined && this.#connectionsByMailbox.get(old.box) === old)
        this.#closeConnection(old, 'reset')
    this.#pendingHellos.delete(box)
    this.#connectionsByMailbox.set(box, connection)
    this.#connectionsByNodeId.set(peer, connection)
    for (const [at, dial] of this.#dials)
      if (at === connection.address || at === OTHERS_IN_DATABASE) this.#onDialSucceeded(dial)
    this.topics.connected(peer)
    this.#events?.connected(peer, address)
  }

  /** Closes a connection. Set `deferEvents` inside a public method, so that its caller is not re-entered. */
  #closeConnection(connection: DatabaseConnection, why: DisconnectReason, deferEvents = false): void {
    const { box, peer, number, address } = connection
    this.#connectionsByMailbox.delete(box)
    this.#connectionsByNodeId.delete(peer)
    this.#enqueue(box, { kind: 'close', connection: number })
    const dial = this.#dials.get(address)
    if (dial !== undefined) dial.nextAt = performance.now() + BACKOFF_MS
    const notify = (): void => {
      this.topics.disconnected(peer)
      this.#events?.disconnected(peer, why)
      this.#schedulePoll()
    }
    if (deferEvents) queueMicrotask(notify)
    else notify()
  }

  async #receive(): Promise<void> {
    while (this.#events !== undefined) {
      try {
        for (const message of await this.#table.receive()) this.#handleOrReset(message)
        this.#receiveFailure = undefined
      } catch (error) {
        const [before, at] = [this.#receiveFailure, performance.now()]
        const since = before !== undefined && at - before.at < READ_RECOVERED_MS ? before.since : at
        this.#receiveFailure = { error: error as Error, since, at }
        await sleep(REAL_TIME, RETRY_MS)
      }
    }
  }

  /** If an event handler throws, the rest of the message is lost. The reset makes that loss visible to both nodes. */
  #handleOrReset(message: Message): void {
    try {
      this.#onMessage(message)
    } catch {
      const connection = this.#connectionsByMailbox.get(message.from)
      if (connection !== undefined) this.#closeConnection(connection, 'reset')
    }
  }

  #onMessage({ from, bytes }: Message): void {
    const message = decodeMessage(bytes)
    if (message === undefined || this.#events === undefined) return
    switch (message.kind) {
      case 'hello':
        return this.#onHello(from, message)
      case 'welcome':
        return this.#onWelcome(from, message)
      case 'data':
        return this.#onData(from, message)
      case 'close': {
        const connection = this.#connectionsByMailbox.get(from)
        if (connection?.number === message.connection) this.#closeConnection(connection, 'closed')
      }
    }
  }

  #onHello(box: string, hello: DatabaseMessage & { readonly kind: 'hello' | 'welcome' }): void {
    const { connection: number, node: peer, address } = hello
    // Both nodes sent a connection request (hello) at the same time. The lower mailbox name wins, and that is ours, so
    // ignore the peer's request and wait for its response.
    if (this.#pendingHellos.has(box) && this.#table.box < box) return
    const welcome = { kind: 'welcome', connection: number, node: this.self, address: this.#address } as const
    this.#enqueue(box, welcome)
    if (this.#connectionsByMailbox.get(box)?.number !== number)
      this.#addConnection(new DatabaseConnection({ peer, box, address }, number), undefined)
  }

  #onWelcome(box: string, welcome: DatabaseMessage & { readonly kind: 'hello' | 'welcome' }): void {
    const { connection: number, node: peer, address } = welcome
    const hello = this.#pendingHellos.get(box)
    if (hello?.connection === number)
      this.#addConnection(new DatabaseConnection({ peer, box, address }, number), hello.address)
    else if (this.#connectionsByMailbox.get(box)?.number !== number)
      this.#enqueue(box, { kind: 'close', connection: number })
  }

  #onData(box: string, data: DatabaseMessage & { readonly kind: 'data' }): void {
    const connection = this.#connectionsByMailbox.get(box)
    if (connection?.number !== data.connection)
      return this.#enqueue(box, { kind: 'close', connection: data.connection })
    const how = connection.acceptSequence(data.number)
    if (how === 'again') return
    if (how === 'gap') return this.#closeConnection(connection, 'reset')
    for (const channel of connection.acknowledge(data.taken))
      if (channel !== 'topics') this.#events?.drained(connection.peer, channel)
    for (const each of data.frames) {
      // An event handler may have closed the connection.
      if (this.#connectionsByMailbox.get(box) !== connection) return
      connection.countReceived(each)
      const channel = CHANNELS[each.channel] as Channel
      if (channel === 'topics') this.topics.received(connection.peer, each.frame)
      else if (each.frame.length > this.frameBytesMax[channel])
        return this.#closeConnection(connection, 'reset')
      else this.#events?.frame(connection.peer, channel, each.frame)
    }
    if (connection.hasMessage) this.#flushSoon()
  }

  // Sending

  #enqueue(to: string, message: DatabaseMessage): void {
    this.#outgoingMessages.push({ to, bytes: encodeMessage(message) })
    this.#flushSoon()
  }

  #flushSoon(): void {
    if (this.#isFlushDue) return
    this.#isFlushDue = true
    setImmediate(() => {
      this.#isFlushDue = false
      this.#flush()
    })
  }

  #flush(): void {
    if (this.#sendInFlight !== undefined) return
    this.#collectFrames()
    if (this.#outgoingMessages.length === 0) return
    const messages = this.#outgoingMessages
    this.#outgoingMessages = []
    this.#sendInFlight = this.#deliver(messages).then(() => {
      this.#sendInFlight = undefined
      this.#flush()
    })
  }

  /** Moves each connection's queued frames into outgoing messages. */
  #collectFrames(): void {
    for (const connection of this.#connectionsByMailbox.values()) {
      const { box: to, number } = connection
      while (connection.hasMessage) {
        const { number: at, taken, frames } = connection.next()
        const message = { kind: 'data', connection: number, number: at, taken, frames } as const
        this.#outgoingMessages.push({ to, bytes: encodeMessage(message) })
      }
    }
  }

  /** Retries until the messages are sent or the network stops. Receivers drop duplicates by sequence number. */
  async #deliver(messages: readonly OutgoingMessage[]): Promise<void> {
    const tries = { pauseMs: RETRY_MS, isTransient: () => this.#stopped === undefined }
    const since = performance.now()
    const send = (): Promise<void> =>
      this.#table.send(messages).catch((error: Error) => {
        this.#sendFailure = { error, since, at: performance.now() }
        throw error
      })
    await tryAgain(REAL_TIME, send, tries).catch(() => undefined)
    this.#sendFailure = undefined
  }
}

/**
 * Creates a DatabaseNetwork without starting it. The store must be open. Rejects with CONFLICT if other nodes use TCP.
 */
export async function openDatabaseNetwork(
  credentials: Pick<Credentials, 'nodeKey'>,
  database: SharedDatabase,
): Promise<OpenedNetwork> {
  const [isFounded, addresses] = await Promise.all([database.isBootstrapped(), database.addresses()])
  const other = addresses.find(address => !address.startsWith(`${DATABASE}:`))
  if (other !== undefined)
    throw new CarillonError(
      'CONFLICT',
      `listen is 'database', but another node of this database listens on ${other}. All nodes must use the same transport. Stop the other nodes first, or give this node an address such as listen: '0.0.0.0'.`,
      { field: 'listen' },
    )
  const network = new DatabaseNetwork(
    { table: await database.messages(), random: new SystemRandom() },
    { self: nodeIdOf(await credentials.nodeKey()), address: database.address },
  )
  return {
    network,
    listensAt: () => database.address,
    join: isFounded ? [OTHERS_IN_DATABASE] : [],
    expect: undefined,
    foundsAlone: undefined,
    makeToken: () => {
      throw new CarillonError(
        'CONFLICT',
        "Cannot create a join token on a node with listen: 'database'. To add a node, start it with the same `store` and listen: 'database'. A client connects with createClient({ store }).",
      )
    },
  }
}
