/** String utilities. */

// --- Truncation in the middle, because the start and end of a log or error are the most informative parts.

export const TRUNCATION_MARKER = '\n[...]\n'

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

export function jsonByteLength(value: unknown): number {
  return new TextEncoder().encode(JSON.stringify(value)).length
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
  return text.toWellFormed().replace(UNPRINTABLE, escapeCharacter)
}

/** Escapes the characters that control a terminal, but keeps tabs and line feeds. JSON text keeps its value. */
export function withoutControls(text: string): string {
  return text.replace(/[^\P{Cc}\t\n]/gu, escapeCharacter)
}

function escapeCharacter(char: string): string {
  return SHORT_ESCAPES[char] ?? `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`
}

/** Formats a timestamp for engine messages, with millisecond precision. */
export function iso(at: number): string {
  return new Date(Math.round(at)).toISOString()
}
