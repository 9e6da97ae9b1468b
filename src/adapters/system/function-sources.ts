/**
 * Reads the source of the functions on a call stack from their files. A file is ignored if a loader has transformed it,
 * or if a deploy has replaced it. The debugger could read every function, but detaching it deletes the coverage
 * counters of the whole process.
 */

import { createHash } from 'node:crypto'
import { readFileSync, statSync } from 'node:fs'
import { performance } from 'node:perf_hooks'
import type { CallStack } from './call-stack.ts'

export interface Caller {
  /** The source of the calling function. */
  readonly source: string
  /** The rest of that source, from the name of the called method on. */
  readonly call: string
}

/** The cache is cleared when it holds this many calls. */
const CACHED_CALLS_MAX = 2000
const LINE_END = /\r\n|[\n\r\u2028\u2029]/g
/** Strings, comments and regular expressions are matched whole, so that their brackets do not count. */
const TOKEN =
  /(['"])(?:(?!\1)[^\\\n]|\\.)*\1|`(?:[^\\`]|\\.)*`|\/\/[^\n]*|\/\*.*?\*\/|(?<=(?:[(,=:!&|?>]|return) ?)\/(?:[^\\/\n]|\\.)+\/|\n[ \t]*(?=[^\s/])|[()[\]{},;]/gs

const callers = new Map<string, Caller | undefined>()

/** Returns the readable functions on the stack, innermost first. */
export function callersOf(stack: CallStack): Caller[] {
  if (callers.size > CACHED_CALLS_MAX) callers.clear()
  const scripts = new Map<string, string | undefined>()
  return stack.flatMap(frame => {
    const id = callSiteId(frame)
    if (id === undefined) return []
    if (!callers.has(id)) {
      const hash = frame.getScriptHash()
      if (!scripts.has(hash)) scripts.set(hash, readScript(frame))
      callers.set(id, findCaller(scripts.get(hash), frame))
    }
    return callers.get(id) ?? []
  })
}

/** Identifies a call by its position and by the contents of its script. Undefined if the runtime does not report them. */
export function callSiteId(frame: NodeJS.CallSite): string | undefined {
  const hash = frame.getScriptHash?.()
  return hash ? `${hash} ${frame.getPosition()}` : undefined
}

function readScript(frame: NodeJS.CallSite): string | undefined {
  const name = frame.getFileName()
  if (!name || name.startsWith('node:')) return undefined
  try {
    const path = name.startsWith('file:') ? new URL(name) : name
    const text = readFileSync(path, 'utf8').replace(/^\ufeff/, '')
    if (createHash('sha256').update(text).digest('hex') === frame.getScriptHash()) return text
    // Node.js replaces types with spaces, which changes the hash but preserves all positions.
    return /\.[cm]?ts(?:\?|$)/.test(name) && statSync(path).ctimeMs < performance.timeOrigin
      ? text
      : undefined
  } catch {
    // The file no longer exists, or may not be read.
    return undefined
  }
}

function findCaller(script: string | undefined, frame: NodeJS.CallSite): Caller | undefined {
  if (script === undefined) return undefined
  const lineStarts = [0, ...Array.from(script.matchAll(LINE_END), end => end.index + end[0].length)]
  const offsetOf = (line: number | null, column: number | null): number =>
    (lineStarts[(line ?? 0) - 1] ?? Number.NaN) + (column ?? 1) - 1
  const call = frame.getPosition()
  // A loader has moved the code.
  const isMoved = offsetOf(frame.getLineNumber(), frame.getColumnNumber()) !== call
  if (isMoved || call >= (lineStarts[frame.getLineNumber() ?? 0] ?? script.length)) return undefined
  const line = frame.getEnclosingLineNumber()
  const start = offsetOf(line, frame.getEnclosingColumnNumber())
  const indent = script.slice(offsetOf(line, 1)).search(/\S/)
  // Copy the text, because a slice would retain the whole script.
  const source = Buffer.from(functionText(script.slice(start), call - start, indent)).toString()
  return { source, call: source.slice(call - start) }
}

/**
 * Returns the function with which `text` starts, and which contains the offset `call`. The function also ends at a line
 * that is indented no further than its first line. A result that is too short can only block a run unnecessarily.
 */
export function functionText(text: string, call: number, indent: number): string {
  let depth = 0
  for (const { 0: token, index } of text.matchAll(TOKEN)) {
    if ('([{'.includes(token)) depth++
    else if (')]}'.includes(token)) depth--
    const isOutdented = token.startsWith('\n') && token.length - 1 <= indent
    if (index > call && (depth < 0 || isOutdented || (depth === 0 && '},;'.includes(token))))
      return text.slice(0, index)
  }
  return text
}
