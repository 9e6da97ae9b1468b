/**
 * Reads and writes a slot's entries on Redis (see slots.ts). Each write is one script, which Redis executes and logs
 * atomically.
 *
 * Durability depends on the append-only file. `appendfsync always` is equivalent to a synced write. `everysec` can lose
 * the last second, so it is accepted only with relaxed durability. A server that has no append-only file or may evict
 * keys is always rejected.
 */

import { plainBytes } from '../../../../lib/bytes.ts'
import type { CursorOptions, KeyRange, StoreOp } from '../../../../ports/store.ts'
import {
  type ConnectDatabase,
  type Entry,
  PAGE_BYTES,
  type SlotContext,
  type SlotEntries,
  type StatementOutcome,
} from '../database-store.ts'
import type { PasswordSource } from '../password.ts'
import type { SequencedWrite, Statement } from '../recent-writes.ts'
import { RedisInbox } from './inbox.ts'
import { CLEAR_RANGE_SCRIPT, READ_PAGE_SCRIPT, WRITE_BATCH_SCRIPT } from './scripts.ts'
import { type Argument, Server } from './server.ts'
import { hiddenSyncWarning, serverCheck, spaceOf } from './server-checks.ts'
import { RedisSlots } from './slots.ts'

/** Maximum keys deleted per script, because a script blocks the server. */
const KEYS_PER_CLEAR_MAX = 1000
/**
 * Time by which a write is on disk with `appendfsync everysec`. Redis blocks writes if a sync takes over two seconds.
 */
const DURABLE_AFTER_MS = 3000

interface WriteStatement extends Statement {
  readonly script: string
  /** The script's arguments, copied from the caller's buffers. */
  readonly args: readonly Argument[]
}

export function redisDatabase(url: string, password?: PasswordSource): ConnectDatabase {
  return async () => {
    const server = await Server.connect(url, password)
    const inbox = new RedisInbox(server)
    return {
      slots: new RedisSlots(server),
      prepare: serverCheck(server),
      inbox,
      entries: async context => {
        const entries = new RedisEntries(server, context, await readLastWriteId(server, context.lease.slot))
        const warning = context.options.deadSlot === undefined ? await hiddenSyncWarning(server) : undefined
        if (warning !== undefined) context.options.tell(warning)
        // Any read restores the lost writes. A failover engine's slot is held only temporarily.
        if (context.options.deadSlot === undefined) inbox.slotAcquired(() => entries.values([]))
        return entries
      },
      space: { full: 'no memory left (maxmemory)', ask: () => spaceOf(server) },
      close: () => server.close(),
    }
  }
}

class RedisEntries implements SlotEntries<WriteStatement> {
  readonly base: string
  readonly syncedMs: number | undefined
  readonly #server: Server
  readonly #context: SlotContext
  /** The KEYS of every script: the sorted set of keys, the hash of values and the holder's hash. */
  readonly #keys: readonly [string, string, string]

  constructor(server: Server, context: SlotContext, base: string) {
    const { slot } = context.lease
    this.#server = server
    this.#context = context
    this.#keys = [server.key(slot, 'keys'), server.key(slot, 'values'), server.key(slot, 'holder')]
    this.base = base
    this.syncedMs = context.options.isLax ? DURABLE_AFTER_MS : undefined
  }

  prepareWrite(ops: readonly StoreOp[]): WriteStatement {
    const args: Argument[] = []
    const copy = createBufferCopier(ops)
    for (const op of ops) {
      if (op.type === 'put') args.push('p', copy(op.key), copy(op.value))
      else args.push('d', copy(op.key))
    }
    return this.#createWriteStatement(WRITE_BATCH_SCRIPT, args)
  }

  prepareClear({ gte, lt }: KeyRange): WriteStatement {
    return this.#createWriteStatement(CLEAR_RANGE_SCRIPT, [
      inclusiveBound(gte),
      exclusiveBound(lt),
      KEYS_PER_CLEAR_MAX,
    ])
  }

  async execute(step: SequencedWrite<WriteStatement>): Promise<StatementOutcome | undefined> {
    const count = await this.#server.run<number>(...this.#buildScriptCall(step), 'replicated')
    if (count === -1) return undefined
    this.#server.noteWriteSucceeded()
    return count < KEYS_PER_CLEAR_MAX ? 'done' : 'more'
  }

  async executeAll(steps: readonly SequencedWrite<WriteStatement>[]): Promise<boolean> {
    const calls = steps.map(step => this.#buildScriptCall(step))
    return !(await this.#server.runAll<number>(calls, 'replicated')).includes(-1)
  }

  mark(): Promise<string> {
    return readLastWriteId(this.#server, this.#context.lease.slot)
  }

  async values(keys: readonly Uint8Array[]): Promise<Array<Uint8Array | undefined>> {
    const values = await this.#read<Buffer | null>(() =>
      this.#server.command('HMGET', [this.#keys[1], '', ...keys]),
    )
    return values.map(value => (value === null ? undefined : plainBytes(value)))
  }

  async page({ gte, lt, reverse, values }: Required<CursorOptions>, max: number): Promise<Entry[]> {
    const args = [inclusiveBound(gte), exclusiveBound(lt), max, PAGE_BYTES, reverse ? 'reverse' : '']
    const page = await this.#read<Buffer>(() =>
      this.#server.run(READ_PAGE_SCRIPT, this.#keys.slice(0, 2), args),
    )
    const entries: Entry[] = []
    for (let i = 0; i < page.length; i += 2)
      entries.push([
        plainBytes(page[i] as Buffer),
        values ? plainBytes(page[i + 1] as Buffer) : new Uint8Array(0),
      ])
    return entries
  }

  /**
   * Runs a read and returns all items but the first. The first item is the ID of the server's last write, which reveals
   * whether the server has lost writes.
   */
  #read<T extends Buffer | null>(read: () => Promise<T[]>): Promise<T[]> {
    return this.#context.read(async () => {
      const [mark, ...found] = await read()
      return { mark: String(mark ?? ''), found }
    })
  }

  #buildScriptCall({
    statement,
    before,
    mark,
  }: SequencedWrite<WriteStatement>): [string, readonly string[], Argument[]] {
    return [statement.script, this.#keys, [this.#context.lease.epoch, before, mark, ...statement.args]]
  }

  #createWriteStatement(script: string, args: readonly Argument[]): WriteStatement {
    const bytes = args.reduce<number>((sum, arg) => sum + (typeof arg === 'object' ? arg.length : 0), 0)
    return { script, args, bytes, sync: !this.#context.options.isLax }
  }
}

async function readLastWriteId(server: Server, slot: number): Promise<string> {
  return String((await server.command<Buffer | null>('HGET', [server.key(slot, 'values'), ''])) ?? '')
}

/** Returns a function that copies the operations' keys and values into one shared allocation. */
function createBufferCopier(ops: readonly StoreOp[]): (bytes: Uint8Array) => Buffer {
  let size = 0
  for (const op of ops) size += op.key.length + (op.type === 'put' ? op.value.length : 0)
  const all = Buffer.allocUnsafeSlow(size)
  let at = 0
  return bytes => {
    all.set(bytes, at)
    at += bytes.length
    return all.subarray(at - bytes.length, at)
  }
}

function inclusiveBound(key: Uint8Array): Buffer {
  return Buffer.concat([Buffer.from('['), key])
}

function exclusiveBound(key: Uint8Array): Buffer {
  return Buffer.concat([Buffer.from('('), key])
}
