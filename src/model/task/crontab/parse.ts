/**
 * Parses crontab files into entries that can be scheduled. The parser is pure and never throws on bad text. It reports
 * each unusable line with its number and the reason.
 *
 * The grammar is crontab(5) of Vixie cron, with the extensions of Debian, cronie, FreeBSD and OpenBSD. The time fields
 * are parsed by model/task/schedule/cron.ts, which also accepts `L`, `5#2` and `a/step`.
 *
 * - `form: 'auto'` detects the format once for the whole file (see user-column.ts).
 * - A step that is wider than its field matches only the first value, as in cron. The line gets a warning, because
 *   users expect a step of `/90` to fire every 90 minutes.
 * - A day field that starts with `*` counts as a wildcard even if it has a step, as in Vixie cron.
 * - `6~15` picks a value from a hash of the line, so every import on every machine agrees. Cron picks a new random
 *   value each time it loads the file. `0~59/10` means every ten minutes from such an offset (OpenBSD).
 * - `@60` and `@every_second` (FreeBSD) give the seconds from the end of one run to the start of the next.
 * - `CRON_TZ` sets the time zone of the entries below it. If the zone is unknown, those entries are rejected so that
 *   they cannot fire at the wrong time. `TZ` affects only the command, as in cron.
 * - A command cannot have a trailing comment. `\%` is a literal percent sign, and any other `%` ends the command. The
 *   rest of the line is the standard input, in which each further `%` is a newline.
 */

import { isCarillonError } from '../../../errors.ts'
import { hashText } from '../ids/derived-ids.ts'
import { invalid, unknownOptionError } from '../options/invalid-input.ts'
import { parseCron } from '../schedule/cron.ts'
import { quartzInterpretation } from '../schedule/foreign/cron-fields.ts'
import { toCrontabFields } from '../schedule/foreign/translate.ts'
import { checkZone } from '../schedule/zone.ts'
import {
  type CronCommand,
  isBlankOrComment,
  MACROS,
  type NormalizedPattern,
  normalizePattern,
  parseVariable,
  splitCommand,
  splitLines,
  splitWords,
  trimLeadingBlanks,
  trimTrailingBlanks,
} from './lines.ts'
import { type CrontabForm, detectForm, isTimeField, USER_PATTERN } from './user-column.ts'

/** Maximum line length in characters. Cron daemons accept about 1,000. */
export const CRONTAB_LINE_LENGTH_MAX = 64 * 1024
/** Maximum number of lines that are parsed per file. */
export const CRONTAB_LINES_MAX = 100_000
/**
 * Maximum number of environment variables per crontab. Each entry holds a copy of the variables above it, so memory use
 * would otherwise grow quadratically.
 */
const VARIABLES_MAX = 100
const ZONES_MAX = 200
/** Maximum total list items in a file's distinct patterns. At about 20 µs each, parsing takes at most two seconds. */
const PATTERN_ITEMS_MAX = 100_000
const SHOWN_LENGTH_MAX = 200
const EVERY_SECONDS_MAX = 10 * 366 * 86_400
const RANDOM_DELAY_MINUTES_MAX = 24 * 60

/** The schedule of a crontab entry. */
type CrontabSchedule =
  | { readonly kind: 'cron'; readonly pattern: string; readonly tz: string }
  /**
   * An interval such as `@60` (60 seconds), measured from the end of the previous run. The first run is due
   * one interval after you import the crontab.
   */
  | { readonly kind: 'every'; readonly everyMs: number; readonly from: 'completion' }
  /** `@reboot`: the command runs once when the node starts. */
  | { readonly kind: 'reboot' }

/** A job parsed from one line of a crontab. */
export interface CrontabEntry {
  /** The line number, starting at 1. */
  readonly line: number
  /** The text of the line. */
  readonly text: string
  /**
   * A task id derived from the schedule, user and command. Line numbers and variables do not affect the id, and
   * identical lines get numbered ids. Editing a line changes its id, so cancel the tasks whose ids are no longer
   * in the file.
   */
  readonly id: string
  /** When the command runs. */
  readonly schedule: CrontabSchedule
  /** The shell command. */
  readonly command: string
  /** The standard input of the command: the text after the first unescaped `%`. */
  readonly stdin?: string
  /** The user name, in system crontabs only. FreeBSD's `user:group/class` is returned unchanged. */
  readonly user?: string
  /** The environment variables set above this line. As in cron, their values are not expanded. */
  readonly env: Readonly<Record<string, string>>
  /** The shell that runs the command. */
  readonly shell: string
  /**
   * Whether the job may start while its previous run is still running. The value is `skip` (do not start) if
   * the line uses OpenBSD's `-s` flag or an interval such as `@60` (every 60 seconds).
   */
  readonly overlap: 'allow' | 'skip'
  /**
   * The upper limit of the random start delay that the crontab's `RANDOM_DELAY` variable sets, in
   * milliseconds, or 0 for no delay.
   */
  readonly jitterMs: number
}

