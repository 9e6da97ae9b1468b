/**
 * Caches the calendars, which are a shared setting (settings.ts). A subscription polls, so a mesh without calendars has none.
 *
 * Invariant: if calendars exist, every node subscribes, because an edit can affect a task that is only in its storage. A node
 * stores whether calendars exist, and tells its peers in its clock responses.
 */

import { isCarillonError } from '../../../errors.ts'
import { tryParseChecksummedJson } from '../../../lib/checksum.ts'
import type { Definition } from '../../../model/task/definition.ts'
import { invalid } from '../../../model/task/options/invalid-input.ts'
import {
  type Calendar,
  type CalendarsByName,
  type CalendarView,
  calendarTimesOf,
  calendarView,
} from '../../../model/task/schedule/calendars/calendar.ts'
import { checkCalendars } from '../../../model/task/schedule/calendars/names.ts'
import { recurrenceOf } from '../../../model/task/schedule/recurrence.ts'
import { calendarsOf, type RecurringSchedule } from '../../../model/task/schedule/schedule.ts'
import { checkZone } from '../../../model/task/schedule/zone.ts'
import type { SettingEntry } from '../../../model/wire/settings.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { NodeCalendars, TaskCalendarRules } from '../../runs/schedules/schedule-exceptions.ts'
import { HAS_CALENDARS_KEY } from '../../store/keys.ts'
import { ValueWriter, type ValueWriterParts } from '../../store/value-writer.ts'
import type { Settings } from './settings.ts'

interface CalendarParts extends ValueWriterParts {
  readonly settings: () => Settings
  readonly clock: Pick<Clock, 'now' | 'defer'>
  /** Called with the time at which an existing calendar changed. */
  readonly onEdited: (at: number) => void
  readonly log: ((line: string) => void) | undefined
}

/** How long a calendar stays listed as missing. A task that waits for a calendar reports it again sooner than this. */
const MISSING_CALENDAR_TTL_MS = 60_000
const MISSING_CALENDARS_MAX = 100

export class CalendarCache implements NodeCalendars {
  readonly #parts: CalendarParts
  #calendars: CalendarsByName | undefined
  #views: readonly CalendarView[] | undefined
  #isWatched = false
  #hasStarted = false
  #exist = false
  readonly #writer: ValueWriter
  #entries: ReadonlyMap<string, SettingEntry> | undefined
  /** The unknown calendars that are being looked up, or that a warning has named. */
  readonly #warned = new Set<string>()
  #onLoadCallbacks: Array<() => void> = []
  readonly #missing = new Map<string, { readonly task: string; readonly at: number }>()

  constructor(parts: CalendarParts) {
    this.#parts = parts
    this.#writer = new ValueWriter(parts, HAS_CALENDARS_KEY, () => this.#exist)
  }

  /** Whether the mesh has any calendar, as far as this node knows. */
  get exist(): boolean {
    return this.#exist
  }

  load(stored: Uint8Array | undefined): void {
    this.#exist = tryParseChecksummedJson(stored) === true
  }

