/**
 * Crontab files in the form that cron daemons read, turned into entries that can be scheduled. Pure, and total: each line
 * that can't be used is reported with its number and the reason, and no text makes it throw. The grammar is crontab(5) of
 * Vixie cron with the additions of Debian, cronie, FreeBSD and OpenBSD; the time fields are those of task/schedule/cron.ts, which allows a
 * little more (`L`, `5#2`, `a/step`). Decisions:
 *
 * - `form: 'auto'` decides once for the whole file, see user-column.ts.
 * - A step wider than its field means the first value, as in cron, with a remark: users expect `*` with `/90` to fire every
 *   90 minutes.
 * - A day field that begins with `*` counts as a star also when it has a step, as in Vixie cron: task/schedule/cron.ts does that.
 * - `6~15` picks a value by a hash of the line: the same at each import and on each machine, while cron picks at random each
 *   time it loads the file. `0~59/10` is every ten minutes from such an offset (OpenBSD).
 * - `@60` and `@every_second` (FreeBSD) are seconds from the completion of one run to the start of the next.
 * - `CRON_TZ` is the zone of the schedules after it; if it is unknown those are refused, rather than fired at a wrong time.
 *   `TZ` is for the command only, as in cron.
 * - Nothing after the command is a comment, `\%` is a percent sign, and any other `%` ends the command: the rest is its
 *   input, with a line break for each further `%`.
 */

import { isCarillonError } from '../../errors.ts'
import { wrongByte } from '../../lib/text.ts'
import { hashText } from '../derived-ids.ts'
import { invalid, unknownName } from '../options/invalid-input.ts'
import { parseCron } from '../schedule/cron.ts'
import { asQuartzMeansIt } from '../schedule/foreign/cron-fields.ts'
import { inCrontab } from '../schedule/foreign/translate.ts'
import { checkZone } from '../schedule/zone.ts'
import {
  afterBlanks,
  type CronCommand,
  commandParts,
  type FoundPattern,
  isBlankOrComment,
  linesOf,
  MACROS,
  patternOf,
  variableOf,
  withoutEnd,
  words,
} from './lines.ts'
import { type CrontabForm, formOf, isTimeField, USER } from './user-column.ts'

/** A longer line is refused, characters. The daemons stop at about 1,000. */
export const CRONTAB_LINE_LENGTH_MAX = 64 * 1024
/** Further lines are not read. */
export const CRONTAB_LINES_MAX = 100_000
/** Each entry has a copy of the variables above it, so their number is limited: the memory would grow with its square. */
const VARIABLES_MAX = 100
const ZONES_MAX = 200
/** The most list items in all different patterns of one file. Reading one takes some 20 us, so this is about two seconds. */
const ITEMS_MAX = 100_000
const SHOWN_LENGTH_MAX = 200
const EVERY_SECONDS_MAX = 10 * 366 * 86_400
const RANDOM_DELAY_MINUTES_MAX = 24 * 60

type CrontabSchedule =
  | { readonly kind: 'cron'; readonly pattern: string; readonly tz: string }
  /** `@60`: that long after the end of the previous run; the first that long after the import. */
  | { readonly kind: 'every'; readonly everyMs: number; readonly from: 'completion' }
  /** Once, when the machine starts; in Carillon when the node starts. */
  | { readonly kind: 'reboot' }

export interface CrontabEntry {
  /** From 1. */
  readonly line: number
  readonly text: string
  /**
   * Depends on the time, the user and the command as written (not on the line number or the variables). Equal lines are
   * numbered. An edited line has another id: cancel those that a file no longer has.
   */
  readonly id: string
  readonly schedule: CrontabSchedule
  readonly command: string
  readonly stdin?: string
  /** Only in the system form. FreeBSD's `user:group/class` is kept as it is. */
  readonly user?: string
  /** The variables above the line; nothing in them is expanded, as in cron. */
  readonly env: Readonly<Record<string, string>>
  readonly shell: string
  /** cron lets runs overlap; `skip` for OpenBSD's `-s`, and for `@60`. */
  readonly overlap: 'allow' | 'skip'
  /** RANDOM_DELAY, as a bound in ms; 0 if there is none. */
  readonly jitterMs: number
}

/** A line that was refused, or that differs from cron. */
interface CrontabRemark {
  readonly line: number
  /** At most 200 characters of it. */
  readonly text: string
  readonly reason: string
}

export interface Crontab {
  /** The form that was used: the requested one, or the result of `auto`. */
  readonly form: CrontabForm
  readonly entries: readonly CrontabEntry[]
  /** Each line that is not empty or a comment is here, in `entries` or in `variables`. */
  readonly refused: readonly CrontabRemark[]
  readonly variables: readonly { readonly line: number; readonly name: string; readonly value: string }[]
  readonly warnings: readonly CrontabRemark[]
}

