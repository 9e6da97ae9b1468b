/**
 * The entries of a slot on Cassandra, which has no transaction over partitions, and whose conditional writes take four rounds. It needs neither.
 *
 * The rule: a write counts once its intent is in the head of the slot, and the fence there was still its holder's afterwards. A new holder does it the
 * other way round: it sets the fence, and then reads the intent. Quorums overlap, so one of the two sees the other: what was acknowledged is found, and
 * carried out again. The new holder writes that intent as its own first, which hides any that comes later, from itself and from all after it.
 *
 * Each statement has a stamp of its epoch and its number, and the highest counts. A statement that comes late is of three kinds, and none changes anything:
 * an intent, which is hidden; a part of a write that counts, which its successor has made again with a higher stamp; a copy into a free partition, which is
 * dropped before it is used. (The scheme is that of Gafni and Lamport's Disk Paxos.)
 */

import { META_KEY } from '../../../../engine/store/keys.ts'
import { CarillonError } from '../../../../errors.ts'
import { ByteReader, ByteWriter, fromLatin1, readable, toLatin1 } from '../../../../lib/bytes.ts'
import type { CursorOptions, KeyRange, StoreOp } from '../../../../ports/store.ts'
import { MESH_KEY } from '../../../../protocols/membership/persistence.ts'
import { type Entry, PAGE_BYTES } from '../database-store.ts'
import { addTo, BUCKET_SIZES, type BucketSizes, type Plan, Planner } from './buckets.ts'
import { type Bucket, DIRECTORY, Directory } from './directory.ts'
import type { Partitions } from './partitions.ts'

/** The partition with these three keys. The intent has the mark as well: a read of one row may bring it to a replica that lacks the other. */
const HEAD = -1
const FENCE = fromLatin1('fence')
const MARK = fromLatin1('mark')
const INTENT = fromLatin1('intent')
/** The partition with a copy of the keys that other nodes read, which know no directory. */
const SHOWN = -2
const SHOWN_KEYS = [META_KEY, MESH_KEY]
/** Of a stamp, below the epoch. Each write takes two: a partition is dropped, and then filled. */
const NUMBER_BITS = 40n
const INTENT_VERSION = 1

interface Intent {
  readonly mark: string
  /** By partition; none: it is dropped. */
  readonly parts: ReadonlyMap<number, readonly StoreOp[]>
}

/** The entries that a read has found, with the mark of the last write. Undefined: it does not count, and the holder has to begin anew, if it still is one. */
export type Found<T> = { readonly mark: string; readonly found: T } | undefined

interface Term {
  readonly epoch: string
  readonly losses: number
  readonly directory: Directory
  stamp: bigint
  /** A write has failed: nobody knows whether its intent is there. */
  isOver: boolean
}

/** `begin`, `write` and `clear` are called one after the other; reads at any time. */
export class FencedEntries {
  readonly #partitions: Partitions
  readonly #sizes: BucketSizes
  #term: Term | undefined
  readonly #reads = new Set<Promise<unknown>>()
  /** While buckets are changed: reads wait for it, as it has waited for those before. It does not reject. */
  #changing: Promise<void> | undefined

  constructor(partitions: Partitions, sizes = BUCKET_SIZES) {
    this.#partitions = partitions
    this.#sizes = sizes
  }

  /** Once for an epoch, whether it succeeds or not. From here on no statement of an earlier one has an effect. Resolves to the mark; to undefined if there is a later epoch, or was this one. */
  begin(epoch: string): Promise<string | undefined> {
    return this.#alone(async () => {
      const partitions = this.#partitions
      const { losses } = partitions
      this.#term = undefined
      const stamp = BigInt(epoch) << NUMBER_BITS
      // A lease that has gone back with a server would have stamps used twice.
      const [fence] = await valuesOf(partitions, HEAD, [FENCE])
      if (fence !== undefined && BigInt(toLatin1(fence)) >= BigInt(epoch)) return undefined
      await partitions.change(HEAD, [{ type: 'put', key: FENCE, value: fromLatin1(epoch) }], stamp)
      const [found] = await valuesOf(partitions, HEAD, [INTENT])
      const intent =
        found === undefined ? { mark: '', parts: new Map() } : decodeIntent(found, partitions.name)
      if (!(await this.#commit(epoch, intent, stamp))) return undefined
      await this.#carryOut(intent, stamp)
      const directory = new Directory(await partitions.page(DIRECTORY, {}))
      this.#term = { epoch, losses, directory, stamp, isOver: false }
      return intent.mark
    })
  }

