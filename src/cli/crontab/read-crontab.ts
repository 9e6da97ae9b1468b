/**
 * Reads a crontab as this machine's cron would: in the local time zone, and in the format that its directory implies. A
 * damaged file is rejected entirely, so that partial content never creates or removes tasks.
 */

import { hostname } from 'node:os'
import { resolve } from 'node:path'
import { isCarillonError } from '../../errors.ts'
import { decodeLeniently } from '../../lib/decode.ts'
import { splitLines } from '../../model/task/crontab/lines.ts'
import { CRONTAB_LINES_MAX, type Crontab, parseCrontab } from '../../model/task/crontab/parse.ts'
import type { CrontabForm } from '../../model/task/crontab/user-column.ts'
import { MACHINE_LABEL_PREFIX } from '../../model/task/hosts/hosts.ts'
import { CliError, EXIT, usageError } from '../arguments.ts'
import { type CommandContext, toCliFailure } from '../context.ts'
import type { Flags } from '../flags.ts'
import { changeTimeOf } from './change-time.ts'
import { type CrontabTasks, importName, nameOnMachine, tasksFromEntries } from './import-plan.ts'

/** Thrown if the file is unreadable or is not text. The crontab's existing tasks stay unchanged. */
export class CrontabDamaged extends CliError {
  constructor(message: string) {
    super(EXIT.usage, 'INVALID', message)
  }
}

/** A parsed crontab, with its tasks. */
export interface LoadedCrontab extends CrontabTasks {
  readonly file: string
  readonly name: string
  readonly form: CrontabForm
  /** When the file was installed on this host, as measured before the read. */
  readonly changedAt: number
  readonly warnings: Crontab['warnings']
  /** The number of the last line, if that line does not end with a newline. */
  readonly openLine: number | undefined
  /** The text of each rejected line. */
  readonly refusedTexts: readonly string[]
  /** The worker label that restricts the tasks to one machine. */
  readonly label: string | undefined
}

export interface CrontabReadOptions {
  readonly name?: string | undefined
  readonly tz?: string | undefined
  readonly form?: 'auto' | CrontabForm | undefined
  /** If set, only the machine with this name runs the crontab. */
  readonly machine?: string | undefined
}

/** Returns the import name, which appears in the IDs and the tag of the file's tasks. */
export function crontabName(
  path: string,
  { name: given = importName(path), machine }: CrontabReadOptions,
): string {
  if (importName(given) !== given)
    throw usageError(`--name is '${given}'. Expected 1 to 60 letters, digits, underscores, dots or hyphens.`)
  return machine === undefined ? given : nameOnMachine(given, machine)
}

/** Rejects with `CrontabDamaged` if the file is unreadable or is not text. */
export async function readCrontab(
  context: CommandContext,
  path: string,
  choices: CrontabReadOptions = {},
): Promise<LoadedCrontab> {
  const { tz, form = 'auto', machine } = choices
  const name = crontabName(path, choices)
  const label = machine === undefined ? undefined : machineLabel(machine)
  const changedAt = changeTimeOf(path)
  const text = await context.read(path, 'the crontab', decodeLeniently).catch(error => {
    throw new CrontabDamaged(toCliFailure(error).message)
  })
  if (text.includes('\0'))
    throw new CrontabDamaged(
      `The crontab ${path} contains NUL characters. Check that the file is intact and saved as UTF-8.`,
    )
  if (text.endsWith('\ufffd'))
    throw new CrontabDamaged(
      `The crontab ${path} ends with an incomplete character. Check that the file is intact and saved as UTF-8.`,
    )
  const crontab = parse(text, {
    form: form === 'auto' ? (inferFormatFromPath(path) ?? 'auto') : form,
    tz: tz ?? context.zone,
  })
  const wanted = tasksFromEntries(crontab.entries, name, context.now, label)
  const refused = [...crontab.refused, ...wanted.refused].sort((a, b) => a.line - b.line)
  const texts = splitLines(text, CRONTAB_LINES_MAX)
  const refusedTexts = refused.map(({ line }) => texts[line - 1] ?? '')
  return {
    ...wanted,
    file: path,
    changedAt,
    name,
    label,
    form: crontab.form,
    openLine: /[^\r\n]$/.test(text) && texts.at(-1)?.trim() !== '' ? texts.length : undefined,
    refused,
    refusedTexts,
    warnings: [...(tz === undefined ? zoneWarnings(context, crontab) : []), ...crontab.warnings],
  }
}