export interface CrontabOptions {
  /** `user`: a command after the five fields. `system`: first the name of a user (/etc/crontab, /etc/cron.d). */
  readonly form: CrontabForm | 'auto'
  /**
   * IANA zone until a CRON_TZ. Default: `UTC`, as this function does not depend on the machine. cron uses the machine's
   * zone: `Intl.DateTimeFormat().resolvedOptions().timeZone`.
   */
  readonly tz?: string | undefined
}

/** Throws only if `text` is no text, and for invalid options. */
export function parseCrontab(text: string, options: CrontabOptions): Crontab {
  if (typeof text !== 'string') throw invalid('text', text, 'the text of a crontab')
  const asked = options?.form
  if (asked !== 'auto' && asked !== 'user' && asked !== 'system')
    throw invalid('form', asked, "'auto', 'user' (a command after the time) or 'system' (a user before it)")
  const wrong = Object.keys(options).find(name => name !== 'form' && name !== 'tz')
  if (wrong !== undefined) throw unknownName(wrong, wrong, ['form', 'tz'])
  const tz = options.tz ?? 'UTC'
  checkZone(tz)
  const lines = linesOf(text, CRONTAB_LINES_MAX + 1)
  const rest = lines.splice(CRONTAB_LINES_MAX)
  const { form, doubt } = asked === 'auto' ? formOf(lines) : { form: asked }
  const reader = new CrontabReader(form, tz)
  if (doubt !== undefined) reader.doubt(doubt.at + 1, lines[doubt.at] ?? '', doubt.word)
  lines.forEach((line, i) => {
    reader.read(i + 1, line)
  })
  if (rest[0] !== undefined) {
    reader.refuse(
      CRONTAB_LINES_MAX + 1,
      rest[0],
      `at most ${CRONTAB_LINES_MAX} lines are read: not this one, and none after it`,
    )
  }
  const { entries, refused, variables, warnings } = reader
  return { form, entries, refused, variables, warnings }
}

/** The reason why a line is refused; thrown and caught within this file. */
class RefusedLine extends Error {}

class CrontabReader {
  readonly #form: CrontabForm
  readonly entries: CrontabEntry[] = []
  readonly refused: CrontabRemark[] = []
  readonly variables: { line: number; name: string; value: string }[] = []
  readonly warnings: CrontabRemark[] = []
  readonly #defaultTz: string
  /** Undefined after an invalid CRON_TZ, whose line is `#badTzLine`. */
  #tz: string | undefined
  #badTzLine = 0
  #jitterMs = 0
  readonly #env = new Map<string, string>()
  /** The same object for all entries until a variable changes. */
  #envView: Readonly<Record<string, string>> = Object.freeze({})
  readonly #seenIds = new Map<string, number>()
  /** The result for each pattern and zone of this file: undefined, or the reason why it was refused. */
  readonly #patterns = new Map<string, string | undefined>()
  readonly #zones = new Map<string, string | undefined>()
  #items = 0

  constructor(form: CrontabForm, tz: string) {
    this.#form = form
    this.#defaultTz = tz
    this.#tz = tz
  }

  read(line: number, text: string): void {
    try {
      if (text.length > CRONTAB_LINE_LENGTH_MAX) {
        throw new RefusedLine(`has ${text.length} characters; at most ${CRONTAB_LINE_LENGTH_MAX} are allowed`)
      }
      if (isBlankOrComment(text)) return
      if (text.includes('\0')) throw new RefusedLine('has a NUL character')
      const byte = wrongByte(text)
      if (byte !== undefined)
        throw new RefusedLine(
          `is not UTF-8 (byte ${byte}): save the file as UTF-8; only in comments it does not matter`,
        )
      const variable = variableOf(text)
      if (typeof variable === 'string') throw new RefusedLine(variable)
      const isZoned = variable?.name === 'TZ' || variable?.name === 'CRON_TZ'
      if (isZoned && words(variable.value, 6).taken.length === 6)
        throw new RefusedLine(
          'has a zone before its time: a crontab has CRON_TZ on a line of its own above it',
        )
      if (variable === undefined) this.#job(line, text)
      else this.#variable(line, text, variable.name, variable.value)
    } catch (error) {
      if (!(error instanceof RefusedLine)) throw error
      this.refuse(line, text, error.message)
    }
  }

  refuse(line: number, text: string, reason: string): void {
    this.refused.push({ line, text: text.slice(0, SHOWN_LENGTH_MAX), reason })
  }