/** A crontab line that was rejected, or that behaves differently than in cron. */
interface CrontabRemark {
  /** The line number, starting at 1. */
  readonly line: number
  /** The first 200 characters of the line. */
  readonly text: string
  /** A description of the problem. */
  readonly reason: string
}

/**
 * The result of {@link parseCrontab}. Every line except blank lines and comments appears in `entries`, `variables`
 * or `refused`.
 */
export interface Crontab {
  /** The crontab format that was requested or detected. */
  readonly form: CrontabForm
  /** The jobs in the file. */
  readonly entries: readonly CrontabEntry[]
  /** The rejected lines, each with the reason. */
  readonly refused: readonly CrontabRemark[]
  /** The variable assignments in the file. */
  readonly variables: readonly { readonly line: number; readonly name: string; readonly value: string }[]
  /** Lines that were accepted but may not behave as intended. */
  readonly warnings: readonly CrontabRemark[]
}

/** Options for {@link parseCrontab}. */
export interface CrontabOptions {
  /**
   * The crontab format. With `user`, the command follows the five time fields. With `system`, a user name precedes
   * the command, as in /etc/crontab and /etc/cron.d. `auto` detects the format.
   */
  readonly form: CrontabForm | 'auto'
  /**
   * The IANA time zone of entries before the first `CRON_TZ` line. To use the machine's zone as cron does, pass
   * `Intl.DateTimeFormat().resolvedOptions().timeZone`.
   * @default 'UTC'
   */
  readonly tz?: string | undefined
}

/**
 * Parses the text of a crontab. Invalid lines are returned in `refused`. Throws `INVALID` only if `text` is not a
 * string or an option is invalid.
 * @example
 * const { entries, refused } = parseCrontab('0 3 * * * backup.sh', { form: 'user' })
 */
export function parseCrontab(text: string, options: CrontabOptions): Crontab {
  if (typeof text !== 'string') throw invalid('text', text, 'the text of a crontab')
  const requestedForm = options?.form
  if (requestedForm !== 'auto' && requestedForm !== 'user' && requestedForm !== 'system')
    throw invalid(
      'form',
      requestedForm,
      "'auto', 'user' (a command after the time) or 'system' (a user before it)",
    )
  const unknownOption = Object.keys(options).find(name => name !== 'form' && name !== 'tz')
  if (unknownOption !== undefined) throw unknownOptionError(unknownOption, unknownOption, ['form', 'tz'])
  const tz = options.tz ?? 'UTC'
  checkZone(tz)
  const lines = splitLines(text, CRONTAB_LINES_MAX + 1)
  const rest = lines.splice(CRONTAB_LINES_MAX)
  const { form, doubt } = requestedForm === 'auto' ? detectForm(lines) : { form: requestedForm }
  const reader = new CrontabReader(form, tz)
  if (doubt !== undefined) reader.warnFormatGuessed(doubt.at + 1, lines[doubt.at] ?? '', doubt.word)
  lines.forEach((line, i) => {
    reader.read(i + 1, line)
  })
  if (rest[0] !== undefined) {
    reader.reject(
      CRONTAB_LINES_MAX + 1,
      rest[0],
      `exceeds the limit of ${CRONTAB_LINES_MAX} lines. This line and all later lines are ignored`,
    )
  }
  const { entries, refused, variables, warnings } = reader
  return { form, entries, refused, variables, warnings }
}

/** Rejects the current line, with the reason as its message. This error never leaves this file. */
class RejectedLine extends Error {}

