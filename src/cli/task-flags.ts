/** Converts the flags of `carillon schedule` and `carillon update` to task options. */

import { omitUndefined } from '../lib/omit-undefined.ts'
import type { AnyTaskOptions, RetryOptions } from '../model/task/options/options.ts'
import { parseInterval } from '../model/task/schedule/cron-advice.ts'
import { PERIODS } from '../model/task/schedule/period.ts'
import { parseDurationArg, parseJsonArg, usageError } from './arguments.ts'
import type { CommandContext } from './context.ts'
import type { Flag, Flags } from './flags.ts'
import { dependsOnZone, parseEndTimeArg, parseTimeArg } from './instants.ts'

/**
 * The task options that are built from command-line flags. The type is partial because a `--command` task has no
 * handler name.
 */
export type TaskOptionsFromFlags = Partial<AnyTaskOptions>

/**
 * Most flags map directly to an option (specs/tasks.ts), and this function converts the rest. `zone` applies to times
 * without an offset.
 */
export async function optionsFromFlags(context: CommandContext, zone: string): Promise<TaskOptionsFromFlags> {
  const { flags, now } = context
  const payload = await payloadOf(context)
  const instant = (flag: Flag): number | undefined =>
    flags.read(flag, text => {
      // Pass numeric timestamps through. The node checks whether the number is valid as an interval's anchor.
      if (/^\d{9,}$/.test(text)) return Number(text)
      const since = flag === '--end' ? instant('--start') : undefined
      const read = flag === '--end' ? parseEndTimeArg : parseTimeArg
      return read(text, flag, { now, zone, side: 'future', since })
    })
  const after = flags.text('--after') ?? ''
  if (/^[a-z][\w.:,-]*$/i.test(after) && !/\d/.test(after))
    throw usageError(
      `--after is '${after}'. Expected a duration like 10m. To run after other tasks, use --when ${after}.`,
    )
  const options = flags.options<TaskOptionsFromFlags>(instant)
  const every = flags.read('--every', (text, flag) => parseDurationArg(text, flag, parseInterval))
  return omitUndefined<object>({
    payload,
    ...options,
    every,
    when: parseWhenFlag(flags),
    meta: parseMetaFlags(flags),
    jitter: flags.read('--jitter', parseJitterFlag),
    retry: parseRetryFlags(flags, options.retry as RetryOptions),
  })
}

function parseMetaFlags(flags: Flags): AnyTaskOptions['meta'] {
  const entries = flags.list('--meta')?.map(text => {
    const at = text.indexOf('=')
    if (at < 1) throw usageError(`--meta is '${text}'. Expected KEY=VALUE, like requestId=r-17.`)
    return [text.slice(0, at), text.slice(at + 1)]
  })
  return entries && Object.fromEntries(entries)
}

function parseWhenFlag(flags: Flags): AnyTaskOptions['when'] {
  const given = flags.value('--when') as readonly string[] | undefined
  const per = PERIODS.find(each => each === flags.text('--per'))
  if (given === undefined && (flags.has('--any') || per !== undefined))
    throw usageError('--any and --per need --when. Example: --when load,rates --per day')
  if (given === undefined) return undefined
  const time = given.find(text => /\*|^@|^\d\d?:\d\d|^\d{4}-\d\d-\d\d/.test(text))
  if (time !== undefined)
    throw usageError(
      `--when is '${time}'. Expected task IDs. To run at a given time, use ${/[*@]/.test(time) ? '--cron' : '--at'}.`,
    )
  return flags.has('--any') ? { any: given, per } : { all: given, per }
}

function parseJitterFlag(text: string, flag: string): AnyTaskOptions['jitter'] {
  if (text === 'auto') return text
  if (!/\d/.test(text)) throw usageError(`${flag} is '${text}'. Expected auto or a duration like 10m.`)
  return parseDurationArg(text, flag)
}

async function payloadOf(context: CommandContext): Promise<unknown> {
  const { flags } = context
  const path = flags.text('--payload-file')
  if (path === undefined) return flags.json('--payload')
  if (flags.has('--payload')) throw usageError('--payload cannot be combined with --payload-file.')
  const text = await context.read(path, 'the payload file')
  if (text.trim() === '')
    throw usageError(
      `The payload file ${path} is empty. Put a JSON value in the file, or omit --payload-file.`,
    )
  return parseJsonArg(text, path)
}

/** Returns true if a time was given without a UTC offset and therefore uses the local time zone. */
export function usesLocalZone(flags: Flags): boolean {
  if (flags.has('--cron')) return false
  if (flags.has('--rrule')) return rruleUsesLocalZone(flags, flags.text('--rrule'))
  return (['--at', '--start', '--end', '--anchor'] as const).some(flag => flags.read(flag, dependsOnZone))
}

/**
 * Returns true if the RRULE takes its time of day from a `--start` without an offset. Such a rule uses this machine's
 * time zone.
 */
export function rruleUsesLocalZone(flags: Flags, rule: string | undefined): boolean {
  return rule !== undefined && !/DTSTART/i.test(rule) && flags.read('--start', dependsOnZone) === true
}

/** Builds the `retry` option from `--retry`. `more` holds the values of the other `--retry-*` flags. */
function parseRetryFlags(flags: Flags, more: RetryOptions | undefined): AnyTaskOptions['retry'] {
  if (flags.text('--retry') === 'off') {
    if (more !== undefined) throw usageError('--retry off cannot be combined with other --retry flags.')
    return false
  }
  const max = flags.number('--retry', 1, 1000)
  return more === undefined ? max : omitUndefined({ ...more, max })
}
