/** Reads the files that a step writes. Steps write to files because `process.exit()` can truncate output to a pipe. */

import { closeSync, openSync, readFileSync } from 'node:fs'
import { StringDecoder } from 'node:string_decoder'

const POLL_MS = 200
/** In order of preference, because passing tests can also log errors. */
const FAILURE_PATTERNS = [/\b(?:FAILED|ESCAPED)\b|\berror TS\d/, /Error\b/]
const EXCERPT_LINES = 15
const LINE_LENGTH_MAX = 400

/** Creates `file` and reports each line that is appended. The returned function reports the rest and stops. */
export function followLines(file: string, onLine: (line: string) => void): () => void {
  const descriptor = openSync(file, 'w+')
  const decoder = new StringDecoder()
  let partialLine = ''
  const read = (): void => {
    const lines = (partialLine + decoder.write(readFileSync(descriptor))).split('\n')
    partialLine = lines.pop() as string
    for (const line of lines) onLine(line)
  }
  const timer = setInterval(read, POLL_MS)
  return () => {
    clearInterval(timer)
    read()
    closeSync(descriptor)
    if (partialLine !== '') onLine(partialLine)
  }
}

/** Shortens the output of a failed script to its first error and its last lines. */
export function failureExcerpt(output: readonly string[]): string[] {
  const lines = output.filter(line => line.trim() !== '').map(line => line.slice(0, LINE_LENGTH_MAX))
  const first = FAILURE_PATTERNS.map(pattern => lines.findIndex(line => pattern.test(line))).find(
    at => at >= 0,
  )
  if (first === undefined || lines.length - first <= 2 * EXCERPT_LINES) return lines.slice(-2 * EXCERPT_LINES)
  return [...lines.slice(first, first + EXCERPT_LINES), '...', ...lines.slice(-EXCERPT_LINES)]
}