class CrontabReader {
  readonly #form: CrontabForm
  readonly entries: CrontabEntry[] = []
  readonly refused: CrontabRemark[] = []
  readonly variables: { line: number; name: string; value: string }[] = []
  readonly warnings: CrontabRemark[] = []
  readonly #defaultTz: string
  /** The current time zone. It is undefined after an invalid CRON_TZ, whose line number is `#badTzLine`. */
  #tz: string | undefined
  #badTzLine = 0
  #jitterMs = 0
  readonly #env = new Map<string, string>()
  /** A frozen copy of `#env` that entries share until a variable changes. */
  #envSnapshot: Readonly<Record<string, string>> = Object.freeze({})
  readonly #seenIds = new Map<string, number>()
  /** Cached validation results per pattern (and per zone below): the error message, or undefined if valid. */
  readonly #errorByPattern = new Map<string, string | undefined>()
  readonly #errorByZone = new Map<string, string | undefined>()
  #patternItemCount = 0

  constructor(form: CrontabForm, tz: string) {
    this.#form = form
    this.#defaultTz = tz
    this.#tz = tz
  }

  read(line: number, text: string): void {
    try {
      if (text.length > CRONTAB_LINE_LENGTH_MAX) {
        throw new RejectedLine(`has ${text.length} characters, but the maximum is ${CRONTAB_LINE_LENGTH_MAX}`)
      }
      if (isBlankOrComment(text)) return
      if (text.includes('\0')) throw new RejectedLine('has a NUL character')
      // Decoding has replaced each invalid byte with U+FFFD.
      if (text.includes('\ufffd')) throw new RejectedLine('is not valid UTF-8. Save the file as UTF-8')
      const variable = parseVariable(text)
      if (typeof variable === 'string') throw new RejectedLine(variable)
      const isZoned = variable?.name === 'TZ' || variable?.name === 'CRON_TZ'
      if (isZoned && splitWords(variable.value, 6).taken.length === 6)
        throw new RejectedLine(
          'has a time zone before its schedule. Put CRON_TZ on a separate line above the entry',
        )
      if (variable === undefined) this.#readJob(line, text)
      else this.#setVariable(line, text, variable.name, variable.value)
    } catch (error) {
      if (!(error instanceof RejectedLine)) throw error
      this.reject(line, text, error.message + unusualSpaceHint(text))
    }
  }

  reject(line: number, text: string, reason: string): void {
    this.refused.push({ line, text: text.slice(0, SHOWN_LENGTH_MAX), reason })
  }

  /** Warns that the crontab format was guessed from this ambiguous line. */
  warnFormatGuessed(line: number, text: string, word: string): void {
    const [taken, other, form] =
      this.#form === 'user' ? ['a command', 'a user name', 'system'] : ['a user name', 'a command', 'user']
    const reason = `starts with '${truncate(word)}', which is read as ${taken}. If it is ${other}, set form: '${form}' (--form ${form})`
    this.#warn(line, text, reason)
  }

