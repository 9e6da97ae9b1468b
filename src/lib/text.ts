/**
 * Decodes text from outside. Replacing invalid bytes by U+FFFD would silently change a name or a path: such text is refused
 * here, with the position of the first invalid byte.
 */

import { CarillonError } from '../errors.ts'

const decoder = new TextDecoder('utf-8', { fatal: true })

/**
 * The text, without a byte order mark. Throws INVALID for bytes that are not UTF-8; `what` names the text in the error, as
 * in 'the body'.
 */
export function textOfBytes(bytes: Uint8Array, what: string): string {
  if (utf16In(bytes) !== undefined) throw refused(what, 'it looks like UTF-16')
  try {
    return decoder.decode(bytes)
  } catch {
    throw refused(what, placeOfWrong(bytes))
  }
}

function refused(what: string, why: string): CarillonError {
  return new CarillonError('INVALID', `${what} is not UTF-8 (${why}). Save or send it as UTF-8.`, {
    field: what,
  })
}

/** The same of a file, which may also be in UTF-16: PowerShell and Excel write it, and its bytes are clear. */
export function textOfFile(bytes: Uint8Array, what: string): string {
  return utf16Text(bytes, what) ?? textOfBytes(bytes, what)
}

/**
 * The text of a file whose lines stand for themselves. One that is not UTF-8 has {@link wrongByte} for each byte that is no ASCII, so that
 * who needs the line can refuse it.
 */
export function linesOfFile(bytes: Uint8Array, what: string): string {
  const text = utf16Text(bytes, what)
  if (text !== undefined) return text
  try {
    return decoder.decode(bytes)
  } catch {
    const lines: string[] = []
    for (let at = 0; at <= bytes.length; ) {
      const newline = bytes.indexOf(0x0a, at)
      const end = newline < 0 ? bytes.length : newline
      lines.push(lineOf(bytes.subarray(at, end)))
      at = end + 1
    }
    return lines.join('\n')
  }
}

function lineOf(bytes: Uint8Array): string {
  try {
    return decoder.decode(bytes)
  } catch {
    return Array.from(bytes, byte => String.fromCharCode(byte < 0x80 ? byte : WRONG + byte)).join('')
  }
}

/** Surrogates that stand alone: no text has them. */
const WRONG = 0xdc00

/** The first byte that was no UTF-8, in hexadecimal; undefined: all were. */
export function wrongByte(line: string): string | undefined {
  const found = /(?<![\ud800-\udbff])[\udc80-\udcff]/.exec(line)?.[0]
  return found === undefined ? undefined : (found.charCodeAt(0) - WRONG).toString(16).toUpperCase()
}

function utf16Text(bytes: Uint8Array, what: string): string | undefined {
  const encoding = utf16In(bytes)
  if (encoding === undefined) return undefined
  try {
    return new TextDecoder(encoding, { fatal: true }).decode(bytes)
  } catch {
    throw refused(what, 'it looks like damaged UTF-16')
  }
}

/** By its byte order mark, or by the zero beside its first letter. */
function utf16In([first, second]: Uint8Array): 'utf-16le' | 'utf-16be' | undefined {
  if (first === undefined || second === undefined) return undefined
  if ((first === 0xff && second === 0xfe) || second === 0) return 'utf-16le'
  return (first === 0xfe && second === 0xff) || first === 0 ? 'utf-16be' : undefined
}

function placeOfWrong(bytes: Uint8Array): string {
  // Bisects for the shortest invalid beginning; a letter that is cut in two is not invalid.
  let right = 0
  let wrong = bytes.length
  while (wrong - right > 1) {
    const middle = (right + wrong) >> 1
    if (beginsWell(bytes.subarray(0, middle))) right = middle
    else wrong = middle
  }
  const at = startOfLetter(bytes, right)
  let line = 1
  for (let i = 0; i < at; i++) if (bytes[i] === 0x0a) line++
  return `byte ${(bytes[at] as number).toString(16).toUpperCase().padStart(2, '0')} in line ${line}`
}

/** The start of the letter that is cut off at `end`, if there is one: in Latin-1 text the byte before it is the invalid one. */
function startOfLetter(bytes: Uint8Array, end: number): number {
  for (let at = end - 1; at >= Math.max(0, end - 3); at--) {
    const byte = bytes[at] as number
    if (byte < 0x80) return end
    const length = byte >= 0xf0 ? 4 : byte >= 0xe0 ? 3 : byte >= 0xc0 ? 2 : 0
    if (length > 0) return length > end - at ? at : end
  }
  return end
}

function beginsWell(bytes: Uint8Array): boolean {
  try {
    new TextDecoder('utf-8', { fatal: true }).decode(bytes, { stream: true })
    return true
  } catch {
    return false
  }
}

// --- Shortens a long text to its first and last parts: the beginning and the end of a log or an error tell most.

const GAP = '\n[...]\n'

/** At most `bytesMax` bytes as JSON in UTF-8, quotes included; '' if no part would fit. */
export function bothEnds(text: string, bytesMax: number): string {
  let cut = text
  let bytes = jsonBytes(cut)
  // Characters differ in size, so a text that is still too long is cut again, in proportion.
  for (let length = text.length; bytes > bytesMax; bytes = jsonBytes(cut)) {
    length = Math.floor((length * bytesMax) / bytes) - GAP.length
    if (length < 2) return ''
    const half = length >> 1
    cut = `${text.slice(0, half)}${GAP}${text.slice(-half)}`.toWellFormed()
  }
  return cut
}

export function jsonBytes(text: string): number {
  return new TextEncoder().encode(JSON.stringify(text)).length
}

/**
 * The short name of a node for people: the end of its id, by which nodes differ. One that is alone has the id of its store, 32 hex digits,
 * and is known by their beginning. Commands take either.
 */
export function shortNode(node: string): string {
  return /^[0-9a-f]{32}$/.test(node) ? node.slice(0, 8) : node.slice(-8)
}

/** What people call a node: its host, or its dyno. */
export const NODE_NAME = /^[\w.:-]{1,64}$/

/** Of nodes by their ids, the names that tell them apart. A name that all have says nothing; one that some share gets the id beside it. */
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

/** How a node is called in texts. `worker`: the process that ran an attempt there; in a database another host may have had the node then. */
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

// --- Shows control characters, and those that change the direction of a line, as escapes: texts of handlers and users must not
// control the terminal.

/** C0, DEL, C1, line and paragraph separators, and the marks that change direction. */
// biome-ignore lint/suspicious/noControlCharactersInRegex: those are what is looked for
const UNPRINTABLE = /[\u0000-\u001f\u007f-\u009f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ufeff]/g
const PLAIN = /^[\x20-\x7e]*$/
const SHORT: Readonly<Record<string, string>> = { '\n': '\\n', '\r': '\\r', '\t': '\\t' }

export function printable(text: string): string {
  if (PLAIN.test(text)) return text
  return text
    .toWellFormed()
    .replace(UNPRINTABLE, char => SHORT[char] ?? `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`)
}

/** An instant in the messages of an engine, to the millisecond. */
export function iso(at: number): string {
  return new Date(Math.round(at)).toISOString()
}