  start(): void {
    this.#hasStarted = true
    this.#parts.settings().observeNotifications('calendars', () => this.known())
    if (this.#exist) this.known()
  }

  stop(): void {
    this.#writer.stop()
  }

  /** Called when a peer reports that calendars exist. */
  announced(): void {
    if (this.#isWatched) return
    this.#setExist(true)
    if (this.#hasStarted) this.known()
  }

  #setExist(exist: boolean): void {
    if (exist === this.#exist) return
    this.#exist = exist
    this.#writer.save()
  }

  known(): CalendarsByName | undefined {
    if (!this.#isWatched) {
      this.#isWatched = true
      this.#parts.settings().watch('calendars', entries => this.#onUpdate(entries))
    }
    return this.#calendars
  }

  async refresh(): Promise<void> {
    this.known()
    try {
      await this.#parts.settings().refresh('calendars')
    } catch (error) {
      if (this.#calendars === undefined || !isCarillonError(error)) throw error
    }
  }

  whenKnown(act: () => void): void {
    this.#onLoadCallbacks.push(act)
  }

  missing(name: string, task: string): void {
    if (this.#missing.size < MISSING_CALENDARS_MAX || this.#missing.has(name))
      this.#missing.set(name, { task, at: this.#parts.clock.now() })
  }

  warnIfMissing(definition: Definition): void {
    const { log } = this.#parts
    if (log === undefined) return
    const { id, policy } = definition
    for (const name of calendarsOf(policy.calendars ?? definition.schedule)) {
      if (this.#calendars?.has(name) === true || this.#warned.has(name)) continue
      if (this.#warned.size >= MISSING_CALENDARS_MAX) return
      this.#warned.add(name)
      // Refresh first, because the calendar may have just been set on another node.
      this.refresh().then(
        () => {
          if (this.#calendars?.has(name) !== false) this.#warned.delete(name)
          else
            log(
              `Task "${id}" cannot run because the calendar "${name}" does not exist. Create it with \`carillon calendar set ${name}\`, or cancel the task.`,
            )
        },
        () => this.#warned.delete(name),
      )
    }
  }

  /** The calendars loaded so far. Reading this property starts the subscription. */
  get views(): readonly CalendarView[] {
    const known = this.known()
    this.#views ??= known && [...known].map(([name, calendar]) => calendarView(name, calendar))
    return this.#views ?? []
  }

  /** The missing calendars, each with one local task that waits for it. */
  get awaited(): ReadonlyArray<{ readonly name: string; readonly task: string }> {
    const since = this.#parts.clock.now() - MISSING_CALENDAR_TTL_MS
    return [...this.#missing].flatMap(([name, { task, at }]) => (at > since ? [{ name, task }] : []))
  }

  #onUpdate(entries: ReadonlyMap<string, SettingEntry>): void {
    this.#setExist(entries.size > 0)
    this.#calendars = usableCalendars(entries)
    this.#views = undefined
    this.#missing.clear()
    for (const name of this.#calendars.keys()) this.#warned.delete(name)
    const { onEdited, settings, clock } = this.#parts
    if (this.#entries === undefined) onEdited(settings().editedAt('calendars'))
    else if (
      [...this.#entries].some(([name, { version }]) => (entries.get(name)?.version ?? version) !== version)
    )
      onEdited(clock.now())
    this.#entries = entries
    for (const act of this.#onLoadCallbacks.splice(0)) this.#parts.clock.defer(act)
  }
}

/** Omits calendars that cannot be used, because a later version wrote them or this Node.js lacks their time zone. */
function usableCalendars(entries: ReadonlyMap<string, SettingEntry>): CalendarsByName {
  const calendars = new Map<string, Calendar>()
  for (const [name, { value }] of entries) {
    try {
      checkZone(calendarTimesOf(value as Calendar).tz ?? 'UTC')
      calendars.set(name, value as Calendar)
    } catch {}
  }
  return calendars
}

export function hasCalendars(definition: Definition | undefined): boolean {
  if (definition?.policy.calendars !== undefined) return true
  return definition?.hasExtendedSchedule === true && calendarsOf(definition.schedule).length > 0
}

/**
 * Throws INVALID if a new schedule names an unknown calendar, or if its calendars exclude every occurrence. Refresh the
 * calendars first.
 */
export function checkNewSchedule(exceptions: TaskCalendarRules, definition: Definition): void {
  const known = hasCalendars(definition) ? exceptions.calendars.known() : undefined
  if (known === undefined) return
  const names = definition.policy.calendars
  if (names !== undefined) {
    checkCalendars(names, known)
    if (Number.isFinite(exceptions.nextStartAt(names, definition.at, []))) return
    const field = names.only === undefined ? 'except' : 'only'
    throw invalid(
      field,
      names[field],
      'a calendar that allows the task to run, but the ten years after its due time are excluded',
    )
  }
  const schedule = definition.schedule as RecurringSchedule
  checkCalendars(schedule, known)
  const since = Math.floor(definition.madeAt)
  // A schedule that has no future occurrences even without calendars is reported elsewhere.
  if (recurrenceOf(schedule, definition.id).next(since) === undefined) return
  const taskExceptions = exceptions.of(definition)
  const isFromEnd = schedule.kind === 'every' && schedule.from === 'completion'
  if (
    isFromEnd
      ? Number.isFinite(taskExceptions?.opensAt(since))
      : taskExceptions?.recurrence().next(since) !== undefined
  )
    return
  const field = schedule.only === undefined ? 'except' : 'only'
  const hint =
    schedule.otherwise === undefined && !isFromEnd
      ? ". Set otherwise: 'next' to move them to the next open day"
      : ''
  throw invalid(
    field,
    schedule[field],
    `a calendar that allows the task to run, but all occurrences in the next ten years are excluded${hint}`,
  )
}
