/** Checks files for markers of unfinished work, skipped tests and machine-specific paths. */

import { mask } from './source.ts'

/** Markers of unfinished work. They are concatenated so that this file passes the check. */
const LEFT_OVER = new RegExp(`\\b(?:${['TO' + 'DO', 'FIX' + 'ME', 'XX' + 'X', 'HA' + 'CK'].join('|')})\\b`)

/** Absolute paths below someone's home or work folder; not the same names inside a relative path or an address. */
const MACHINE_PATH = /(?<![\w.~*@)}\]>/-])\/(?:work|root|home|Users)\/[\w.]|\b[A-Z]:\\Users\\/

const LEFT_OUT =
  /\b(?:test|it|describe|suite|bench)\s*(?:\.\s*\w+\s*)*\.\s*(?:skip|only|todo)\b|\bx(?:it|test|describe)\s*\(/

export function leftOverViolations(path: string, text: string): string[] {
  return eachLine(path, text, LEFT_OVER)
}

export function machinePathViolations(path: string, text: string): string[] {
  return eachLine(path, text, MACHINE_PATH)
}

/** Finds skipped, focused and placeholder tests, which would let a partial run pass as a full run. */
export function leftOutViolations(path: string, text: string): string[] {
  return eachLine(path, mask(text), LEFT_OUT)
}

function eachLine(path: string, text: string, pattern: RegExp): string[] {
  return text
    .split('\n')
    .map((line, i) => ({ match: pattern.exec(line), number: i + 1 }))
    .filter(({ match }) => match !== null)
    .map(({ match, number }) => `${path}:${number} has ${match![0].trim()}`)
}
