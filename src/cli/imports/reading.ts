/** The result of reading a source: a draft task for each schedule and job, and everything that could not be carried over. */

import { isCarillonError } from '../../errors.ts'
import type { TaskOptions } from '../../model/task/options/options.ts'
import type { ScheduleFields } from '../../model/task/schedule/foreign/times.ts'
import { type CommandContext, posixQuote } from '../context.ts'

export interface FieldWarning {
  readonly field: string
  readonly reason: string
}

export interface TaskDraft {
  /** The task options without an ID. They also omit the schedule if `times` is set. */
  readonly options: TaskOptions
  /** The run times according to the source scheduler's own rules. */
  readonly times?: readonly ScheduleFields[] | undefined
  /** The next occurrence that the source has stored. */
  readonly storedNextAt?: number | undefined
  /** True for a queued job, which runs once even if it is overdue. */
  readonly isJob?: boolean
  readonly isPaused?: boolean
  /** Identifies the code that processes the job at the source, such as the ARN of a function. */
  readonly consumer?: string | undefined
  /**
   * The job's queue. Set only for sources such as BullMQ, where jobs with the same name can go to different workers
   * depending on their queue.
   */
  readonly queue?: string
  readonly remarks: readonly FieldWarning[]
}

export interface SourceLocation {
  /** The file or the database. */
  readonly from: string
  /** The name of the schedule or job in the source. Empty for a whole file. */
  readonly name: string
}

export type Importer = (
  context: CommandContext,
  words: readonly string[],
  reading: ImportCollector,
) => Promise<void>

/** Thrown when one schedule or job cannot become a task. The import continues with the others. */
export class NotImportable extends Error {}

export class ImportCollector {
  readonly drafts: (SourceLocation & TaskDraft)[] = []
  /** The schedules and jobs that could not be imported. */
  readonly notTaken: (SourceLocation & { readonly reason: string })[] = []
  /** Notes that apply to many tasks and are printed once. */
  readonly notes = new Set<string>()
  /**
   * Warnings about parts of the source that are not imported and belong to no single task. Any such warning makes
   * `--strict` fail.
   */
  readonly omissions = new Set<string>()

  /** Adds the draft that `make` returns. If `make` throws `NotImportable` or INVALID, records the rejection instead. */
  addDraft(origin: SourceLocation, make: () => TaskDraft): void {
    this.tryOrReject(origin, () => this.drafts.push({ ...origin, ...make() }))
  }

  tryOrReject<T>(origin: SourceLocation, read: () => T): T | undefined {
    try {
      return read()
    } catch (error) {
      if (!(error instanceof NotImportable) && !isCarillonError(error, 'INVALID')) throw error
      this.reject(origin, error.message)
      return undefined
    }
  }

  reject({ from, name }: SourceLocation, reason: string): void {
    this.notTaken.push({ from, name, reason })
  }

  /**
   * Returns the given time zone, or else `--tz`, or else the default with a note. `zoneSource` names where the source
   * gets its zone.
   */
  resolveTimeZone(
    given: string | undefined,
    context: CommandContext,
    zoneSource: string,
    defaultZone = context.zone,
  ): string {
    const zone = given || context.flags.text('--tz')
    if (zone !== undefined) return zone
    this.notes.add(
      `Schedules without a time zone are read in ${defaultZone}. If ${zoneSource} uses another time zone, pass --tz.`,
    )
    return defaultZone
  }
}

/** Replaces the characters that are not allowed in IDs and handler names. */
export function safeName(text: string): string {
  return text.replace(/[^A-Za-z0-9_.:-]+/g, '-').slice(0, 120)
}

/** Quotes the text as a single shell word. */
export function quoteShellWord(text: string): string {
  if (text.includes('\0')) throw new NotImportable('The command contains a NUL character.')
  return posixQuote(text)
}