  #warn(line: number, text: string, reason: string): void {
    this.warnings.push({ line, text: text.slice(0, SHOWN_LENGTH_MAX), reason })
  }

  #setVariable(line: number, text: string, name: string, value: string): void {
    if (!this.#env.has(name) && this.#env.size >= VARIABLES_MAX) {
      throw new RejectedLine(`exceeds the limit of ${VARIABLES_MAX} variables`)
    }
    if (name === 'CRON_TZ') this.#setZone(line, value)
    if (name === 'RANDOM_DELAY') this.#setRandomDelay(line, text, value)
    if (name === 'MAILTO' && value !== '')
      this.#warn(line, text, 'only sets an environment variable for the command: no mail is sent')
    if (name === 'CRON_WITHIN' && value !== '')
      this.#warn(line, text, 'only sets an environment variable for the command: a late run still starts')
    if (name === 'TZ')
      this.#warn(
        line,
        text,
        'applies only to the command, as in cron. Use CRON_TZ to set the time zone of the schedule',
      )
    if (/^(?:PATH|HOME|SHELL)$/.test(name) && value.includes('$')) {
      this.#warn(line, text, 'is used literally, because cron does not expand variables')
    }
    this.variables.push({ line, name, value })
    if (name === 'LOGNAME' || name === 'USER') {
      this.#warn(line, text, 'is ignored. This variable always names the user that runs the command')
      return
    }
    this.#env.set(name, value)
    this.#envSnapshot = Object.freeze(Object.fromEntries(this.#env))
  }

  #setZone(line: number, value: string): void {
    // In POSIX the name of a zone file may begin with a colon.
    const tz = value === '' ? this.#defaultTz : value.replace(/^:/, '')
    if (!this.#errorByZone.has(tz) && this.#errorByZone.size < ZONES_MAX)
      this.#errorByZone.set(
        tz,
        validationError(() => checkZone(tz)),
      )
    const known = this.#errorByZone.has(tz)
    const why = known
      ? this.#errorByZone.get(tz)
      : `CRON_TZ: at most ${ZONES_MAX} different zones are allowed in a file`
    this.#tz = why === undefined ? tz : undefined
    this.#badTzLine = line
    if (why !== undefined) throw new RejectedLine(why)
  }

  #setRandomDelay(line: number, text: string, value: string): void {
    const isWhole = /^\d{1,4}$/.test(value) && Number(value) <= RANDOM_DELAY_MINUTES_MAX
    if (!isWhole)
      this.#warn(line, text, `is ignored, because the delay must be 0 to ${RANDOM_DELAY_MINUTES_MAX} minutes`)
    this.#jitterMs = isWhole ? Number(value) * 60_000 : 0
  }

  #readJob(line: number, text: string): void {
    // Cronie's leading '-' keeps a run out of the syslog, which Carillon does not write.
    const bare = trimLeadingBlanks(text).replace(/^-/, '')
    const { fields, rest: command } = timeFields(bare)
    this.#rejectExtraTimeFields(fields, command)
    const { user, rest } = this.#readUser(command)
    const parts = splitCommand(rest)
    this.#checkCommand(line, text, parts)
    const schedule = this.#readSchedule(fields, line, text, trimTrailingBlanks(bare))
    this.entries.push({
      line,
      text,
      id: this.#deriveId([...fields, user ?? '', rest].join('\0')),
      schedule,
      command: parts.command,
      ...(parts.stdin === undefined ? {} : { stdin: parts.stdin }),
      ...(user === undefined ? {} : { user }),
      env: this.#envSnapshot,
      shell: this.#env.get('SHELL') || '/bin/sh',
      overlap: parts.flags.includes('s') || schedule.kind === 'every' ? 'skip' : 'allow',
      jitterMs: this.#jitterMs,
    })
  }

  /** Rejects a line with more than five time fields, which was probably written for another scheduler. */
  #rejectExtraTimeFields(fields: readonly string[], command: string): void {
    const [first = '', second = ''] = splitWords(command, 2).taken
    if (!isTimeField(first)) return
    const more = isTimeField(second) ? [first, second] : [first]
    throw new RejectedLine(
      `has '${truncate(first)}' after the five time fields, but a crontab has no field for seconds, years or a delay${translationHint([...fields, ...more])}`,
    )
  }

  #readUser(text: string): { user?: string; rest: string } {
    const {
      taken: [first = ''],
      rest,
    } = splitWords(text, 1)
    if (first === '') throw new RejectedLine('has no command after the time')
    if (this.#form === 'user') return { rest: text }
    if (!USER_PATTERN.test(first))
      throw new RejectedLine(`has '${truncate(first)}' where a system crontab needs a user name`)
    if (rest === '') throw new RejectedLine(`has no command after the user '${first}'`)
    return { user: first, rest }
  }

  #checkCommand(line: number, text: string, { command, flags }: CronCommand): void {
    if (command.trim() === '') throw new RejectedLine('has no command')
    if (/[nq]/.test(flags))
      this.#warn(
        line,
        text,
        'has the flag -n or -q, which is ignored: every run is recorded, and no mail is sent',
      )
    if (this.#form === 'user' && command.startsWith('root ')) {
      this.#warn(
        line,
        text,
        "has a command that starts with 'root'. If this is a system crontab, use --form system",
      )
    }
  }

  #readSchedule(fields: readonly string[], line: number, text: string, seed: string): CrontabSchedule {
    const [first = ''] = fields
    const macro = first.toLowerCase()
    if (macro === '@reboot') return { kind: 'reboot' }
    const seconds = macro === '@every_second' ? '1' : /^@(\d+)$/.exec(macro)?.[1]
    if (seconds !== undefined) return parseIntervalSeconds(seconds)
    const found = macro.startsWith('@') ? expandMacro(macro) : normalizePattern(fields, seed)
    if (found === undefined) {
      const interval = macro === '@every' ? splitWords(text, 2).taken : []
      throw new RejectedLine(
        `has the unknown time '${truncate(first)}': use @reboot, @60 (seconds) or one of ${[...MACROS.keys()].join(' ')}${translationHint(interval)}`,
      )
    }
    if ('refused' in found) throw new RejectedLine(found.refused)
    const { pattern, remarks } = found
    this.#checkPattern(pattern, fields)
    if (this.#tz === undefined)
      throw new RejectedLine(`has no time zone, because CRON_TZ on line ${this.#badTzLine} is invalid`)
    for (const remark of remarks) this.#warn(line, text, remark)
    return { kind: 'cron', pattern, tz: this.#tz }
  }

  #checkPattern(pattern: string, fields: readonly string[]): void {
    if (!this.#errorByPattern.has(pattern)) {
      // The cost per pattern is capped, because an oversized pattern is rejected without being parsed.
      this.#patternItemCount += Math.min(pattern.split(',').length + 4, 256)
      if (this.#patternItemCount > PATTERN_ITEMS_MAX)
        throw new RejectedLine('exceeds the limit on distinct cron patterns in one file. Split the file')
      this.#errorByPattern.set(
        pattern,
        validationError(() => parseCron(pattern)),
      )
    }
    const why = this.#errorByPattern.get(pattern)
    if (why !== undefined)
      throw new RejectedLine(
        why.includes(', so write ') ? why : `${why.replace(/\.$/, '')}${translationHint(fields)}`,
      )
  }

  /** Derives the task id. Identical lines are separate tasks, so the second line gets the suffix `-2`. */
  #deriveId(text: string): string {
    const id = `cron-${hashText(text).slice(0, 20)}`
    const count = (this.#seenIds.get(id) ?? 0) + 1
    this.#seenIds.set(id, count)
    return count === 1 ? id : `${id}-${count}`
  }
}

