/**
 * Tokenizes crontab lines into variables, time fields, commands and standard input. The rules follow entry.c, env.c and
 * do_command.c of Vixie cron, including the exact handling of `\%`. Every function runs in time linear in the line
 * length.
 */

import { hash32 } from '../../../lib/hash.ts'
import { CRON_MACROS, PATTERN_LENGTH_MAX, withShortNames } from '../schedule/cron.ts'

export const MACROS: ReadonlyMap<string, string> = new Map([...CRON_MACROS, ['@every_minute', '* * * * *']])

/** Splits a file into at most `max` lines and strips the byte order mark. CR ends a line only in a file without LF. */
export function splitLines(file: string, max: number): string[] {
  const text = file.includes('\n') ? file : file.replaceAll('\r', '\n')
  const lines: string[] = []
  for (let at = text.startsWith('\ufeff') ? 1 : 0; at < text.length && lines.length < max; ) {
    const newline = text.indexOf('\n', at)
    const end = newline < 0 ? text.length : newline
    lines.push(text.slice(at, text[end - 1] === '\r' && end > at ? end - 1 : end))
    at = end + 1
  }
  return lines
}

export function isBlankOrComment(line: string): boolean {
  const text = trimLeadingBlanks(line)
  return text.trim() === '' || text.startsWith('#')
}

/** Removes leading spaces and tabs, which are the only word separators in a crontab. */
export function trimLeadingBlanks(line: string): string {
  let at = 0
  while (isBlank(line.charCodeAt(at))) at++
  return line.slice(at)
}

/** Splits off up to `count` words, and returns them with the rest of the line. */
export function splitWords(line: string, count: number): { taken: string[]; rest: string } {
  const taken: string[] = []
  let at = 0
  while (isBlank(line.charCodeAt(at))) at++
  while (taken.length < count && at < line.length) {
    const start = at
    while (at < line.length && !isBlank(line.charCodeAt(at))) at++
    taken.push(line.slice(start, at))
    while (isBlank(line.charCodeAt(at))) at++
  }
  return { taken, rest: line.slice(at) }
}

function isBlank(code: number): boolean {
  return code === 32 || code === 9
}

/** Matches the `name =` part of a variable assignment. The name may be quoted. */
const VARIABLE_ASSIGNMENT_PATTERN = /^[ \t]*(?:"([^"=]*)"|'([^'=]*)'|([^\s"'=][^\s=]*))[ \t]*=/

/** Parses a variable assignment. Returns an error message if it is malformed, or undefined for any other line. */
export function parseVariable(line: string): { name: string; value: string } | string | undefined {
  const match = VARIABLE_ASSIGNMENT_PATTERN.exec(line)
  if (match === null) return undefined
  const name = match[1] ?? match[2] ?? match[3] ?? ''
  if (name.length > 255 || !/^[A-Za-z_][\w.-]*$/.test(name)) {
    return "sets a variable with an invalid name. Use only letters, digits and '_.-'"
  }
  const text = trimLeadingBlanks(line.slice(match[0].length))
  const quote = text[0]
  if (quote !== '"' && quote !== "'") return { name, value: text.trimEnd() }
  const end = text.indexOf(quote, 1)
  if (end < 0) return `sets ${name} to a value with no closing quote`
  if (text.slice(end + 1).trim() !== '')
    return `has text after the closing quote of ${name}. Put comments on a separate line`
  return { name, value: text.slice(1, end) }
}

export interface CronCommand {
  readonly command: string
  readonly stdin?: string
  /** The BSD flags (`-n`, `-q`, `-s`) that precede the command, as written. */
  readonly flags: string
}

/** Splits the text after the time fields and user name into flags, command and standard input. */
export function splitCommand(rest: string): CronCommand {
  const flags = /^(?:-[nqs]{1,3}[ \t]+){1,3}/.exec(rest)?.[0] ?? ''
  const text = rest.slice(flags.length)
  let command = ''
  let start = 0
  for (let at = 0; at < text.length; at++) {
    const char = text[at]
    if (char === '%') {
      return { command: command + text.slice(start, at), stdin: parseStdin(text.slice(at + 1)), flags }
    }
    if (char !== '\\') continue
    if (text[at + 1] === '%') {
      command += text.slice(start, at)
      start = at + 1
    }
    at++ // A backslash escapes only the next character, so the `%` in `\\%` still ends the command.
  }
  return { command: command + text.slice(start), flags }
}

/** Converts each `%` in the standard input to a newline, unless a backslash directly precedes it, as cron does. */
function parseStdin(text: string): string {
  const input = text.replace(/\\?%/g, found => (found === '%' ? '\n' : '%'))
  return input === '' || input.endsWith('\n') ? input : `${input}\n`
}

