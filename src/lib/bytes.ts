/**
 * ByteWriter and ByteReader, the basis of every codec. They are called millions of times per second, so writes do not
 * allocate. Short strings are written by a loop (2 ns per character), and long strings by Node's native writers (35 ns
 * per call).
 *
 * A writer error is a programming error and throws RangeError. The reader's input may come from a damaged disk or a
 * peer, so the reader checks every length and throws CorruptBytes.
 */

import { ByteCopier } from './byte-copier.ts'
import { CorruptBytes } from './corrupt-bytes.ts'
import { GENERATED_ID_LENGTH } from './id-generator.ts'

export { CorruptBytes }

/** The result of `read`, or undefined if the bytes are corrupt. */
export function tryDecode<T>(read: () => T): T | undefined {
  try {
    return read()
  } catch (error) {
    if (error instanceof CorruptBytes) return undefined
    throw error
  }
}

/**
 * {@link ByteWriter.reset} shrinks a mostly unused buffer to this size. A buffer of up to twice this size is not shrunk,
 * because each full journal commit would grow it again.
 */
const RETAINED_BUFFER_BYTES = 1 << 20
/** Up to this length a loop writes a string faster than a native call. */
const SHORT_STRING_LENGTH_MAX = 16
/** Strings of at least this length are measured exactly, instead of reserving three bytes per character. */
const LONG_STRING_LENGTH_MIN = 1024
/** Up to this length, V8 concatenates strings without building a rope. */
const FLAT_STRING_LENGTH_MAX = 12
/** Up to this length, a loop copies bytes faster than a view and `set()`. */
const SHORT_COPY_BYTES_MAX = 32

/** A reader that has read this many floats creates a DataView for the rest. */
const COPIED_FLOATS_MAX = 16
const NOT_ASCII_MESSAGE = 'holds a character that is not ASCII'

/** Buffer's native string functions, which @types/node leaves out. They take byte positions. */
interface NativeStrings {
  utf8Write(text: string, at: number): number
  latin1Slice(start: number, end: number): string
  utf8Slice(start: number, end: number): string
}
const native = Buffer.prototype as unknown as NativeStrings

/**
 * Copies small byte arrays into shared buffers, because allocating a buffer costs more than the copy itself. Each copy
 * keeps its whole buffer alive, so larger buffers waste more memory when only a few copies are retained.
 */
export class CopyBuffers {
  readonly #sharedBytes: number
  #bytes = Buffer.allocUnsafeSlow(0)
  #position = 0

  constructor(sharedBytes: number) {
    this.#sharedBytes = sharedBytes
  }

