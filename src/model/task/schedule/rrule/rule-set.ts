/**
 * Parses and evaluates the `rrule` option, which is a recurrence rule with optional DTSTART, RDATE and EXDATE lines.
 *
 * A rule counts its INTERVAL from DTSTART, and takes unspecified fields from DTSTART. The default is the task's
 * `start`, or else 1970-01-01T00:00 in the task's zone. The current time is never used, because the schedule would then
 * change with every deployment. DTSTART itself is an occurrence only if it matches the rule.
 */

import { CarillonError, isCarillonError } from '../../../../errors.ts'
import type { CronSchedule } from '../schedule.ts'
import { DAY_MS, localToInstant, zoneOf } from '../zone.ts'
import { type IcsDateTime, parseIcsDateTime, parseRule, type Rule, ruleError } from './rule.ts'
import { splitProperties } from './rule-text.ts'
import { COUNT_HORIZON_MS, RuleStepper, SLOT_SECONDS } from './stepper.ts'

/** Maximum length of a rule, which must fit into a definition together with calendar names and skips. */
export const RRULE_LENGTH_MAX = 4000
const CACHED_RULE_SETS_MAX = 2048
const NO_OCCURRENCE = Number.POSITIVE_INFINITY
const EXAMPLE_RULE_HINT = "Write a rule like 'FREQ=WEEKLY;INTERVAL=2;BYDAY=MO;BYHOUR=9'."

interface ParsedRuleSet {
  /** The normalized text that is stored, with one property per line. */
  readonly text: string
  readonly rule: Rule | undefined
  readonly start: IcsDateTime | undefined
  readonly added: readonly IcsDateTime[]
  readonly excluded: readonly IcsDateTime[]
}

/** Validates a rule and returns its stored form. `tz` and `hasStart` describe the task. Throws INVALID for `field`. */
export function normalizeRrule(
  given: string,
  { tz, hasStart }: { readonly tz: string | undefined; readonly hasStart: boolean },
  field: string,
): Omit<CronSchedule, 'dst'> {
  try {
    const { text, rule, start } = parseRuleSet(given)
    const startZone = start?.tz === 'UTC' ? undefined : start?.tz
    if (startZone !== undefined && tz !== undefined && startZone !== tz)
      throw ruleError(`has a DTSTART in ${startZone}, but tz is ${tz}`, 'Remove one of the two time zones.')
    if (rule !== undefined && start === undefined && !hasStart) checkWithoutStart(rule)
    return { kind: 'cron', pattern: text, isRrule: true, tz: tz ?? startZone ?? 'UTC' }
  } catch (cause) {
    if (!isCarillonError(cause)) throw cause
    const shown = String(given).replace(/\s+/g, ' ')
    const message = `${field} '${shown.length > 80 ? `${shown.slice(0, 77)}...` : shown}' ${cause.message}`
    throw new CarillonError('INVALID', message, { field, cause })
  }
}

/** Rejects a rule without a start if it would take its COUNT origin or its weekday from the default of 1970-01-01. */
function checkWithoutStart({ FREQ, COUNT, BYDAY, BYWEEKNO, BYMONTHDAY, BYYEARDAY }: Rule): void {
  if (COUNT !== undefined)
    throw ruleError(
      'has a COUNT but no start',
      `Add a DTSTART or the start option, or replace COUNT with max: ${COUNT}.`,
    )
  if ((FREQ === 'WEEKLY' || BYWEEKNO !== undefined) && (BYDAY ?? BYMONTHDAY ?? BYYEARDAY) === undefined)
    throw ruleError('names no day of the week', 'Add a day like BYDAY=MO, a DTSTART or the start option.')
}