  /** The bytes of `ops` are never changed. False, like a rejection: it may count or not, which the mark tells after the next `begin`. */
  async write(ops: readonly StoreOp[], mark: string): Promise<boolean> {
    const shown = SHOWN_KEYS.flatMap(key => ops.findLast(op => Buffer.compare(op.key, key) === 0) ?? [])
    return (await this.#change(planner => planner.write(ops), shown, mark)) !== undefined
  }

  /** Whether the range is empty now; undefined is as false of `write`. */
  async clear(range: KeyRange, mark: string): Promise<boolean | undefined> {
    const within = SHOWN_KEYS.filter(
      key => Buffer.compare(range.gte, key) <= 0 && Buffer.compare(key, range.lt) < 0,
    )
    const shown = within.map(key => ({ type: 'del' as const, key }))
    return (await this.#change(planner => planner.clear(range), shown, mark))?.isWhole
  }

  getMany(keys: readonly Uint8Array[]): Promise<Found<Array<Uint8Array | undefined>>> {
    return this.#read(directory => valuesIn(this.#partitions, directory, keys))
  }

  /** Fewer than `max` where they are large; none only if there is none. */
  page(range: CursorOptions, max: number): Promise<Found<Entry[]>> {
    return this.#read(async directory => {
      let entries: Entry[] = []
      for (const { id } of directory.within(range, range.reverse)) {
        entries = entries.concat(await this.#partitions.page(id, range, max - entries.length))
        if (entries.length === max || entries.reduce((sum, [, value]) => sum + value.length, 0) >= PAGE_BYTES)
          break
      }
      return entries
    })
  }

  /** Resolves once the parts of the last write are written, or have failed. */
  async settled(): Promise<void> {
    while (this.#changing !== undefined) await this.#changing
  }

  async #change<P extends Plan>(
    make: (planner: Planner) => Promise<P>,
    shown: readonly StoreOp[],
    mark: string,
  ): Promise<P | undefined> {
    await this.settled()
    const partitions = this.#partitions
    const term = this.#term
    if (term === undefined || term.isOver) return undefined
    term.isOver = true
    term.stamp += 2n
    const { directory, stamp } = term
    const plan = await make(new Planner(partitions, directory, this.#sizes))
    await Promise.all(
      [...plan.filled].flatMap(([id, entries]) => [
        partitions.drop(id, stamp - 1n),
        partitions.fill(id, entries, stamp),
      ]),
    )
    const parts = new Map(plan.inPlace)
    for (const { id } of plan.dropped) parts.set(id, [])
    const rows = directory.rowsOf(plan.set, plan.dropped)
    if (rows.length > 0) parts.set(DIRECTORY, rows)
    if (shown.length > 0) parts.set(SHOWN, shown)
    if (!this.#holds(term)) return undefined
    if (!(await this.#commit(term.epoch, { mark, parts }, stamp)) || !this.#holds(term)) return undefined
    term.isOver = false
    // Its caller need not wait for the parts: if they fail, the next `begin` makes them.
    void this.#alone(async () => {
      this.#term = undefined
      await this.#carryOut({ mark, parts }, stamp)
      directory.change(plan.set, plan.dropped)
      this.#term = term
    }).catch(() => undefined)
    if (shown.length > 0) await this.settled()
    return plan
  }

  /** False: a server may have lost what the directory in memory stands for. */
  #holds(term: Term): boolean {
    return term.losses === this.#partitions.losses
  }

  async #commit(epoch: string, intent: Intent, stamp: bigint): Promise<boolean> {
    const head = [
      { type: 'put', key: MARK, value: fromLatin1(intent.mark) },
      { type: 'put', key: INTENT, value: encodeIntent(intent) },
    ] as const
    await this.#partitions.change(HEAD, head, stamp)
    return (await this.#markUnder(epoch)) !== undefined
  }

  /** Undefined: the fence is of another epoch. */
  async #markUnder(epoch: string): Promise<string | undefined> {
    const [fence, mark] = (await valuesOf(this.#partitions, HEAD, [FENCE, MARK])).map(
      value => value && toLatin1(value),
    )
    return fence === epoch ? (mark ?? '') : undefined
  }

  async #carryOut({ parts }: Intent, stamp: bigint): Promise<void> {
    await Promise.all(
      [...parts].map(([id, ops]) =>
        ops.length === 0 ? this.#partitions.drop(id, stamp) : this.#partitions.change(id, ops, stamp),
      ),
    )
  }

  /** The fence is read afterwards: a later holder drops buckets, and uses their numbers again. */
  async #read<T>(read: (directory: Directory) => Promise<T>): Promise<Found<T>> {
    while (this.#changing !== undefined) await this.#changing
    const term = this.#term
    if (term === undefined) return undefined
    const reading = read(term.directory).then(async found => {
      const mark = await this.#markUnder(term.epoch)
      return mark === undefined || !this.#holds(term) ? undefined : { mark, found }
    })
    this.#reads.add(reading)
    return reading.finally(() => this.#reads.delete(reading))
  }

  #alone<T>(work: () => Promise<T>): Promise<T> {
    const done = Promise.allSettled([this.#changing, ...this.#reads]).then(work)
    const over = (): void => {
      if (this.#changing === changing) this.#changing = undefined
    }
    const changing = done.then(over, over)
    this.#changing = changing
    return done
  }
}

/** The id of a slot's store, or that of its mesh, for any node. */
export async function shownValue(partitions: Partitions, key: Uint8Array): Promise<Uint8Array | undefined> {
  return (await valuesOf(partitions, SHOWN, [key]))[0]
}

async function valuesOf(
  partitions: Partitions,
  partition: number,
  keys: readonly Uint8Array[],
): Promise<Array<Uint8Array | undefined>> {
  return byKeys(await partitions.get(partition, keys), keys)
}

async function valuesIn(
  partitions: Partitions,
  directory: Directory,
  keys: readonly Uint8Array[],
): Promise<Array<Uint8Array | undefined>> {
  const asked = new Map<Bucket | undefined, Uint8Array[]>()
  for (const key of keys) addTo(asked, directory.of(key), key)
  const found = await Promise.all(
    [...asked].map(([bucket, own]) => (bucket ? partitions.get(bucket.id, own) : [])),
  )
  return byKeys(found.flat(), keys)
}

function byKeys(entries: readonly Entry[], keys: readonly Uint8Array[]): Array<Uint8Array | undefined> {
  const values = new Map(entries.map(([key, value]) => [toLatin1(key), value]))
  return keys.map(key => values.get(toLatin1(key)))
}

/** u8 version, the mark; for each partition its number, counted from SHOWN, and how many operations; for each of these u8 whether it is a put, the key, and then the value. */
function encodeIntent({ mark, parts }: Intent): Uint8Array {
  const out = new ByteWriter()
  out.u8(INTENT_VERSION)
  out.ascii(mark)
  for (const [partition, ops] of parts) {
    out.varuint(partition - SHOWN)
    out.varuint(ops.length)
    for (const op of ops) {
      out.u8(op.type === 'put' ? 1 : 0)
      out.lenBytes(op.key)
      if (op.type === 'put') out.lenBytes(op.value)
    }
  }
  return out.view()
}

function decodeIntent(bytes: Uint8Array, name: string): Intent {
  const intent = readable(() => {
    const reader = new ByteReader(bytes)
    if (reader.u8() !== INTENT_VERSION) return undefined
    const mark = reader.ascii()
    const parts = new Map<number, StoreOp[]>()
    while (reader.remaining > 0) {
      const ops: StoreOp[] = []
      parts.set(reader.varuint() + SHOWN, ops)
      for (let left = reader.varuint(); left > 0; left--) {
        const isPut = reader.u8() === 1
        const key = reader.lenBytes(bytes.length)
        ops.push(isPut ? { type: 'put', key, value: reader.lenBytes(bytes.length) } : { type: 'del', key })
      }
    }
    return { mark, parts }
  })
  if (intent !== undefined) return intent
  throw new CarillonError(
    'STORE_CORRUPT',
    `Storage error at ${name}: the last write is corrupt or was made by a newer Carillon version. Upgrade Carillon, or restore a backup.`,
  )
}
