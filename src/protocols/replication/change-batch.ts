/**
 * A batch holds consecutive changes of one actor, usually all changes from one event-loop turn. It is handled as a unit
 * in the send log, on the wire and in replicas' journals. Its bytes are the changes, each prefixed with a varuint
 * length.
 */

import { ByteCopier } from '../../lib/byte-copier.ts'
import { ByteReader, CorruptBytes } from '../../lib/bytes.ts'
import type { Dot } from '../../model/task/versions.ts'

/** `n` is the sequence number of the batch's first change. */
export interface ChangeBatch extends Dot {
  readonly count: number
  /**
   * Causal dependencies of the first change: the other actors' changes that the writer applied since its change n - 1.
   * The remaining changes add no dependencies.
   */
  readonly after: readonly Dot[]
  readonly bytes: Uint8Array
  /** True if the next batch must be sent in the same message. Set only on locally written batches. */
  readonly isSentWithNext?: boolean
}

/**
 * The maximum size of one encoded change. It fits a task definition plus the workflow steps of the largest run
 * (model/task/steps/entries.ts). Released versions accept only 1 MiB.
 */
export const CHANGE_BYTES_MAX = 48 * 1024 * 1024
/** Size at which a new local batch is started. Batches are sent, confirmed and dropped as a whole. */
const LOCAL_BATCH_BYTES_MAX = 48 * 1024
/**
 * Local batches share buffers of this size. A larger buffer allows longer batches, but one retained batch keeps all of
 * it alive.
 */
const SHARED_BUFFER_BYTES = 64 * 1024
const LENGTH_PREFIX_BYTES_MAX = 4
/** The largest possible batch consists of one maximum-size change. */
export const BATCH_BYTES_MAX = Math.max(CHANGE_BYTES_MAX, LOCAL_BATCH_BYTES_MAX) + LENGTH_PREFIX_BYTES_MAX

export function lastSequenceOf({ n, count }: ChangeBatch): number {
  return n + count - 1
}

/** Throws CorruptBytes unless the bytes contain exactly `count` changes. Later readers rely on this check. */
export function checkBatch({ count, bytes }: ChangeBatch): void {
  const reader = new ByteReader(bytes)
  let changes = 0
  for (; reader.remaining > 0; changes++) {
    const length = reader.varuint()
    if (length > CHANGE_BYTES_MAX)
      throw new CorruptBytes(`a change has ${length} bytes (the limit is ${CHANGE_BYTES_MAX})`)
    reader.skip(length)
  }
  if (changes !== count || count === 0)
    throw new CorruptBytes(
      `a batch declares ${count} changes and contains ${changes} (expected equal, positive counts)`,
    )
}

/** Iterates over the batch's changes without copying them. */
export function* changesOf({
  actor,
  n,
  bytes,
}: Pick<ChangeBatch, 'actor' | 'n' | 'bytes'>): Generator<Dot & { readonly bytes: Uint8Array }> {
  const reader = new ByteReader(bytes)
  for (let at = n; reader.remaining > 0; at++)
    yield { actor, n: at, bytes: reader.lenBytes(CHANGE_BYTES_MAX) }
}

/** A batch of one change; `bytes` are copied. */
export function singleChangeBatch({ actor, n }: Dot, after: readonly Dot[], bytes: Uint8Array): ChangeBatch {
  return new BatchWriter(bytes.length + LENGTH_PREFIX_BYTES_MAX).write(undefined, { actor, n }, after, bytes)
}

/** A batch that may still grow. */
export class OpenBatch implements ChangeBatch {
  readonly actor: number
  readonly n: number
  readonly after: readonly Dot[]
  count = 1
  isSentWithNext = false
  readonly buffer: Uint8Array
  readonly start: number
  end: number
  #view: Uint8Array | undefined

  constructor({ actor, n }: Dot, after: readonly Dot[], buffer: Uint8Array, start: number, end: number) {
    this.actor = actor
    this.n = n
    this.after = after
    this.buffer = buffer
    this.start = start
    this.end = end
  }

  get bytes(): Uint8Array {
    if (this.#view?.length !== this.end - this.start) this.#view = this.buffer.subarray(this.start, this.end)
    return this.#view as Uint8Array
  }
}

const NO_BUFFER = new Uint8Array(0)
const NO_VIEW = new DataView(NO_BUFFER.buffer)

/** Packs consecutive local changes into batches. */
export class BatchWriter {
  readonly #sharedBytes: number
  readonly #copier = new ByteCopier()
  #buffer = NO_BUFFER
  #view = NO_VIEW
  #position = 0

  constructor(sharedBytes = SHARED_BUFFER_BYTES) {
    this.#sharedBytes = sharedBytes
  }

  /**
   * Appends a change, bytes [from, to) of `source`, to `open` if possible, or starts a new batch. Returns the batch that
   * contains the change.
   */
  write(
    open: OpenBatch | undefined,
    dot: Dot,
    after: readonly Dot[],
    source: Uint8Array,
    from = 0,
    to = source.length,
  ): OpenBatch {
    const size = to - from
    if (size + LENGTH_PREFIX_BYTES_MAX > this.#buffer.length - this.#position) {
      this.#buffer = new Uint8Array(Math.max(this.#sharedBytes, size + LENGTH_PREFIX_BYTES_MAX))
      this.#view = new DataView(this.#buffer.buffer)
      this.#position = 0
    }
    const buffer = this.#buffer
    const start = this.#position
    let at = start
    let length = size
    for (; length > 127; length >>>= 7) buffer[at++] = (length & 127) | 128
    buffer[at++] = length
    this.#copier.copy(source, from, to, buffer, this.#view, at)
    const end = at + size
    this.#position = end
    const isNext =
      open !== undefined &&
      open.buffer === buffer &&
      open.end === start &&
      end - open.start <= LOCAL_BATCH_BYTES_MAX
    if (!isNext || after.length > 0 || open.actor !== dot.actor || open.n + open.count !== dot.n)
      return new OpenBatch(dot, after, buffer, start, end)
    open.end = end
    open.count++
    return open
  }

  /** Lets the garbage collector free the source of the last change. */
  releaseSource(): void {
    this.#copier.release()
  }
}