function parseRuleSet(given: string): ParsedRuleSet {
  if (typeof given !== 'string' || given.trim() === '') throw ruleError('is empty', EXAMPLE_RULE_HINT)
  if (given.length > RRULE_LENGTH_MAX)
    throw ruleError(
      `has ${given.length} characters`,
      `The limit is ${RRULE_LENGTH_MAX}. Move the dates into a calendar.`,
    )
  if (/^[\d*@]/.test(given.trim()) && !given.includes('='))
    throw ruleError(
      'is not a recurrence rule',
      `Cron patterns belong in the cron option. ${EXAMPLE_RULE_HINT}`,
    )
  const texts: string[] = []
  const rules: Rule[] = []
  const stamps = { DTSTART: [] as IcsDateTime[], RDATE: [] as IcsDateTime[], EXDATE: [] as IcsDateTime[] }
  for (const line of splitProperties(given)) {
    const [, written = 'RRULE', parameters = '', value = line] =
      /^([A-Z-]+)((?:;[^:]*)?):(.*)$/i.exec(line) ?? []
    const name = written.toUpperCase()
    if (name === 'RRULE') {
      if (!value.includes('='))
        throw ruleError(`has '${value.slice(0, 40)}', which is not a recurrence rule`, EXAMPLE_RULE_HINT)
      rules.push(parseRule(value))
      texts.push(value.toUpperCase())
      continue
    }
    if (!Object.hasOwn(stamps, name))
      throw ruleError(
        `has the unsupported property ${name.slice(0, 40)}`,
        'Expected DTSTART, RRULE, RDATE or EXDATE.',
      )
    const tz = /;TZID=([^;]*)/i.exec(parameters)?.[1]
    // For a period value (`start/end`), only the start is used.
    const values = value.split(',').map(each => each.replace(/\/.*/, '').toUpperCase())
    stamps[name as keyof typeof stamps].push(...values.map(each => parseIcsDateTime(each, tz, name)))
    texts.push(`${name}${tz === undefined ? '' : `;TZID=${tz}`}:${values.join(',')}`)
  }
  if (rules.length > 1)
    throw ruleError(
      'has several rules',
      'Create one task per rule. Within a rule, separate the parts with semicolons.',
    )
  if (stamps.DTSTART.length > 1) throw ruleError('has DTSTART twice', 'Keep only one of them.')
  if (rules.length + stamps.RDATE.length === 0)
    throw ruleError('has neither a rule nor an RDATE', EXAMPLE_RULE_HINT)
  const lines =
    texts.length === 1 ? texts : texts.map(each => (each.includes('FREQ=') ? `RRULE:${each}` : each))
  const text = lines.join('\n')
  if (text.length > RRULE_LENGTH_MAX) throw ruleError('is too long', 'Move the dates into a calendar.')
  return { text, rule: rules[0], start: stamps.DTSTART[0], added: stamps.RDATE, excluded: stamps.EXDATE }
}

/**
 * Returns true if the rule repeats at least hourly. By default, such a rule keeps its usual spacing across a daylight
 * saving transition: a missing hour is skipped, and a repeated hour runs twice.
 */
function isEveryHour({ FREQ, INTERVAL, BYHOUR, BYMINUTE }: Rule): boolean {
  const stepSeconds = (SLOT_SECONDS[FREQ] ?? NO_OCCURRENCE) * INTERVAL
  return BYHOUR === undefined ? stepSeconds <= 3600 : stepSeconds < 3600 && BYMINUTE === undefined
}

const ruleSetCache = new Map<string, RuleSet>()

/** Returns the first timestamp after `after` at which a pattern fires in the schedule's zone, or Infinity. */
type ZonedSearch = (pattern: Pick<RuleSet, 'everyHour' | 'nextLocal'>, after: number) => number

/** Parses a stored rule and caches the result. */
export function ruleSetOf({ pattern: text, tz, start, dst }: CronSchedule, search: ZonedSearch): RuleSet {
  const key = `${tz} ${start} ${dst.gap} ${dst.overlap} ${text}`
  let set = ruleSetCache.get(key)
  if (set === undefined) {
    set = new RuleSet(parseRuleSet(text), tz, start, search)
    if (ruleSetCache.size >= CACHED_RULE_SETS_MAX) ruleSetCache.clear()
    ruleSetCache.set(key, set)
  }
  return set
}

