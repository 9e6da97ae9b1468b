/**
 * String utilities. External text is decoded strictly, because replacing invalid bytes with U+FFFD would silently
 * change a name or a path. The error gives the position of the first invalid byte.
 */

import { CarillonError } from '../errors.ts'

const decoder = new TextDecoder('utf-8', { fatal: true })

/**
 * The text, without a byte order mark. Throws INVALID for bytes that are not UTF-8; `what` names the text in the error, as
 * in 'the body'.
 */
export function textOfBytes(bytes: Uint8Array, what: string): string {
  if (detectUtf16(bytes) !== undefined) throw encodingError(what, 'it looks like UTF-16')
  try {
    return decoder.decode(bytes)
  } catch {
    throw encodingError(what, describeInvalidByte(bytes))
  }
}

function encodingError(what: string, why: string): CarillonError {
  return new CarillonError('INVALID', `${what} is not UTF-8 (${why}). Save or send it as UTF-8.`, {
    field: what,
  })
}

/** Decodes a file as UTF-8 or UTF-16. PowerShell and Excel write UTF-16. */
export function textOfFile(bytes: Uint8Array, what: string): string {
  return utf16Text(bytes, what) ?? textOfBytes(bytes, what)
}

/**
 * Decodes a file of independent lines. In a line that is not valid UTF-8, each non-ASCII byte becomes a lone surrogate.
 * Callers can then reject only that line, using {@link firstInvalidByte}.
 */
export function decodeFileLeniently(bytes: Uint8Array, what: string): string {
  const text = utf16Text(bytes, what)
  if (text !== undefined) return text
  try {
    return decoder.decode(bytes)
  } catch {
    const lines: string[] = []
    for (let at = 0; at <= bytes.length; ) {
      const newline = bytes.indexOf(0x0a, at)
      const end = newline < 0 ? bytes.length : newline
      lines.push(decodeLineLeniently(bytes.subarray(at, end)))
      at = end + 1
    }
    return lines.join('\n')
  }
}

function decodeLineLeniently(bytes: Uint8Array): string {
  try {
    return decoder.decode(bytes)
  } catch {
    return Array.from(bytes, byte => String.fromCharCode(byte < 0x80 ? byte : INVALID_BYTE_BASE + byte)).join(
      '',
    )
  }
}

/** Invalid bytes are mapped to lone surrogates, which never occur in valid text. */
const INVALID_BYTE_BASE = 0xdc00

/** Returns the first undecodable byte of a line in hexadecimal, or undefined if the line was valid UTF-8. */
export function firstInvalidByte(line: string): string | undefined {
  const found = /(?<![\ud800-\udbff])[\udc80-\udcff]/.exec(line)?.[0]
  return found === undefined
    ? undefined
    : (found.charCodeAt(0) - INVALID_BYTE_BASE).toString(16).toUpperCase()
}

function utf16Text(bytes: Uint8Array, what: string): string | undefined {
  const encoding = detectUtf16(bytes)
  if (encoding === undefined) return undefined
  try {
    return new TextDecoder(encoding, { fatal: true }).decode(bytes)
  } catch {
    throw encodingError(what, 'it looks like damaged UTF-16')
  }
}

/** Detects UTF-16 from the byte order mark, or from a zero byte in the first character. */
function detectUtf16([first, second]: Uint8Array): 'utf-16le' | 'utf-16be' | undefined {
  if (first === undefined || second === undefined) return undefined
  if ((first === 0xff && second === 0xfe) || second === 0) return 'utf-16le'
  return (first === 0xfe && second === 0xff) || first === 0 ? 'utf-16be' : undefined
}

function describeInvalidByte(bytes: Uint8Array): string {
  // Binary search for the shortest invalid prefix. A prefix that ends in the middle of a character counts as valid.
  let right = 0
  let wrong = bytes.length
  while (wrong - right > 1) {
    const middle = (right + wrong) >> 1
    if (isValidUtf8Prefix(bytes.subarray(0, middle))) right = middle
    else wrong = middle
  }
  const at = startOfCharacter(bytes, right)
  let line = 1
  for (let i = 0; i < at; i++) if (bytes[i] === 0x0a) line++
  return `byte ${(bytes[at] as number).toString(16).toUpperCase().padStart(2, '0')} in line ${line}`
}

/**
 * Returns the start of a multi-byte sequence that is incomplete at `end`, or else `end`. In Latin-1 input, that lead
 * byte is the invalid one.
 */
function startOfCharacter(bytes: Uint8Array, end: number): number {
  for (let at = end - 1; at >= Math.max(0, end - 3); at--) {
    const byte = bytes[at] as number
    if (byte < 0x80) return end
    const length = byte >= 0xf0 ? 4 : byte >= 0xe0 ? 3 : byte >= 0xc0 ? 2 : 0
    if (length > 0) return length > end - at ? at : end
  }
  return end
}