  copy(bytes: Uint8Array): Uint8Array {
    const { length } = bytes
    if (length > this.#sharedBytes / 8) return new Uint8Array(bytes)
    if (length > this.#bytes.length - this.#position) {
      this.#bytes = Buffer.allocUnsafeSlow(this.#sharedBytes)
      this.#position = 0
    }
    const at = this.#position
    this.#position += length
    this.#bytes.set(bytes, at)
    return new Uint8Array(this.#bytes.buffer, at, length)
  }
}

/** Appends to a buffer that grows by doubling and is used again after {@link reset}. */
export class ByteWriter {
  readonly #initialBytes: number
  #bytes: Buffer
  /** Caches `#bytes.buffer`, because that getter is a call into V8. */
  #buffer: ArrayBuffer
  #dataView: DataView
  #position = 0
  /** It is released when the bytes are read or discarded, so that an idle writer keeps no payload alive. */
  #copier: ByteCopier | undefined

  constructor(initialBytes = 1024) {
    this.#initialBytes = Math.max(64, initialBytes)
    this.#bytes = Buffer.allocUnsafeSlow(this.#initialBytes)
    this.#buffer = this.#bytes.buffer as ArrayBuffer
    this.#dataView = new DataView(this.#buffer)
  }

  /** How many bytes were written. */
  get position(): number {
    return this.#position
  }

  /** Empties the writer and invalidates earlier views. Releases a large buffer that was mostly unused. */
  reset(): void {
    const size = this.#bytes.length
    const keep = Math.max(RETAINED_BUFFER_BYTES, this.#initialBytes)
    if (size > 2 * keep && this.#position < size / 8) this.#allocate(keep)
    this.#position = 0
    this.#copier?.release()
  }

  /** Removes everything from `position` on, for a message that failed halfway. */
  truncate(position: number): void {
    if (!(position >= 0 && position <= this.#position))
      throw new RangeError(`Cannot truncate to position ${position}, which is out of range.`)
    this.#position = position
    this.#copier?.release()
  }

  /** The bytes from `start` on, without a copy: valid until the next write or reset. */
  view(start = 0): Uint8Array {
    this.#copier?.release()
    return new Uint8Array(this.#buffer, start, this.#position - start)
  }

  /** The whole buffer, of which `position` bytes are written. It is valid until the next write or reset. */
  get source(): Uint8Array {
    return this.#bytes
  }

  /** A copy of all bytes, with an ArrayBuffer of its own, so that it can be transferred. */
  take(): Uint8Array<ArrayBuffer> {
    return this.view().slice()
  }

  u8(value: number): void {
    if (this.#position === this.#bytes.length) this.#grow(1)
    this.#bytes[this.#position++] = value
  }

  u32le(value: number): void {
    this.#reserve(4)
    this.#dataView.setUint32(this.#position, value, true)
    this.#position += 4
  }

  /** Overwrites four bytes that were written before, little-endian like {@link u32le}. */
  patchU32(at: number, value: number): void {
    if (!(at >= 0 && at + 4 <= this.#position))
      throw new RangeError(`Cannot patch position ${at} of ${this.#position} bytes.`)
    this.#dataView.setUint32(at, value, true)
  }

  f64(value: number): void {
    this.#reserve(8)
    this.#dataView.setFloat64(this.#position, value, true)
    this.#position += 8
  }

  /** LEB128 of an integer from 0 to 2^53-1: 1 to 8 bytes. */
  varuint(value: number): void {
    if ((value & 127) === value) this.u8(value)
    else this.#longVaruint(value)
  }

  /** This is a separate method, so that `varuint` is small enough to be inlined. */
  #longVaruint(value: number): void {
    this.#reserve(8)
    this.#writeVaruintUnchecked(value)
  }

  bytes(bytes: Uint8Array): void {
    this.#reserve(bytes.length)
    this.#bytes.set(bytes, this.#position)
    this.#position += bytes.length
  }

  /** Like `bytes`, but a FrameWriter reads the bytes only when its frame is taken. They must not change until then. */
  borrow(bytes: Uint8Array): void {
    this.bytes(bytes)
  }

  /** Writes bytes [start, end) of `source`. */
  slice(source: Uint8Array, start: number, end: number): void {
    if (!(start >= 0 && start <= end && end <= source.length)) {
      throw new RangeError(`The slice ${start} to ${end} is out of range for ${source.length} bytes.`)
    }
    this.#reserve(end - start)
    this.#copier ??= new ByteCopier()
    this.#copier.copy(source, start, end, this.#bytes, this.#dataView, this.#position)
    this.#position += end - start
  }

  /** Writes a varuint length followed by the bytes. */
  lenBytes(bytes: Uint8Array): void {
    this.varuint(bytes.length)
    if (bytes.length > 0) this.bytes(bytes)
  }

  /**
   * Writes a u8 length followed by the characters. Throws RangeError and writes nothing if the string exceeds 255
   * characters or is not ASCII.
   */
  ascii(text: string): void {
    const length = text.length
    if (length > 255) throw new RangeError(`A string of ${length} characters exceeds the limit of 255.`)
    this.#reserve(1 + 3 * length)
    const start = this.#position + 1
    if (length <= SHORT_STRING_LENGTH_MAX) {
      if (!this.#tryWriteAscii(text, start)) throw new RangeError(`"${text}" ${NOT_ASCII_MESSAGE}`)
    } else if (native.utf8Write.call(this.#bytes, text, start) !== length) {
      throw new RangeError(`"${text}" ${NOT_ASCII_MESSAGE}`)
    }
    this.#bytes[this.#position] = length
    this.#position = start + length
  }

  /** varuint length in bytes, then the text as UTF-8 (a lone surrogate becomes U+FFFD). */
  utf8(text: string): void {
    const length = text.length
    if (length >= LONG_STRING_LENGTH_MIN) {
      const byteLength = Buffer.byteLength(text)
      this.#reserve(8 + byteLength)
      this.#writeVaruintUnchecked(byteLength)
      this.#position += native.utf8Write.call(this.#bytes, text, this.#position)
      return
    }
    // The byte length precedes the string but is known only after encoding. Assume ASCII, and shift the bytes if the
    // prefix needs more space.
    this.#reserve(2 + 3 * length)
    const head = this.#position
    const width = length < 128 ? 1 : 2
    const written = this.#writeUtf8(text, head + width)
    if (width === 1 && written >= 128) this.#bytes.copyWithin(head + 2, head + 1, head + 1 + written)
    this.#writeVaruintUnchecked(written)
    this.#position += written
  }

  /** The text as UTF-8 without its length. */
  rawUtf8(text: string): void {
    const length = text.length
    if (length >= LONG_STRING_LENGTH_MIN) this.#reserve(Buffer.byteLength(text))
    else this.#reserve(3 * length)
    this.#position += this.#writeUtf8(text, this.#position)
  }

  /**
   * Writes the text as UTF-8 at position `at`, and returns the number of bytes. The caller must have reserved the exact
   * byte length, or 3 bytes per character.
   */
  #writeUtf8(text: string, at: number): number {
    if (text.length <= SHORT_STRING_LENGTH_MAX && this.#tryWriteAscii(text, at)) return text.length
    return native.utf8Write.call(this.#bytes, text, at)
  }

  /**
   * Writes the string at position `at`, one byte per character. Returns false if the string is not ASCII, in which case
   * the written bytes are invalid.
   */
  #tryWriteAscii(text: string, at: number): boolean {
    const bytes = this.#bytes
    let seen = 0
    for (let i = 0; i < text.length; i++) {
      const code = text.charCodeAt(i)
      seen |= code
      bytes[at + i] = code
    }
    return seen < 128
  }

  /** Writes a variable-length integer without checking for space. The caller must have reserved 8 bytes. */
  #writeVaruintUnchecked(value: number): void {
    const bytes = this.#bytes
    let at = this.#position
    let rest = value
    if (rest >>> 0 !== rest) {
      if (!Number.isSafeInteger(value) || value < 0) throw new RangeError(`${value} is not a varuint`)
      while (rest > 0x7fffffff) {
        bytes[at++] = (rest % 128) | 128
        rest = Math.floor(rest / 128)
      }
    }
    while (rest > 127) {
      bytes[at++] = (rest & 127) | 128
      rest >>>= 7
    }
    bytes[at++] = rest
    this.#position = at
  }

  #reserve(byteCount: number): void {
    if (this.#position + byteCount > this.#bytes.length) this.#grow(byteCount)
  }

  #grow(byteCount: number): void {
    const old = this.#bytes
    let size = old.length * 2
    while (size < this.#position + byteCount) size *= 2
    this.#allocate(size)
    this.#bytes.set(old.subarray(0, this.#position))
  }

  #allocate(size: number): void {
    this.#bytes = Buffer.allocUnsafeSlow(size)
    this.#buffer = this.#bytes.buffer as ArrayBuffer
    this.#dataView = new DataView(this.#buffer)
  }
}

/** Copies a view that covers less than half of its buffer, so that a long-lived view does not keep the buffer alive. */
export function compactBytes(bytes: Uint8Array): Uint8Array {
  return 2 * bytes.length < bytes.buffer.byteLength ? new Uint8Array(bytes) : bytes
}

const numberBytes = new Uint8Array(8)
const numberView = new DataView(numberBytes.buffer)

/** Reads a little-endian integer. */
function int32At(bytes: Uint8Array, at: number): number {
  return (
    (bytes[at] as number) |
    ((bytes[at + 1] as number) << 8) |
    ((bytes[at + 2] as number) << 16) |
    ((bytes[at + 3] as number) << 24)
  )
}

/** Reads bytes [start, end) of `source`, forwards; every read past the end throws {@link CorruptBytes}. */
export class ByteReader {
  readonly source: Uint8Array
  readonly end: number
  #position: number
  #view: DataView | undefined
  #copiedFloatCount = 0

  constructor(source: Uint8Array, start = 0, end = source.length) {
    if (!(start >= 0 && start <= end && end <= source.length)) {
      throw new CorruptBytes(`the range ${start} to ${end} is out of bounds for ${source.length} bytes`)
    }
    this.source = source
    this.end = end
    this.#position = start
  }

  get position(): number {
    return this.#position
  }

  /** Seeks to a position from 0 to `end`. */
  set position(position: number) {
    if (!(position >= 0 && position <= this.end))
      throw new CorruptBytes(`position ${position} is out of bounds for ${this.end} bytes`)
    this.#position = position
  }

  get remaining(): number {
    return this.end - this.#position
  }

  u8(): number {
    if (this.#position >= this.end) throw this.#endError(1)
    return this.source[this.#position++] as number
  }

  u32le(): number {
    return int32At(this.source, this.#advance(4)) >>> 0
  }

  f64(): number {
    const at = this.#advance(8)
    return this.#view === undefined ? this.#copiedF64(at) : this.#view.getFloat64(at, true)
  }

  /** Copying is cheaper than creating a DataView of the source, unless the message has many floats. */
  #copiedF64(at: number): number {
    const { source } = this
    if (++this.#copiedFloatCount === COPIED_FLOATS_MAX)
      this.#view = new DataView(source.buffer, source.byteOffset, source.length)
    numberView.setInt32(0, int32At(source, at), true)
    numberView.setInt32(4, int32At(source, at + 4), true)
    return numberView.getFloat64(0, true)
  }

  /**
   * Reads a variable-length integer (LEB128). Only the shortest encoding is accepted, so that equal values have equal
   * bytes.
   */
  varuint(): number {
    const first = this.u8()
    return first < 128 ? first : this.#longVaruint(first)
  }

  #longVaruint(first: number): number {
    const { source } = this
    let value = first & 127
    let scale = 128
    for (let i = 0; i < 7; i++) {
      const byte = source[this.#advance(1)] as number
      value += (byte & 127) * scale
      scale *= 128
      if (byte > 127) continue
      if (byte === 0 || value > Number.MAX_SAFE_INTEGER) break
      return value
    }
    throw new CorruptBytes('varuint is not in its shortest form, or too large')
  }

  skip(byteCount: number): void {
    this.#advance(byteCount)
  }

  /** A view of the next bytes, not a copy. */
  bytes(byteCount: number): Uint8Array {
    const start = this.#advance(byteCount)
    return this.source.subarray(start, start + byteCount)
  }

  /**
   * Reads what {@link ByteWriter.lenBytes} wrote, without copying. Throws CorruptBytes if the length exceeds
   * `maxLength`.
   */
  lenBytes(maxLength: number): Uint8Array {
    return this.bytes(this.#readLength(maxLength))
  }

  /** Like {@link lenBytes}, but returns a copy. Returns undefined if there are no bytes. */
  copiedLenBytes(maxLength: number): Uint8Array | undefined {
    const length = this.#readLength(maxLength)
    if (length === 0) return undefined
    if (length > SHORT_COPY_BYTES_MAX) return new Uint8Array(this.bytes(length))
    const start = this.#advance(length)
    const copy = new Uint8Array(length)
    for (let i = 0; i < length; i++) copy[i] = this.source[start + i] as number
    return copy
  }

  /** Like {@link lenBytes}, but returns a reader of the bytes, which is cheaper to create than a view. */
  nested(): ByteReader {
    const start = this.#advance(this.varuint())
    return new ByteReader(this.source, start, this.#position)
  }

  ascii(): string {
    const length = this.u8()
    const start = this.#advance(length)
    const source = this.source
    if (!isAscii(source, start, start + length)) throw new CorruptBytes(`text ${NOT_ASCII_MESSAGE}`)
    if (length === GENERATED_ID_LENGTH) return decodeGeneratedId(source, start)
    if (length <= FLAT_STRING_LENGTH_MAX) return decodeShortAscii(source, start, length)
    return native.latin1Slice.call(source, start, start + length)
  }

  /** Like `ascii()`, but avoids an allocation by returning `known` if the string equals it. */
  asciiLike(known: string): string {
    const { length } = known
    const start = this.#position
    if (this.source[start] !== length || this.end - start <= length) return this.ascii()
    for (let i = 0; i < length; i++)
      if (this.source[start + 1 + i] !== known.charCodeAt(i)) return this.ascii()
    this.#position = start + 1 + length
    return known
  }

  /** Reads what {@link ByteWriter.utf8} wrote. Throws CorruptBytes for invalid UTF-8 or more than `maxLength` bytes. */
  utf8(maxLength: number): string {
    const length = this.#readLength(maxLength)
    const start = this.#advance(length)
    return utf8Of(this.source, start, start + length)
  }

  #readLength(maxLength: number): number {
    const length = this.varuint()
    if (length > maxLength) throw new CorruptBytes(`length ${length} exceeds the limit of ${maxLength}`)
    return length
  }

  /** Advances the position and returns the previous position. */
  #advance(byteCount: number): number {
    const start = this.#position
    // Not `byteCount > remaining`, so that NaN fails as well.
    if (!(byteCount >= 0 && byteCount <= this.end - start)) throw this.#endError(byteCount)
    this.#position = start + byteCount
    return start
  }

  #endError(byteCount: number): CorruptBytes {
    return new CorruptBytes(
      `expected ${byteCount} bytes at position ${this.#position}, but the data ends at ${this.end}`,
    )
  }
}

/** Bytes [start, end) as text; throws {@link CorruptBytes} if they are not UTF-8. */
export function utf8Of(source: Uint8Array, start = 0, end = source.length): string {
  // Only the native decoder throws for a range that is out of bounds.
  const isInBounds = start >= 0 && start <= end && end <= source.length
  if (end - start <= FLAT_STRING_LENGTH_MAX && isInBounds && isAscii(source, start, end))
    return decodeShortAscii(source, start, end - start)
  const text = native.utf8Slice.call(source, start, end)
  // The decoder replaces invalid bytes by U+FFFD, which a valid text may contain, too.
  if (text.includes('\ufffd') && !sameBytes(Buffer.from(text), source, start, end)) {
    throw new CorruptBytes('text is not UTF-8')
  }
  return text
}

function isAscii(source: Uint8Array, start: number, end: number): boolean {
  let seen = 0
  for (let i = start; i < end; i++) seen |= source[i] as number
  return seen < 128
}

function sameBytes(bytes: Uint8Array, source: Uint8Array, start: number, end: number): boolean {
  return bytes.length === end - start && Buffer.compare(bytes, source.subarray(start, end)) === 0
}

/**
 * Fast path for generated IDs. One fromCharCode call is twice as fast as a native slice, and the result hashes faster.
 */
function decodeGeneratedId(b: Uint8Array, i: number): string {
  // biome-ignore format: a table
  return String.fromCharCode(
    b[i] as number, b[i + 1] as number, b[i + 2] as number, b[i + 3] as number, b[i + 4] as number, b[i + 5] as number,
    b[i + 6] as number, b[i + 7] as number, b[i + 8] as number, b[i + 9] as number, b[i + 10] as number, b[i + 11] as number,
    b[i + 12] as number, b[i + 13] as number, b[i + 14] as number, b[i + 15] as number, b[i + 16] as number, b[i + 17] as number,
    b[i + 18] as number, b[i + 19] as number, b[i + 20] as number, b[i + 21] as number,
  )
}

/** Fast path for up to FLAT_STRING_LENGTH_MAX characters. */
function decodeShortAscii(b: Uint8Array, start: number, length: number): string {
  let text = ''
  let i = start
  const end = start + length
  for (; i + 4 <= end; i += 4) {
    text += String.fromCharCode(b[i] as number, b[i + 1] as number, b[i + 2] as number, b[i + 3] as number)
  }
  for (; i < end; i++) text += String.fromCharCode(b[i] as number)
  return text
}

/**
 * Reads the item count of a list. Throws CorruptBytes if the count exceeds `max`, or if that many items of `bytesEach`
 * bytes cannot fit in the remaining input.
 */
export function readCount(reader: ByteReader, max: number, bytesEach: number): number {
  const count = reader.varuint()
  if (count > max) throw new CorruptBytes(`count ${count} exceeds the limit of ${max}`)
  if (count * bytesEach > reader.remaining)
    throw new CorruptBytes(`count ${count} does not fit in the remaining ${reader.remaining} bytes`)
  return count
}

// --- Ids as hex text, and as bytes on the wire and on disk.

const HEX_BY_BYTE: readonly string[] = Array.from({ length: 256 }, (_, byte) =>
  byte.toString(16).padStart(2, '0'),
)

/** Two lower-case digits for each byte. */
export function hexOf(bytes: Uint8Array): string {
  let text = ''
  for (let i = 0; i < bytes.length; i++) text += HEX_BY_BYTE[bytes[i] as number] as string
  return text
}

/**
 * Writes a hex string from {@link hexOf} as `length` bytes. Throws RangeError for a wrong length or an invalid digit.
 */
export function writeHex(out: ByteWriter, text: string, length: number): void {
  if (text.length !== length * 2) throw new RangeError(`"${text}" is not ${length} bytes in hex`)
  for (let i = 0; i < text.length; i += 2) {
    const byte = hexDigitValue(text.charCodeAt(i)) * 16 + hexDigitValue(text.charCodeAt(i + 1))
    if (!(byte >= 0)) throw new RangeError(`"${text}" is not hex`)
    out.u8(byte)
  }
}

/** Returns NaN if the character is not a lower-case hex digit. */
function hexDigitValue(code: number): number {
  if (code >= 48 && code <= 57) return code - 48
  return code >= 97 && code <= 102 ? code - 87 : Number.NaN
}

export function readHex(reader: ByteReader, length: number): string {
  return hexOf(reader.bytes(length))
}

// --- Bytes within JSON.

export function toBase64(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('base64')
}

export function fromBase64(text: string): Uint8Array {
  return new Uint8Array(Buffer.from(text, 'base64'))
}

// --- Order-preserving number encoding for store keys. Comparing the bytes as unsigned values gives the numeric order.
// `readSortableF64` throws CorruptBytes, because its input may come from a damaged disk.

/** Writes 8 bytes at `at` and returns the next position. Accepts any number except NaN, and encodes -0 as 0. */
export function writeSortableF64(out: Uint8Array, at: number, value: number): number {
  if (Number.isNaN(value)) throw new RangeError('Cannot encode NaN as a sort key.')
  scratch.setFloat64(0, value + 0) // -0 + 0 is 0
  const high = scratch.getUint32(0)
  const low = scratch.getUint32(4)
  // IEEE 754 sorts by its bits except for the sign: positive numbers get the top bit, negative ones are inverted.
  return high >= SIGN_BIT
    ? writeUint32Pair(out, at, ~high >>> 0, ~low >>> 0)
    : writeUint32Pair(out, at, high + SIGN_BIT, low)
}

export function readSortableF64(bytes: Uint8Array, at: number): number {
  const high = readUint32BE(bytes, at)
  const low = readUint32BE(bytes, at + 4)
  scratch.setUint32(0, high >= SIGN_BIT ? high - SIGN_BIT : ~high)
  scratch.setUint32(4, high >= SIGN_BIT ? low : ~low)
  return scratch.getFloat64(0)
}

/** Like `readSortableF64`, for a string with one character for each byte. */
export function sortableF64At(text: string, at: number): number {
  for (let i = 0; i < 8; i++) textScratch[i] = text.charCodeAt(at + i)
  return readSortableF64(textScratch, 0)
}

const textScratch = new Uint8Array(8)
const SIGN_BIT = 0x8000_0000
const scratch = new DataView(new ArrayBuffer(8))

function writeUint32Pair(out: Uint8Array, at: number, high: number, low: number): number {
  if (!(at >= 0 && at + 8 <= out.length))
    throw new RangeError(`Cannot write 8 bytes at position ${at} of ${out.length}.`)
  out[at] = high >>> 24
  out[at + 1] = high >>> 16
  out[at + 2] = high >>> 8
  out[at + 3] = high
  out[at + 4] = low >>> 24
  out[at + 5] = low >>> 16
  out[at + 6] = low >>> 8
  out[at + 7] = low
  return at + 8
}

function readUint32BE(bytes: Uint8Array, at: number): number {
  if (!(at >= 0 && at + 4 <= bytes.length))
    throw new CorruptBytes(`cannot read 4 bytes at position ${at} of ${bytes.length}`)
  const top = bytes[at] as number
  const rest =
    ((bytes[at + 1] as number) << 16) | ((bytes[at + 2] as number) << 8) | (bytes[at + 3] as number)
  return top * 0x100_0000 + rest
}

// --- Bytes as Latin-1 strings, which sort like the bytes and can be used as map keys.

/** This method is missing from @types/node. It works on any Uint8Array. */
const { latin1Slice } = Buffer.prototype as unknown as { latin1Slice(start: number, end: number): string }

export function toLatin1(bytes: Uint8Array): string {
  return latin1Slice.call(bytes, 0, bytes.length)
}

export function fromLatin1(text: string): Uint8Array {
  const bytes = new Uint8Array(text.length)
  if (text.length > 64) Buffer.from(bytes.buffer).write(text, 'latin1')
  else for (let at = 0; at < text.length; at++) bytes[at] = text.charCodeAt(at)
  return bytes
}

/** Returns a plain Uint8Array view of the bytes. Callers expect slice() to copy, but Buffer's slice() does not. */
export function plainBytes(bytes: Uint8Array): Uint8Array {
  return new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.byteLength)
}
