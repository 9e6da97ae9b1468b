/**
 * Plans a crontab import as a pure function of the file and the node's tasks. A dry run prints the plan, and a real run
 * executes it.
 *
 * A line is identified by its user and command, so editing its time updates the existing task. All tasks of an import
 * share a tag, which is used to find tasks whose line was removed.
 */

import { isDeepStrictEqual } from 'node:util'
import { isCarillonError } from '../../errors.ts'
import type { CommandPayload } from '../../model/task/allowed-commands.ts'
import { splitWords, trimTrailingBlanks } from '../../model/task/crontab/lines.ts'
import type { CrontabEntry } from '../../model/task/crontab/parse.ts'
import { hashText } from '../../model/task/ids/derived-ids.ts'
import type { TaskOptions } from '../../model/task/options/options.ts'
import { defineTask } from '../../model/task/options/validate.ts'
import { DEFAULT_POLICY, type Policy } from '../../model/task/policy/policy.ts'
import { recurrenceOf } from '../../model/task/schedule/recurrence.ts'
import type { Schedule } from '../../model/task/schedule/schedule.ts'
import { isDependencySchedule } from '../../model/task/schedule/when.ts'
import { DAY_MS, zoneOf } from '../../model/task/schedule/zone.ts'
import { commandOf } from '../../model/task/task-label.ts'
import { scheduledSinceOf, type TaskView } from '../../model/task/views.ts'
import { pluralize } from '../arguments.ts'
import { jsonRoundTrip, offlineTaskDefaults } from '../task-plans.ts'

const NAME_LENGTH_MAX = 60
const HASH_LENGTH = 16

/** A line that becomes a task. */
interface TaskEntry extends MatchableLine {
  readonly line: number
  readonly options: TaskOptions & {
    readonly id: string
    readonly name: 'command'
    readonly payload: CommandPayload
  }
  /** The command as written, including trailing whitespace. */
  readonly written: string
  readonly nextAt: number | null
}

/** An `@reboot` line, which runs when a node starts. */
interface RebootLine {
  readonly line: number
  readonly id: string
  /** The ID that version 0.1.0 used. Its hash included trailing whitespace. */
  readonly idAsWritten: string
  readonly command: string
  readonly payload: CommandPayload
}

export interface CrontabTasks {
  readonly lines: readonly TaskEntry[]
  readonly reboots: readonly RebootLine[]
  readonly refused: readonly { readonly line: number; readonly reason: string }[]
}

/** Derives a name that is valid in task IDs from a path. For example, `dir/my crontab` becomes `my-crontab`. */
export function importName(path: string): string {
  const base = path === '-' ? 'stdin' : (path.split(/[\\/]/).at(-1) ?? '')
  return base.replace(/[^A-Za-z0-9_.-]+/g, '-').slice(0, NAME_LENGTH_MAX) || 'crontab'
}

/**
 * Qualifies an import name with a machine name, because other machines may have a different file with the same name.
 */
export function nameOnMachine(name: string, machine: string): string {
  return `${name.slice(0, NAME_LENGTH_MAX - machine.length - 1)}.${machine}`
}

export function importTag(name: string): string {
  return `crontab:${name}`
}