  /** The form was guessed from this line. */
  doubt(line: number, text: string, word: string): void {
    const [taken, other, form] =
      this.#form === 'user' ? ['a command', 'an account', 'system'] : ['an account', 'a command', 'user']
    const reason = `begins with '${shown(word)}', which is taken for ${taken}; if it is ${other}, name the form: '${form}' (--form ${form})`
    this.#warn(line, text, reason)
  }

  #warn(line: number, text: string, reason: string): void {
    this.warnings.push({ line, text: text.slice(0, SHOWN_LENGTH_MAX), reason })
  }

  #variable(line: number, text: string, name: string, value: string): void {
    if (!this.#env.has(name) && this.#env.size >= VARIABLES_MAX) {
      throw new RefusedLine(`is one variable too many: at most ${VARIABLES_MAX} are allowed`)
    }
    if (name === 'CRON_TZ') this.#setZone(line, value)
    if (name === 'RANDOM_DELAY') this.#setDelay(line, text, value)
    if (name === 'MAILTO' && value !== '')
      this.#warn(line, text, 'is only passed on to the command: no mail is sent')
    if (name === 'CRON_WITHIN' && value !== '')
      this.#warn(line, text, 'is only passed on to the command: a late run still starts')
    if (name === 'TZ')
      this.#warn(line, text, 'is for the command only, as in cron; CRON_TZ is for the schedule')
    if (/^(?:PATH|HOME|SHELL)$/.test(name) && value.includes('$')) {
      this.#warn(line, text, 'is taken as it stands: cron expands no variables')
    }
    this.variables.push({ line, name, value })
    if (name === 'LOGNAME' || name === 'USER') {
      this.#warn(
        line,
        text,
        'is not passed on: as in cron it is the name of the account that runs the command',
      )
      return
    }
    this.#env.set(name, value)
    this.#envView = Object.freeze(Object.fromEntries(this.#env))
  }

  #setZone(line: number, value: string): void {
    // In POSIX the name of a zone file may begin with a colon.
    const tz = value === '' ? this.#defaultTz : value.replace(/^:/, '')
    if (!this.#zones.has(tz) && this.#zones.size < ZONES_MAX)
      this.#zones.set(
        tz,
        whyRefused(() => checkZone(tz)),
      )
    const known = this.#zones.has(tz)
    const why = known
      ? this.#zones.get(tz)
      : `CRON_TZ: at most ${ZONES_MAX} different zones are allowed in a file`
    this.#tz = why === undefined ? tz : undefined
    this.#badTzLine = line
    if (why !== undefined) throw new RefusedLine(why)
  }

  #setDelay(line: number, text: string, value: string): void {
    const isWhole = /^\d{1,4}$/.test(value) && Number(value) <= RANDOM_DELAY_MINUTES_MAX
    if (!isWhole) this.#warn(line, text, `sets no delay: 0-${RANDOM_DELAY_MINUTES_MAX} minutes are allowed`)
    this.#jitterMs = isWhole ? Number(value) * 60_000 : 0
  }

  #job(line: number, text: string): void {
    // Cronie's leading '-' keeps a run out of the syslog, which Carillon does not write.
    const bare = afterBlanks(text).replace(/^-/, '')
    const { fields, rest: command } = timeFields(bare)
    this.#checkTime(fields, command)
    const { user, rest } = this.#user(command)
    const parts = commandParts(rest)
    this.#checkCommand(line, text, parts)
    const schedule = this.#schedule(fields, line, text, withoutEnd(bare))
    this.entries.push({
      line,
      text,
      id: this.#id([...fields, user ?? '', rest].join('\0')),
      schedule,
      command: parts.command,
      ...(parts.stdin === undefined ? {} : { stdin: parts.stdin }),
      ...(user === undefined ? {} : { user }),
      env: this.#envView,
      shell: this.#env.get('SHELL') || '/bin/sh',
      overlap: parts.flags.includes('s') || schedule.kind === 'every' ? 'skip' : 'allow',
      jitterMs: this.#jitterMs,
    })
  }

  /** Refuses further fields after the time, as other schedulers have them. */
  #checkTime(fields: readonly string[], command: string): void {
    const [first = '', second = ''] = words(command, 2).taken
    if (!isTimeField(first)) return
    const more = isTimeField(second) ? [first, second] : [first]
    throw new RefusedLine(
      `has '${shown(first)}' after the time: a crontab has no field for seconds or years, and no delay${insteadOf([...fields, ...more])}`,
    )
  }

  #user(text: string): { user?: string; rest: string } {
    const {
      taken: [first = ''],
      rest,
    } = words(text, 1)
    if (first === '') throw new RefusedLine('has no command after the time')
    if (this.#form === 'user') return { rest: text }
    if (!USER.test(first))
      throw new RefusedLine(`has '${shown(first)}' where the system form has the name of a user`)
    if (rest === '') throw new RefusedLine(`has no command after the user '${first}'`)
    return { user: first, rest }
  }

  #checkCommand(line: number, text: string, { command, flags }: CronCommand): void {
    if (command.trim() === '') throw new RefusedLine('has no command')
    if (/[nq]/.test(flags))
      this.#warn(line, text, 'has -n or -q, which is not carried: every run is recorded, and no mail is sent')
    if (this.#form === 'user' && command.startsWith('root ')) {
      this.#warn(line, text, "begins its command with 'root': is this a file of the system form?")
    }
  }

  #schedule(fields: readonly string[], line: number, text: string, seed: string): CrontabSchedule {
    const [first = ''] = fields
    const macro = first.toLowerCase()
    if (macro === '@reboot') return { kind: 'reboot' }
    const seconds = macro === '@every_second' ? '1' : /^@(\d+)$/.exec(macro)?.[1]
    if (seconds !== undefined) return everySeconds(seconds)
    const found = macro.startsWith('@') ? macroOf(macro) : patternOf(fields, seed)
    if (found === undefined) {
      const interval = macro === '@every' ? words(text, 2).taken : []
      throw new RefusedLine(
        `has the unknown time '${shown(first)}': use @reboot, @60 (seconds) or one of ${[...MACROS.keys()].join(' ')}${insteadOf(interval)}`,
      )
    }
    if ('refused' in found) throw new RefusedLine(found.refused)
    const { pattern, remarks } = found
    this.#checkPattern(pattern, fields)
    if (this.#tz === undefined)
      throw new RefusedLine(`has no time zone: the CRON_TZ of line ${this.#badTzLine} is none`)
    for (const remark of remarks) this.#warn(line, text, remark)
    return { kind: 'cron', pattern, tz: this.#tz }
  }

  #checkPattern(pattern: string, fields: readonly string[]): void {
    if (!this.#patterns.has(pattern)) {
      // A pattern that is too long is refused without being read.
      this.#items += Math.min(pattern.split(',').length + 4, 256)
      if (this.#items > ITEMS_MAX)
        throw new RefusedLine('has one pattern too many: the file has more different ones than can be read')
      this.#patterns.set(
        pattern,
        whyRefused(() => parseCron(pattern)),
      )
    }
    const why = this.#patterns.get(pattern)
    if (why !== undefined)
      throw new RefusedLine(why.includes('; write ') ? why : `${why}${insteadOf(fields)}`)
  }

  /** Equal lines are separate tasks: the second gets `-2`. */
  #id(text: string): string {
    const id = `cron-${hashText(text).slice(0, 20)}`
    const count = (this.#seenIds.get(id) ?? 0) + 1
    this.#seenIds.set(id, count)
    return count === 1 ? id : `${id}-${count}`
  }
}