export class RuleSet {
  /** True if the rule fires at least hourly. This determines the meaning of the `auto` daylight saving policy. */
  readonly everyHour: boolean
  /** The time bounds of the rule's own occurrences. RDATE values may lie outside them. */
  readonly #from: number
  readonly #until: number = NO_OCCURRENCE
  readonly #stepper: RuleStepper | undefined
  readonly #extraDates: readonly number[]
  /** The EXDATE values, as local times, local days and timestamps. */
  readonly #excludedDates = { times: new Set<number>(), days: new Set<number>(), instants: new Set<number>() }

  constructor(
    { rule, start, added, excluded }: ParsedRuleSet,
    tz: string,
    taskStart: number | undefined,
    search: ZonedSearch,
  ) {
    const instantOf = (stamp: IcsDateTime): number => localToInstant(stamp.local, stamp.tz ?? tz)
    const localOf = (at: number): number => at + zoneOf(tz).segmentAt(at).offset
    const isInTaskZone = (stamp: IcsDateTime): boolean => (stamp.tz ?? tz) === tz
    const given =
      start === undefined ? undefined : isInTaskZone(start) ? start.local : localOf(instantOf(start))
    const first = given ?? (taskStart === undefined ? 0 : localOf(taskStart))
    this.#from = first - DAY_MS
    const UNTIL = rule?.UNTIL
    this.everyHour = rule !== undefined && isEveryHour(rule)
    this.#stepper = rule && new RuleStepper({ ...rule, COUNT: undefined }, first)
    if (UNTIL !== undefined)
      this.#until = UNTIL.isDate ? localToInstant(UNTIL.local + DAY_MS, tz) - 1 : instantOf(UNTIL)
    if (rule?.COUNT !== undefined) {
      // Daylight saving skips or repeats local times, so COUNT counts timestamps. It is applied before EXDATE.
      let last = given === undefined && taskStart !== undefined ? taskStart - 1 : this.#from
      for (let n = 0; n < rule.COUNT && last < first + COUNT_HORIZON_MS; n++) {
        const next = search(this, last)
        if (next === NO_OCCURRENCE) break
        last = next
      }
      this.#until = Math.min(this.#until, last)
    }
    for (const stamp of excluded) {
      if (stamp.isDate) this.#excludedDates.days.add(stamp.local / DAY_MS)
      else this.#excludedDates.instants.add(instantOf(stamp))
      if (!stamp.isDate && isInTaskZone(stamp)) this.#excludedDates.times.add(stamp.local)
    }
    // An RDATE without a time uses the rule's time of day.
    const example = this.#stepper?.nextLocal(first) ?? NO_OCCURRENCE
    const time = (((example === NO_OCCURRENCE ? first : example) % DAY_MS) + DAY_MS) % DAY_MS
    const { days, instants } = this.#excludedDates
    this.#extraDates = added
      .map(stamp => instantOf(stamp.isDate ? { ...stamp, local: stamp.local + time } : stamp))
      .filter(at => !instants.has(at) && !days.has(Math.floor(localOf(at) / DAY_MS)))
      .sort((a, b) => a - b)
  }

  /**
   * Returns the first local time at or after `local` that matches the rule and no EXDATE, or Infinity if there is none.
   */
  nextLocal(local: number): number {
    const { times, days } = this.#excludedDates
    let found =
      local - DAY_MS > this.#until ? NO_OCCURRENCE : (this.#stepper?.nextLocal(local) ?? NO_OCCURRENCE)
    for (;;) {
      const day = Math.floor(found / DAY_MS)
      if (!days.has(day) && !times.has(found)) return found
      found = this.#stepper?.nextLocal(days.has(day) ? (day + 1) * DAY_MS : found + 1) ?? NO_OCCURRENCE
    }
  }

  /**
   * Returns the first occurrence after `after`, including RDATEs. `nextOfRule` yields the rule's matches as timestamps.
   */
  next(after: number, nextOfRule: (after: number) => number): number {
    let found = nextOfRule(Math.max(after, this.#from))
    while (this.#excludedDates.instants.has(found)) found = nextOfRule(found)
    return Math.min(
      found > this.#until ? NO_OCCURRENCE : found,
      this.#extraDates.find(at => at > after) ?? NO_OCCURRENCE,
    )
  }
}