function parse(text: string, options: { form: 'auto' | CrontabForm; tz: string }): Crontab {
  try {
    return parseCrontab(text, options)
  } catch (error) {
    if (isCarillonError(error)) throw usageError(error.message)
    throw error
  }
}

/**
 * Infers from the directory whether the crontab has a user column, as cron does. Copies such as `backup/etc/cron.d/php`
 * are recognized too. Returns undefined for other paths.
 */
function inferFormatFromPath(path: string): CrontabForm | undefined {
  if (path === '-') return undefined
  const full = resolve(path).replaceAll('\\', '/')
  if (/\/etc\/(?:crontab|cron\.d\/[^/]+)$/.test(full)) return 'system'
  if (
    /\/(?:var\/spool\/cron|var\/cron\/tabs|var\/at\/tabs|usr\/lib\/cron\/tabs|etc\/crontabs)\/(?:[^/]+\/)?[^/]+$/.test(
      full,
    )
  )
    return 'user'
  return undefined
}

/** If the machine's time zone is unknown, returns a warning for the first cron line that has no CRON_TZ in effect. */
function zoneWarnings({ world }: CommandContext, { entries, variables }: Crontab): Crontab['warnings'] {
  if (world.zoneDoubt === undefined) return []
  const zones = variables.filter(({ name }) => name === 'CRON_TZ')
  const first = entries.find(
    ({ line, schedule }) =>
      schedule.kind === 'cron' && (zones.findLast(zone => zone.line < line)?.value ?? '') === '',
  )
  if (first === undefined) return []
  const reason = `is read in UTC because this machine's time zone is unknown (${world.zoneDoubt}). Set the time zone with --tz.`
  return [{ line: first.line, text: '', reason }]
}

// --- Per-machine crontabs (`carillon up --crontab-here`). Normally all nodes of a mesh may load the same crontab, and
// each line runs once. With `--crontab-here`, the import name and the label include the machine name, so that other
// machines can have different files with the same name.

/** A longer machine name would not fit in a worker label. */
const MACHINE_NAME_LENGTH_MAX = 40

/** Returns the machine name for `--crontab-here`, or undefined if the crontabs belong to the whole mesh. */
export function machineOf(flags: Flags): string | undefined {
  const crontabHere = flags.value('--crontab-here') as true | string | undefined
  if (crontabHere === undefined) return undefined
  if (!flags.has('--crontab')) throw usageError('--crontab-here requires --crontab.')
  const name = crontabHere === true ? hostname() : crontabHere
  const machine = name.replace(/[^A-Za-z0-9_.-]+/g, '-').slice(0, MACHINE_NAME_LENGTH_MAX)
  if (machine !== '' && (crontabHere === true || machine === name)) return machine
  throw usageError(
    `--crontab-here is '${name}'. Expected 1 to ${MACHINE_NAME_LENGTH_MAX} letters, digits, underscores, dots or hyphens.`,
  )
}

function machineLabel(machine: string): string {
  return `${MACHINE_LABEL_PREFIX}${machine}`
}

/** True if `--crontab-here` gives this label to the tasks of the import with this name. */
export function isMachineLabelOf(name: string, label: string | undefined): boolean {
  return (
    label?.startsWith(MACHINE_LABEL_PREFIX) === true &&
    name.endsWith(`.${label.slice(MACHINE_LABEL_PREFIX.length)}`)
  )
}

/** Builds the `labels` option of `createNode()`. */
export function labelsOf(
  given: readonly string[] = [],
  machine?: string,
): { readonly labels?: readonly string[] } {
  const labels = machine === undefined ? given : [...given, machineLabel(machine)]
  return labels.length === 0 ? {} : { labels }
}