/** What a crontab has for the time of another scheduler, to follow a reason. */
function insteadOf(fields: readonly string[]): string {
  const text = fields.join(' ')
  const ours = inCrontab(text)
  if (ours === undefined) return ''
  const ofQuartz = asQuartzMeansIt(text)
  return `; write ${ours}${ofQuartz === undefined ? '' : `, or ${ofQuartz} if it is Quartz's, where Sunday is 1`}`
}

function macroOf(macro: string): FoundPattern | undefined {
  const pattern = MACROS.get(macro)
  return pattern === undefined ? undefined : { pattern, remarks: [] }
}

/** `@daily` is one field, everything else five. */
function timeFields(text: string): { fields: readonly string[]; rest: string } {
  const { taken, rest } = words(text, text.startsWith('@') ? 1 : 5)
  if (!text.startsWith('@') && taken.length < 5) {
    throw new RefusedLine(`has ${taken.length} of the 5 time fields, and no command`)
  }
  if (taken.some(field => /[^\x20-\x7e]/.test(field))) {
    throw new RefusedLine('has a character in its time that no time has; was a no-break space copied in?')
  }
  return { fields: taken, rest }
}

function everySeconds(digits: string): CrontabSchedule {
  const seconds = Number(digits)
  if (seconds < 1 || seconds > EVERY_SECONDS_MAX) {
    throw new RefusedLine(`has @${shown(digits)}: 1 to ${EVERY_SECONDS_MAX} seconds are allowed`)
  }
  return { kind: 'every', everyMs: seconds * 1000, from: 'completion' }
}

/** The message if `check` throws INVALID; undefined if it accepts. */
function whyRefused(check: () => unknown): string | undefined {
  try {
    check()
    return undefined
  } catch (error) {
    if (isCarillonError(error, 'INVALID')) return error.message
    throw error
  }
}

function shown(text: string): string {
  return text.length > 40 ? `${text.slice(0, 40)}...` : text
}