/** Returns an error message suffix that locates a character which looks like a space but separates no fields, or ''. */
function unusualSpaceHint(text: string): string {
  const at = text.search(/(?! )[\p{Zs}\u200b\u2060\ufeff]/u)
  if (at < 0) return ''
  const code = text.charCodeAt(at).toString(16).toUpperCase().padStart(4, '0')
  return `. Column ${at + 1} has a no-break space or a similar character (U+${code}). Replace it with a plain space`
}

/** Returns an error message suffix that translates another scheduler's syntax to crontab syntax, or ''. */
function translationHint(fields: readonly string[]): string {
  const text = fields.join(' ')
  const translated = toCrontabFields(text)
  if (translated === undefined) return ''
  const ofQuartz = quartzInterpretation(text)
  return `; write ${translated}${ofQuartz === undefined ? '' : `, or ${ofQuartz} if this is a Quartz pattern, where Sunday is 1`}`
}

function expandMacro(macro: string): NormalizedPattern | undefined {
  const pattern = MACROS.get(macro)
  return pattern === undefined ? undefined : { pattern, remarks: [] }
}

/** Splits off the time fields. A macro such as `@daily` is one field, and any other schedule has five. */
function timeFields(text: string): { fields: readonly string[]; rest: string } {
  const { taken, rest } = splitWords(text, text.startsWith('@') ? 1 : 5)
  if (!text.startsWith('@') && taken.length < 5) {
    throw new RejectedLine(`has ${taken.length} of the 5 time fields, and no command`)
  }
  if (taken.some(field => /[^\x20-\x7e]/.test(field))) {
    throw new RejectedLine('has an invalid character in its time fields')
  }
  return { fields: taken, rest }
}

function parseIntervalSeconds(digits: string): CrontabSchedule {
  const seconds = Number(digits)
  if (seconds < 1 || seconds > EVERY_SECONDS_MAX) {
    throw new RejectedLine(
      `has the interval @${truncate(digits)}, which must be 1 to ${EVERY_SECONDS_MAX} seconds`,
    )
  }
  return { kind: 'every', everyMs: seconds * 1000, from: 'completion' }
}

/** Runs `check` and returns the message of its INVALID error, or undefined if the check passes. */
function validationError(check: () => unknown): string | undefined {
  try {
    check()
    return undefined
  } catch (error) {
    if (isCarillonError(error, 'INVALID')) return error.message
    throw error
  }
}

function truncate(text: string): string {
  return text.length > 40 ? `${text.slice(0, 40)}...` : text
}