function isValidUtf8Prefix(bytes: Uint8Array): boolean {
  try {
    new TextDecoder('utf-8', { fatal: true }).decode(bytes, { stream: true })
    return true
  } catch {
    return false
  }
}

// --- Truncation in the middle, because the start and end of a log or error are the most informative parts.

const TRUNCATION_MARKER = '\n[...]\n'

/**
 * Truncates the string so that its JSON encoding, including quotes, fits in `bytesMax` UTF-8 bytes. Returns '' if
 * nothing fits.
 */
export function truncateMiddle(text: string, bytesMax: number): string {
  let cut = text
  let bytes = jsonByteLength(cut)
  // Characters differ in byte size, so repeat the proportional truncation until the string fits.
  for (let length = text.length; bytes > bytesMax; bytes = jsonByteLength(cut)) {
    length = Math.floor((length * bytesMax) / bytes) - TRUNCATION_MARKER.length
    if (length < 2) return ''
    const half = length >> 1
    cut = `${text.slice(0, half)}${TRUNCATION_MARKER}${text.slice(-half)}`.toWellFormed()
  }
  return cut
}

export function jsonByteLength(text: string): number {
  return new TextEncoder().encode(JSON.stringify(text)).length
}

/**
 * Abbreviates a node ID for display. Mesh node IDs share a prefix, so their end is used. A standalone node has a store
 * ID of 32 hex digits, whose start is used. CLI commands accept both forms.
 */
export function shortNode(node: string): string {
  return /^[0-9a-f]{32}$/.test(node) ? node.slice(0, 8) : node.slice(-8)
}

/** A valid display name for a node, usually its host or dyno name. */
export const NODE_NAME = /^[\w.:-]{1,64}$/

/**
 * Maps node IDs to unambiguous display names by appending the short ID to duplicates. Returns an empty map if all nodes
 * share one name.
 */
export function distinctNames(names: ReadonlyMap<string, string>): ReadonlyMap<string, string> {
  const byName = Map.groupBy(names, ([, name]) => name)
  if (byName.size === 1 && names.size > 1) return new Map()
  const isShared = (name: string): boolean => (byName.get(name)?.length ?? 0) > 1
  return new Map(
    [...names].map(([node, name]) => [node, isShared(name) ? `${name} (${shortNode(node)})` : name]),
  )
}

export interface NamedNode {
  readonly node: string
  readonly name?: string | undefined
}

/**
 * Returns a node's display name. `worker` is the process that ran an attempt. If its host differs from the node's
 * current name, which is possible with a database store, the short ID is used.
 */
export type NodeNamer = (node: string, worker?: string) => string

export function nodeText({ node, name }: NamedNode): string {
  return name ?? shortNode(node)
}

export function nodeNamer(nodes: readonly NamedNode[] = []): NodeNamer {
  return (node, worker = '') => {
    const name = nodes.find(each => each.node === node)?.name
    const isSame = worker === '' || worker.startsWith(`${name?.split(' ')[0]}/`)
    return nodeText({ node, name: isSame ? name : undefined })
  }
}

/** On a shared database, an attempt's node is only its scheduler. The worker's name tells which instance ran it. */
export function meshNamer(
  mesh: { readonly stores: readonly NamedNode[]; readonly isKeptOnce?: true } | null | undefined,
): NodeNamer {
  const nameOf = nodeNamer(mesh?.stores)
  return mesh?.isKeptOnce === true ? (node, worker) => worker?.split('/')[0] || nameOf(node) : nameOf
}

// --- Escaping of control and bidirectional characters, so that text from handlers and users cannot manipulate the
// terminal.

/** C0, DEL, C1, line and paragraph separators, and the marks that change direction. */
// biome-ignore lint/suspicious/noControlCharactersInRegex: those are what is looked for
const UNPRINTABLE = /[\u0000-\u001f\u007f-\u009f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ufeff]/g
const PRINTABLE_ASCII_PATTERN = /^[\x20-\x7e]*$/
const SHORT_ESCAPES: Readonly<Record<string, string>> = { '\n': '\\n', '\r': '\\r', '\t': '\\t' }

export function printable(text: string): string {
  if (PRINTABLE_ASCII_PATTERN.test(text)) return text
  return text
    .toWellFormed()
    .replace(
      UNPRINTABLE,
      char => SHORT_ESCAPES[char] ?? `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`,
    )
}

/** Formats a timestamp for engine messages, with millisecond precision. */
export function iso(at: number): string {
  return new Date(Math.round(at)).toISOString()
}
