/** Parses numbers, durations and JSON from the command line; and the errors that end a command, with its exit codes. */

import { isCarillonError } from '../errors.ts'
import { readJson } from '../lib/json.ts'
import { parseDuration } from '../model/task/schedule/duration.ts'

export const EXIT = { done: 0, failed: 1, usage: 2, unreachable: 3 } as const

/** An error that ends the command, in the CLI's own words. */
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

/** An invalid value from the user. */
export function wrongUse(message: string): CliError {
  return new CliError(EXIT.usage, 'INVALID', message)
}

export function numberOf(text: string, flag: string, least: number, most: number): number {
  const value = /^-?\d+$/.test(text.trim()) ? Number(text) : Number.NaN
  if (value >= least && value <= most) return value
  throw wrongUse(`${flag} is '${text}'. Expected an integer from ${least} to ${most}.`)
}

/** Milliseconds of '10m', '1h30m', 'PT10M'. A number without a unit is refused, as it could mean seconds. */
export function durationOf(text: string, flag: string, parse = parseDuration): number {
  if (/^\d+$/.test(text))
    throw wrongUse(`${flag} needs a time unit, but got '${text}'. Did you mean ${text}s?`)
  try {
    return parse(text, flag)
  } catch (error) {
    // A program may write a number.
    if (isCarillonError(error)) throw wrongUse(error.message.replace(', or milliseconds from 0', ''))
    throw error
  }
}

/** The value of a JSON text; `what` names the flag or file in errors. */
export function jsonOf(text: string, what: string): unknown {
  try {
    return readJson(text, what)
  } catch (error) {
    if (!isCarillonError(error)) throw error
    if (!(error.cause instanceof SyntaxError))
      throw wrongUse(error.field === what ? error.message : `${what}: ${error.message}`)
    throw wrongUse(
      `${error.message}${what === '--payload' || what === 'value' ? quotesFor(text.trim()) : ''}`,
    )
  }
}

/** Advice for quotes that the shell has removed. */
function quotesFor(text: string): string {
  if (/^\{[^"]*$/.test(text))
    return ' (put double quotes around JSON keys and strings, and single quotes around the whole value: \'{"to":"ann"}\')'
  return /^[^[{"]/.test(text) ? ' (a JSON string needs its own double quotes, like \'"text"\')' : ''
}

/** "1 task", "2 tasks". */
export function counted(count: number, what: string): string {
  return `${count} ${what}${count === 1 ? '' : 's'}`
}

/** Without undefined fields. */
export function given(fields: Record<string, unknown>): Record<string, unknown> {
  return Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== undefined))
}
