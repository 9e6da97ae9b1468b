/** A simulated database server, and each process's connection to it. The server can lose its latest writes. */

import type { Message } from '../../src/adapters/network/database/messages.ts'
import { DatabaseTimeoutError } from '../../src/adapters/stores/databases/database-server.ts'
import type { SlotHolder } from '../../src/adapters/system/process-identity.ts'
import { CarillonError } from '../../src/errors.ts'
import { OrderedMap } from '../../src/lib/collections/ordered-map.ts'
import type { Random } from '../../src/ports/random.ts'
import type { Trace } from '../trace.ts'
import type { VirtualClock } from '../virtual-clock.ts'
import type { ProcessWithGlobals } from './virtual-globals.ts'

export interface SlotRow {
  readonly epoch: number
  readonly token: string | undefined
  readonly holder: SlotHolder
  readonly connection: Connection
  readonly renewedAt: number
  readonly addresses: readonly string[] | undefined
}

interface ServerPorts {
  readonly history: { readonly clock: VirtualClock; fail(checker: string, text: string): void }
  readonly random: Random
  readonly trace: Trace
  /** Called when a process has written to its slot's entries. */
  readonly onEntriesWritten?: () => void
}

export interface ServerOptions {
  /** The longest one-way latency of a statement. */
  readonly latencyMs: number
  /** Whether the server can tell that a process has no sessions, as PostgreSQL can without a pooler. */
  readonly seesSessions: boolean
}

interface Table<Key, Value> {
  get(key: Key): Value | undefined
  set(key: Key, value: Value): unknown
  delete(key: Key): unknown
}

/** `refused` closes the sessions. `silent` drops the packets, so statements time out. */
export type Interruption = 'refused' | 'silent'

const STATEMENT_TIMEOUT_MS = 4000
/** A crash loses no synced write that is older than this. */
const LAG_MS_MAX = 10_000

export class DatabaseServer {
  readonly ports: ServerPorts
  readonly options: ServerOptions
  readonly slots = new Map<number, SlotRow>()
  readonly values = new Map<string, string>()
  readonly inbox = new Map<string, Uint8Array>()
  readonly messages = new Map<string, Message[]>()
  /** Wakes the process that waits for each mailbox. */
  readonly listeners = new Map<string, () => void>()
  readonly connections: Connection[] = []
  startedAt = Number.NEGATIVE_INFINITY
  /** How often a slot has passed to another process. */
  moveCount = 0
  messageLossRate = 0
  readonly #entries = new Map<number, OrderedMap<Uint8Array>>()
  #undoLog: Array<{ readonly at: number; readonly undo: () => void }> = []
  #syncedAt = 0

  constructor(ports: ServerPorts, options: ServerOptions) {
    this.ports = ports
    this.options = options
  }

  get now(): number {
    return this.ports.history.clock.monotonic()
  }

  entriesOf(slot: number): OrderedMap<Uint8Array> {
    const entries = this.#entries.get(slot) ?? new OrderedMap()
    this.#entries.set(slot, entries)
    return entries
  }

  /** An undefined value deletes the key. */
  write<Key, Value>(table: Table<Key, Value>, key: Key, value: Value | undefined, sync = true): void {
    const put = (next: Value | undefined): unknown =>
      next === undefined ? table.delete(key) : table.set(key, next)
    const before = table.get(key)
    this.#undoLog.push({ at: this.now, undo: () => put(before) })
    put(value)
    if (!sync) return
    this.#syncedAt = this.now
    if ((this.#undoLog[0]?.at ?? 0) < this.now - 2 * LAG_MS_MAX)
      this.#undoLog = this.#undoLog.filter(({ at }) => at >= this.now - LAG_MS_MAX)
  }

  /** Loses all messages, the unsynced writes, and the writes of the last `lagMs`. */
  crash(lagMs: number): void {
    const keptUntil = Math.min(this.#syncedAt, this.now - lagMs)
    while ((this.#undoLog.at(-1)?.at ?? keptUntil) > keptUntil) this.#undoLog.pop()?.undo()
    this.messages.clear()
  }
}

export class Connection {
  readonly server: DatabaseServer
  readonly process: ProcessWithGlobals
  readonly name: string
  readonly lossWatchers = new Set<() => void>()
  hasSessions = false
  #interruption: Interruption | undefined
  #interruptionCount = 0

  constructor(server: DatabaseServer, process: ProcessWithGlobals, name: string) {
    this.server = server
    this.process = process
    this.name = name
    server.connections.push(this)
    process.onDeath(isPowerCut => {
      this.hasSessions &&= isPowerCut
    })
  }

  interrupt(how: Interruption): void {
    this.#interruption = how
    this.#interruptionCount++
    if (how === 'silent') return
    this.hasSessions = false
    for (const watcher of this.lossWatchers) this.process.deliver(watcher)
  }

  restore(): void {
    this.#interruption = undefined
  }

  /** Executes a statement atomically. A statement that fails may have been executed. */
  query<T>(statement: () => T): Promise<T> {
    const { server, process } = this
    const { promise, resolve, reject } = Promise.withResolvers<T>()
    const count = this.#interruptionCount
    const travel = (arrive: () => void): void =>
      void server.ports.history.clock.setTimer(
        server.options.latencyMs * (0.2 + 0.8 * process.random.float()),
        () =>
          this.#interruption === undefined && count === this.#interruptionCount
            ? arrive()
            : this.#fail(reject),
      )
    travel(() => {
      this.hasSessions ||= !process.isDead
      const result = statement()
      travel(() => process.deliver(() => resolve(result)))
    })
    return promise
  }

  #fail(reject: (error: CarillonError) => void): void {
    const isSilent = this.#interruption === 'silent'
    const Failure = isSilent ? DatabaseTimeoutError : CarillonError
    this.process.clock.setTimer(isSilent ? STATEMENT_TIMEOUT_MS : 1, () =>
      reject(new Failure('STORE_UNREACHABLE', 'The simulated database is unreachable.')),
    )
  }
}