/** Removes trailing blanks, which sh ignores. A blank that is escaped with a backslash is preserved. */
export function trimTrailingBlanks(command: string): string {
  let end = command.length
  while (isBlank(command.charCodeAt(end - 1))) end--
  let slashes = 0
  while (command[end - 1 - slashes] === '\\') slashes++
  return command.slice(0, slashes % 2 === 1 ? end + 1 : end)
}

interface FieldRange {
  readonly low: number
  readonly high: number
  /** The three-letter names of the field's values, concatenated. */
  readonly names: string
  readonly units: string
  /** The period after which the field wraps around, such as 'hour' for the minute field. */
  readonly period: string
}

const TIME_FIELD_RANGES: readonly FieldRange[] = [
  { low: 0, high: 59, names: '', units: 'minutes', period: 'hour' },
  { low: 0, high: 23, names: '', units: 'hours', period: 'day' },
  { low: 1, high: 31, names: '', units: 'days', period: 'month' },
  { low: 1, high: 12, names: 'janfebmaraprmayjunjulaugsepoctnovdec', units: 'months', period: 'year' },
  { low: 0, high: 6, names: 'sunmontuewedthufrisat', units: 'days', period: 'week' },
]

export interface NormalizedPattern {
  readonly pattern: string
  /** Warnings about parts of the pattern that do not behave as a user might expect. */
  readonly remarks: readonly string[]
}

/**
 * Normalizes the five time fields into a pattern for model/task/schedule/cron.ts. The result is in lower case, has
 * short names and no leading zeros, and has a fixed value for each random range `a~b`. A step that is wider than its
 * field is clamped, because cron accepts such a step and matches only the first value.
 */
export function normalizePattern(
  fields: readonly string[],
  seed: string,
): NormalizedPattern | { readonly refused: string } {
  const remarks: string[] = []
  const done = resolveRandomRanges(fields, seed)
  if (!Array.isArray(done)) return done
  const narrow = done.map((field, i) => {
    const { low, high, units, period } = TIME_FIELD_RANGES[i] as FieldRange
    return field.replace(/\/(\d+)(?=,|$)/g, (step, digits: string) => {
      const size = high - low + 1
      if (Number(digits) <= size) return step
      remarks.push(
        `has a step of ${digits.slice(0, 20)} ${units}. As in cron, steps restart every ${period}, so only the first value matches. Use 'every' for a longer interval`,
      )
      return `/${size}`
    })
  })
  return { pattern: withShortNames(narrow.join(' ')), remarks }
}

function resolveRandomRanges(
  fields: readonly string[],
  seed: string,
): string[] | { readonly refused: string } {
  const done: string[] = []
  for (const [i, field] of fields.entries()) {
    const text = field.toLowerCase().replace(/(?<!\d)0+(?=\d)/g, '')
    // Skip oversized fields, because each random range hashes the whole line. The cron parser rejects them later.
    if (!text.includes('~') || text.length > PATTERN_LENGTH_MAX) {
      done.push(text)
      continue
    }
    const items = text
      .split(',')
      .map((item, j) =>
        item.includes('~')
          ? resolveRandomRange(item, TIME_FIELD_RANGES[i], hash32(seed, i * 1024 + j))
          : item,
      )
    if (items.includes(undefined)) {
      return {
        refused: `has the invalid random range '${field.slice(0, 40)}'. Use a~b or a~b/step, where a is not greater than b`,
      }
    }
    done.push(items.join(','))
  }
  return done
}

/** Picks a value from the random range `a~b`. For `a~b/step`, picks the starting offset. Both bounds are optional. */
function resolveRandomRange(item: string, range: FieldRange | undefined, hash: number): string | undefined {
  const parts = /^([a-z]{3}|\d{1,2})?~([a-z]{3}|\d{1,2})?(?:\/(\d{1,3}))?$/.exec(item)
  if (parts === null || range === undefined) return undefined
  const low = parseFieldValue(parts[1], range, range.low)
  const high = parseFieldValue(parts[2], range, range.high)
  if (low === undefined || high === undefined || low > high) return undefined
  if (parts[3] === undefined) return String(low + (hash % (high - low + 1)))
  const step = Number(parts[3])
  if (step < 1) return undefined
  return `${low + (hash % Math.min(step, high - low + 1))}-${high}/${step}`
}

function parseFieldValue(text: string | undefined, range: FieldRange, absent: number): number | undefined {
  if (text === undefined) return absent
  const at = range.names.indexOf(text)
  const value = /^\d/.test(text) ? Number(text) : at >= 0 && at % 3 === 0 ? at / 3 + range.low : -1
  const high = range.high === 6 ? 7 : range.high
  return value >= range.low && value <= high ? value : undefined
}