/** Converts crontab entries to task definitions. If `label` is set, only the machine with that label runs them. */
export function tasksFromEntries(
  entries: readonly CrontabEntry[],
  name: string,
  now: number,
  label?: string,
): CrontabTasks {
  const lines: TaskEntry[] = []
  const reboots: RebootLine[] = []
  const refused: { line: number; reason: string }[] = []
  const seen = new Map<string, number>()
  for (const entry of entries) {
    const { line, command: written, stdin, env, shell, schedule, user = '' } = entry
    const command = trimTrailingBlanks(written)
    const kind = schedule.kind === 'reboot' ? 'reboot' : 'crontab'
    const idOf = (account: string, text: string) =>
      `${kind}:${name}:${hashText([account, text, stdin ?? ''].join('\0')).slice(0, HASH_LENGTH)}`
    const base = idOf(user, command)
    const count = (seen.get(base) ?? 0) + 1
    seen.set(base, count)
    const id = count === 1 ? base : `${base}-${count}`
    const payload = {
      command,
      ...(stdin === undefined ? {} : { stdin }),
      env,
      shell,
      as: 'cron' as const,
      ...(user === '' ? {} : { user }),
    }
    if (schedule.kind === 'reboot') {
      reboots.push({ line, id, idAsWritten: idOf(user, written), command, payload })
      continue
    }
    const options = {
      id,
      name: 'command' as const,
      payload,
      ...(schedule.kind === 'cron'
        ? { cron: schedule.pattern, tz: schedule.tz }
        : { every: schedule.everyMs, from: schedule.from }),
      ...(entry.jitterMs === 0 ? {} : { jitter: entry.jitterMs }),
      overlap: entry.overlap,
      retry: false,
      tags: [importTag(name)],
      ...(label === undefined ? {} : { label }),
    }
    try {
      const defined = defineTask(options, offlineTaskDefaults(now, id))
      const recurring = defined.schedule as Exclude<Schedule, { kind: 'at' }>
      const nextAt = recurrenceOf(recurring, id).next(now) ?? null
      const { first, rest } = splitFirstWord(written)
      const idWithUser = user === '' && rest !== '' ? idOf(first, rest) : undefined
      const job = { id, idWithUser, user, command, stdin: stdin ?? '', schedule: recurring }
      // Send the DST policy explicitly, so that nodes of other versions interpret the schedule the same way.
      const dst = recurring.kind === 'cron' && recurring.dst.gap !== 'auto' ? { dst: recurring.dst } : {}
      lines.push({ ...job, line, written, options: { ...options, ...dst }, nextAt })
    } catch (error) {
      if (!isCarillonError(error)) throw error
      refused.push({ line, reason: error.message })
    }
  }
  return { lines, reboots, refused }
}

export type LineChangeKind = 'added' | 'changed' | 'unchanged'

interface PlannedLine extends TaskEntry {
  readonly verdict: LineChangeKind
  /** The first occurrence that differs, if the line's schedule changed. */
  readonly moved?: OccurrenceShift & { readonly before: Schedule }
  /**
   * True if an earlier version ran the command in the node's working directory, and it will now run in cron's
   * environment.
   */
  readonly isAsCronNow?: boolean
}

export interface ImportPlan {
  readonly lines: readonly PlannedLine[]
  /** Tasks from an earlier import whose line was removed. */
  readonly gone: readonly { readonly id: string; readonly command: string }[]
  /** Tasks whose line is now invalid. They are retained, because a typo in a schedule must not delete the task. */
  readonly held: readonly { readonly id: string; readonly command: string }[]
}

/**
 * Decides which crontab lines add or change a task, and which tasks no longer have a line. `existing` holds the tasks
 * of earlier imports of this file, and `refused` holds the text of each invalid line.
 */
export function planImport(
  wanted: readonly TaskEntry[],
  existing: readonly TaskView[],
  now: number,
  refused: readonly string[] = [],
): ImportPlan {
  const tasks = matchTasksToLines(wanted, existing)
  const taken = new Set(tasks.flatMap(task => (task === undefined ? [] : [task.id])))
  const lines = wanted.map((line, i) => {
    const task = tasks[i]
    if (task !== undefined) return compareWithTask(withId(line, task.id, now), task, now)
    const id = findUnusedId(line.id, taken)
    taken.add(id)
    return { ...withId(line, id, now), verdict: 'added' as const }
  })
  const left = refused.map(stripStdin)
  // If every line is invalid, treat the file as damaged and not as empty.
  const isUnreadable = wanted.length === 0 && refused.length > 0
  const gone: { id: string; command: string }[] = []
  const held: { id: string; command: string }[] = []
  for (const { id, payload } of existing) {
    if (taken.has(id)) continue
    const command = commandOf(payload)
    const isHeld = isUnreadable || left.some(text => endsWithCommand(text, command))
    ;(isHeld ? held : gone).push({ id, command })
  }
  return { lines, gone, held }
}

