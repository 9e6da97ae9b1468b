/** Parsers for numbers, durations and JSON on the command line, plus the CLI's error type and exit codes. */

import { isCarillonError } from '../errors.ts'
import { readJson } from '../lib/json.ts'
import { parseDuration } from '../model/task/schedule/duration.ts'

export const EXIT = { done: 0, failed: 1, usage: 2, unreachable: 3 } as const

/** An error that ends the command with a user-facing message and an exit code. */
export class CliError extends Error {
  override readonly name = 'CliError'
  readonly exit: number
  readonly code: string

  constructor(exit: number, code: string, message: string) {
    super(message)
    this.exit = exit
    this.code = code
  }
}

/** Creates the error for an invalid argument or flag. */
export function usageError(message: string): CliError {
  return new CliError(EXIT.usage, 'INVALID', message)
}

export function taskNotFoundError(id: string): CliError {
  return new CliError(
    EXIT.failed,
    'NOT_FOUND',
    `Task '${id}' was not found. List tasks with \`carillon ls\`.`,
  )
}

export function parseIntegerArg(text: string, flag: string, min: number, max: number): number {
  const value = /^-?\d+$/.test(text.trim()) ? Number(text) : Number.NaN
  if (value >= min && value <= max) return value
  throw usageError(`${flag} is '${text}'. Expected an integer from ${min} to ${max}.`)
}

/** Parses '10m', '1h30m' or 'PT10M' into milliseconds. A number without a unit is ambiguous and is rejected. */
export function parseDurationArg(text: string, flag: string, parse = parseDuration): number {
  if (/^\d+$/.test(text))
    throw usageError(`${flag} needs a time unit, but got '${text}'. Did you mean ${text}s?`)
  try {
    return parse(text, flag)
  } catch (error) {
    // Only the API accepts a plain number of milliseconds, so remove that suggestion from the message.
    if (isCarillonError(error)) throw usageError(error.message.replace(', or milliseconds from 0', ''))
    throw error
  }
}

/** Parses JSON. `what` names the flag or file in error messages. */
export function parseJsonArg(text: string, what: string): unknown {
  try {
    return readJson(text, what)
  } catch (error) {
    if (!isCarillonError(error)) throw error
    if (!(error.cause instanceof SyntaxError))
      throw usageError(error.field === what ? error.message : `${what}: ${error.message}`)
    throw usageError(
      `${error.message}${what === '--payload' || what === 'value' ? quotingHint(text.trim()) : ''}`,
    )
  }
}

/** Returns a hint if the shell appears to have stripped the quotes from a JSON value. */
function quotingHint(text: string): string {
  if (/^\{[^"]*$/.test(text))
    return ' (put double quotes around JSON keys and strings, and single quotes around the whole value: \'{"to":"ann"}\')'
  return /^[^[{"]/.test(text) ? ' (a JSON string needs its own double quotes, like \'"text"\')' : ''
}

/** Formats a count with its noun, such as "1 task" or "2 tasks". */
export function pluralize(count: number, what: string): string {
  return `${count} ${what}${count === 1 ? '' : 's'}`
}
