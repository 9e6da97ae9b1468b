/** The result of reading a source: a draft task for each schedule and job, and everything that could not be carried over. */

import { isCarillonError } from '../../errors.ts'
import type { TaskOptions } from '../../model/task/options/options.ts'
import type { Times } from '../../model/task/schedule/foreign/times.ts'
import type { CommandContext } from '../context.ts'

export interface Remark {
  readonly field: string
  readonly reason: string
}

export interface Draft {
  /** Without an id; and without the instants, if it has `times`. */
  readonly options: TaskOptions
  /** When the source fires, by its own rules. */
  readonly times?: readonly Times[] | undefined
  /** The next instant that the source has stored. */
  readonly storedNextAt?: number | undefined
  /** A job that waits in a queue: it runs once, also if its time is past. */
  readonly isJob?: boolean
  readonly isPaused?: boolean
  /** Identifies the code that processes the job at the source, such as the ARN of a function. */
  readonly consumer?: string | undefined
  /** The job's queue, if the queue selects the worker and is not the handler's name. */
  readonly queue?: string
  readonly remarks: readonly Remark[]
}

export interface Origin {
  /** The file or the database. */
  readonly from: string
  /** What the source calls it; empty for a whole file. */
  readonly name: string
}

export type Importer = (context: CommandContext, words: readonly string[], reading: Reading) => Promise<void>

/** A schedule or job can't become a task; the others of its source can. */
export class NotTaken extends Error {}

export class Reading {
  readonly drafts: (Origin & Draft)[] = []
  readonly notTaken: (Origin & { readonly reason: string })[] = []
  /** What holds for many tasks, said once. */
  readonly notes = new Set<string>()
  /** Parts of the source that are not carried and belong to no single task. Like remarks, they fail `--strict`. */
  readonly omissions = new Set<string>()

  /** `make` throws NotTaken or INVALID with the reason. */
  take(origin: Origin, make: () => Draft): void {
    this.attempt(origin, () => this.drafts.push({ ...origin, ...make() }))
  }

  attempt<T>(origin: Origin, read: () => T): T | undefined {
    try {
      return read()
    } catch (error) {
      if (!(error instanceof NotTaken) && !isCarillonError(error, 'INVALID')) throw error
      this.refuse(origin, error.message)
      return undefined
    }
  }

  refuse({ from, name }: Origin, reason: string): void {
    this.notTaken.push({ from, name, reason })
  }

  /** The zone of schedules that name none. `whose`: where the source takes it from. */
  zoneOr(given: string | undefined, context: CommandContext, whose: string, usual = context.zone): string {
    const zone = given || context.flags.text('--tz')
    if (zone !== undefined) return zone
    this.notes.add(
      `Schedules without a time zone are read in ${usual}. If ${whose} uses another time zone, pass --tz.`,
    )
    return usual
  }
}

/** With the characters that ids and the names of handlers may have. */
export function safeName(text: string): string {
  return text.replace(/[^A-Za-z0-9_.:-]+/g, '-').slice(0, 120)
}

/** One word for sh. */
export function quoted(text: string): string {
  if (text.includes('\0')) throw new NotTaken('The command contains a NUL character.')
  return /^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", `'\\''`)}'`
}