function withId(line: TaskEntry, id: string, now: number): TaskEntry {
  if (id === line.id) return line
  const { schedule } = line
  // The jitter offset is derived from the ID, so the next occurrence must be recomputed.
  const hasDelay = schedule.kind !== 'at' && (schedule.jitterMs ?? 0) > 0
  const nextAt = hasDelay ? (recurrenceOf(schedule, id).next(now) ?? null) : line.nextAt
  return { ...line, id, options: { ...line.options, id }, nextAt }
}

function findUnusedId(wanted: string, taken: ReadonlySet<string>): string {
  if (!taken.has(wanted)) return wanted
  const base = wanted.replace(/-\d+$/, '')
  let count = 2
  while (taken.has(`${base}-${count}`)) count++
  return `${base}-${count}`
}

function compareWithTask(line: TaskEntry, task: TaskView, now: number): PlannedLine {
  if (isDependencySchedule(task.schedule)) return { ...line, verdict: 'changed' }
  const isAlike = hasSameOptions(line, task)
  if (isAlike && isDeepStrictEqual(jsonRoundTrip(task.schedule), jsonRoundTrip(line.schedule)))
    return { ...line, verdict: 'unchanged' }
  const moved = firstShiftedOccurrence(task.schedule, line.schedule, line.id, now)
  // A different DST policy has no effect in a time zone without DST.
  if (isAlike && moved === undefined && equalsIgnoringDst(task.schedule, line.schedule))
    return { ...line, verdict: 'unchanged' }
  return {
    ...line,
    verdict: 'changed',
    isAsCronNow: (task.payload as { as?: unknown } | null)?.as === undefined,
    ...(moved === undefined ? {} : { moved: { ...moved, before: task.schedule } }),
  }
}

function equalsIgnoringDst(one: Schedule, other: Schedule): boolean {
  const bare = (schedule: Schedule) => ({ ...(jsonRoundTrip(schedule) as object), dst: undefined })
  return isDeepStrictEqual(bare(one), bare(other))
}

/**
 * Returns the tasks that were defined after `writtenAt`, and whose line the plan would remove or edit. A different time zone
 * is no edit, because it may come from `--tz`.
 */
export function tasksNewerThan(
  writtenAt: number,
  { lines, gone }: ImportPlan,
  existing: readonly TaskView[],
): TaskView[] {
  const goneIds = new Set(gone.map(({ id }) => id))
  const changed = new Map(lines.filter(({ verdict }) => verdict === 'changed').map(line => [line.id, line]))
  const envOf = (payload: unknown): string => JSON.stringify((payload as { env?: unknown } | null)?.env ?? {})
  return existing.filter(task => {
    if (scheduledSinceOf(task) <= writtenAt) return false
    const line = changed.get(task.id)
    if (line === undefined) return goneIds.has(task.id)
    return (
      matchKeyOf(['time'], line, envOf(line.options.payload)) !==
      matchKeyOf(['time'], task, envOf(task.payload))
    )
  })
}

/** Evidence that the file was damaged, for example by a failed deployment. */
export interface SuspectedDamage {
  readonly why: string
  /** True if the last line is truncated, so that importing it would run a different command. */
  readonly isCut: boolean
}

/**
 * Distinguishes damage from a deliberate edit when lines have disappeared. The file counts as damaged if more than half
 * of its lines are missing or if it ends in the middle of a line. `openLine` is the number of the last line if that
 * line has no newline.
 */
export function detectDamage(
  { lines, reboots, refused, openLine }: CrontabTasks & { readonly openLine: number | undefined },
  existing: readonly TaskView[],
  { gone }: ImportPlan,
): SuspectedDamage | undefined {
  if (gone.length === 0) return undefined
  const commands = gone.map(({ command }) => command)
  const last = [...lines, ...reboots].find(({ line }) => line === openLine)
  const isPart = (command: string): boolean =>
    commands.some(each => each !== command && each.startsWith(command))
  const isCut = openLine !== undefined && (last === undefined || isPart(last.command))
  const [now, before] = [lines.length + refused.length, existing.length]
  if (isCut) return { why: `the file appears to be truncated on line ${openLine}`, isCut }
  if (now * 2 >= before) return undefined
  const left =
    now === 0
      ? 'the file is empty'
      : `only ${pluralize(now, 'line')} ${now === 1 ? 'is' : 'are'} left in the file`
  return { why: `${left}, but an earlier import created ${pluralize(before, 'task')}`, isCut }
}

/** Strips the command's stdin, which starts at the first `%`. An escaped `\%` is a literal percent sign. */
function stripStdin(text: string): string {
  const [head = ''] = text.split(/(?<!\\)%/)
  return head.replaceAll('\\%', '%').trimEnd()
}

function endsWithCommand(given: string, command: string): boolean {
  // If the line is not valid UTF-8, assume one byte per character, as in Latin-1, and mask non-ASCII characters.
  const isInvalidUtf8 = given.includes('\ufffd')
  const plain = (text: string): string => (isInvalidUtf8 ? text.replace(/\P{ASCII}/gu, '?') : text)
  const [text, end] = [plain(given), plain(command.trimEnd())]
  return end !== '' && text.endsWith(end) && /\s/.test(text.charAt(text.length - end.length - 1))
}

/** Compares the fields that an import sets, except the schedule. All other fields come from the node's profile. */
function hasSameOptions(line: TaskEntry, task: TaskView): boolean {
  const { options } = line
  const policy: Partial<Policy> = {
    overlap: options.overlap ?? DEFAULT_POLICY.overlap,
    retry: { ...DEFAULT_POLICY.retry, max: 1 },
    tags: options.tags ?? [],
    ...(options.label !== undefined && { label: options.label }),
  }
  return (
    task.name === options.name &&
    [line.command, line.written].some(command =>
      isDeepStrictEqual(
        jsonRoundTrip(task.payload),
        jsonRoundTrip({ ...(options.payload as object), command }),
      ),
    ) &&
    Object.entries(policy).every(([field, value]) =>
      isDeepStrictEqual(jsonRoundTrip(task.policy[field as keyof Policy]), jsonRoundTrip(value)),
    )
  )
}

// --- Matching crontab lines to the tasks of an earlier import. An ID is derived from the user and the command, plus a
// counter for duplicate lines. The ID can change although the job is the same: when whitespace changes, when a
// duplicate above it is removed, or when its first word is no longer parsed as a user. Lines and tasks are therefore
// matched by command, closest match first, so that no job ends up with two tasks.

/** The parts of a crontab line that are used for matching. */
interface MatchableLine {
  readonly id: string
  readonly user: string
  readonly command: string
  readonly stdin: string
  readonly schedule: Schedule
  /** The ID that the line would have if its first word were parsed as a user name. */
  readonly idWithUser: string | undefined
}

/** Returns the matching task, or undefined, for each line. A task matches at most one line. */
function matchTasksToLines(
  lines: readonly MatchableLine[],
  existing: readonly TaskView[],
): readonly (TaskView | undefined)[] {
  const found: (TaskView | undefined)[] = lines.map(() => undefined)
  let free: readonly TaskView[] = existing
  for (const { ofLine, ofTask } of MATCHING_ROUNDS) {
    if (free.length === 0) break
    const byKey = new Map<string, TaskView[]>()
    for (const task of free) {
      const key = ofTask(task)
      const same = byKey.get(key)
      if (same === undefined) byKey.set(key, [task])
      else same.push(task)
    }
    // Reverse each list, so that `pop()` returns the tasks in their original order.
    for (const list of byKey.values()) list.reverse()
    for (const [i, line] of lines.entries()) {
      const key = found[i] === undefined ? ofLine(line) : undefined
      if (key !== undefined) found[i] = byKey.get(key)?.pop()
    }
    const taken = new Set(found)
    free = free.filter(task => !taken.has(task))
  }
  return found
}

interface MatchingRound {
  readonly ofLine: (line: MatchableLine) => string | undefined
  readonly ofTask: (task: TaskView) => string
}

type MatchedPart = 'id' | 'time' | 'zone'

const MATCHING_ROUNDS: readonly MatchingRound[] = [
  ...(
    [['id', 'time', 'zone'], ['time', 'zone'], ['id', 'time'], ['time'], ['id'], []] satisfies MatchedPart[][]
  ).map(parts => ({
    ofLine: (line: MatchableLine) => matchKeyOf(parts, line, normalizeCommand(line.command, line.stdin)),
    ofTask: (task: TaskView) => matchKeyOf(parts, task, normalizedCommandOf(task)),
  })),
  {
    // The earlier import parsed the user name as part of the command.
    ofLine: ({ user, command, stdin }) =>
      user === '' ? undefined : normalizeCommand(`${user} ${command}`, stdin),
    ofTask: normalizedCommandOf,
  },
  // Fall back to matching by ID, which finds a task whose command was edited after the import.
  { ofLine: ({ id }) => id, ofTask: ({ id }) => id },
  { ofLine: ({ idWithUser }) => idWithUser, ofTask: ({ id }) => id.replace(/-\d+$/, '') },
]

function matchKeyOf(
  parts: readonly MatchedPart[],
  { id, schedule }: Pick<TaskView, 'id' | 'schedule'>,
  text: string,
): string {
  const zone = schedule.kind === 'cron' ? schedule.tz : ''
  const time =
    schedule.kind === 'cron' ? schedule.pattern : schedule.kind === 'every' ? String(schedule.everyMs) : ''
  const values: Readonly<Record<MatchedPart, string>> = { id, time, zone }
  return [text, ...parts.map(part => values[part])].join('\0')
}

function normalizedCommandOf({ payload }: TaskView): string {
  const { command, stdin } = (payload ?? {}) as { command?: unknown; stdin?: unknown }
  return normalizeCommand(String(command ?? ''), String(stdin ?? ''))
}

function normalizeCommand(command: string, stdin: string): string {
  return `${collapseWhitespace(command)}\0${collapseWhitespace(stdin)}`
}

function collapseWhitespace(text: string): string {
  return text.split(/\s+/).filter(Boolean).join(' ')
}

function splitFirstWord(command: string): { first: string; rest: string } {
  const { taken, rest } = splitWords(command, 1)
  return { first: taken[0] ?? '', rest }
}

/** How far ahead the old and the new schedule are compared. More than a year covers every DST transition. */
const LOOKAHEAD_MS = 400 * DAY_MS
const COMPARED_OCCURRENCES_MAX = 1000

interface OccurrenceShift {
  /**
   * The first differing occurrence under the old (`from`) and the new (`to`) schedule. Null if that schedule has ended.
   */
  readonly from: number | null
  readonly to: number | null
}

/**
 * Finds the first occurrence at which two schedules differ. An import also checks unedited lines, because the machine's
 * time zone or the DST policy may have changed. Returns undefined if the schedules agree for more than a year.
 */
export function firstShiftedOccurrence(
  before: Schedule,
  after: Schedule,
  id: string,
  now: number,
): OccurrenceShift | undefined {
  if (before.kind === 'at' || after.kind === 'at') return undefined
  const [was, is] = [recurrenceOf(before, id), recurrenceOf(after, id)]
  const walk = (start: number, end: number): OccurrenceShift | undefined => {
    for (let at = start, step = 0; step < COMPARED_OCCURRENCES_MAX; step++) {
      const [from, to] = [was.next(at), is.next(at)]
      if (Math.min(from ?? end, to ?? end) >= end) return undefined
      if (from !== to) return { from: from ?? null, to: to ?? null }
      at = from as number
    }
    return undefined
  }
  // Compare the schedules one occurrence at a time. For a frequent schedule, this stops early at
  // `COMPARED_OCCURRENCES_MAX`. Later differences can then occur only around DST transitions, which are checked below.
  const moved = walk(now, now + LOOKAHEAD_MS)
  if (moved !== undefined) return moved
  const changes = [before, after].flatMap(each => (each.kind === 'cron' ? clockChanges(each.tz, now) : []))
  for (const at of [...new Set(changes)].sort((a, b) => a - b)) {
    const near = walk(Math.max(now, at - DAY_MS / 4), at + DAY_MS / 4)
    if (near !== undefined) return near
  }
  return undefined
}

function clockChanges(tz: string, now: number): number[] {
  const zone = zoneOf(tz)
  const found: number[] = []
  for (let at = now; at < now + LOOKAHEAD_MS; ) {
    const { end, offset, offsetAfter } = zone.segmentAt(at)
    if (offsetAfter !== offset) found.push(end)
    at = end
  }
  return found
}
