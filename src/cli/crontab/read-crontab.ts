/**
 * Reads a crontab file as this machine's cron would: in its zone, and in the form of its folder. A damaged file is refused
 * as a whole, so that no task is made from a part of it, and none removed.
 */

import { hostname } from 'node:os'
import { resolve } from 'node:path'
import { isCarillonError } from '../../errors.ts'
import { linesOfFile } from '../../lib/text.ts'
import { linesOf } from '../../model/task/crontab/lines.ts'
import { CRONTAB_LINES_MAX, type Crontab, parseCrontab } from '../../model/task/crontab/parse.ts'
import type { CrontabForm } from '../../model/task/crontab/user-column.ts'
import { CliError, EXIT, wrongUse } from '../arguments.ts'
import { type CommandContext, faultOf } from '../context.ts'
import type { Flags } from '../flags.ts'
import { importName, nameOnMachine, type Wanted, wantedOf } from './import-plan.ts'

/** The file can't be read, or is no text: its tasks stay as they are. */
export class CrontabDamaged extends CliError {
  constructor(message: string) {
    super(EXIT.usage, 'INVALID', message)
  }
}

/** A parsed crontab, with its tasks. */
export interface ReadCrontab extends Wanted {
  readonly file: string
  readonly name: string
  readonly form: CrontabForm
  readonly warnings: Crontab['warnings']
  /** The last line, if no line break follows it. */
  readonly openLine: number | undefined
  /** The texts of the refused lines. */
  readonly refusedTexts: readonly string[]
  /** Of the machine that alone runs its lines. */
  readonly label: string | undefined
  /** The commands that may run: those of its lines, and those that tasks of refused lines may have. */
  readonly commands: readonly string[]
}

export interface CrontabChoices {
  readonly name?: string | undefined
  readonly tz?: string | undefined
  readonly form?: 'auto' | CrontabForm | undefined
  /** Its lines run on this machine alone. */
  readonly machine?: string | undefined
}

/** By which the tasks of the file are known. */
export function crontabName(
  path: string,
  { name: given = importName(path), machine }: CrontabChoices,
): string {
  if (importName(given) !== given)
    throw wrongUse(`--name is '${given}'. Expected 1 to 60 letters, digits, underscores, dots or hyphens.`)
  return machine === undefined ? given : nameOnMachine(given, machine)
}

/** Rejects with CrontabDamaged if the file is no text that can be read. */
export async function readCrontab(
  context: CommandContext,
  path: string,
  choices: CrontabChoices = {},
): Promise<ReadCrontab> {
  const { tz, form = 'auto', machine } = choices
  const name = crontabName(path, choices)
  const label = machine === undefined ? undefined : machineLabel(machine)
  const text = await context.read(path, 'the crontab', linesOfFile).catch(error => {
    throw new CrontabDamaged(faultOf(error).message)
  })
  if (text.includes('\0'))
    throw new CrontabDamaged(
      `The crontab ${path} contains NUL characters. Check that the file is intact and saved as UTF-8.`,
    )
  const crontab = parse(text, {
    form: form === 'auto' ? (formByPath(path) ?? 'auto') : form,
    tz: tz ?? context.zone,
  })
  const wanted = wantedOf(crontab.entries, name, context.now, label)
  const refused = [...crontab.refused, ...wanted.refused].sort((a, b) => a.line - b.line)
  const texts = linesOf(text, CRONTAB_LINES_MAX)
  const refusedTexts = refused.map(({ line }) => texts[line - 1] ?? '')
  return {
    ...wanted,
    file: path,
    name,
    label,
    form: crontab.form,
    openLine: /[^\r\n]$/.test(text) && texts.at(-1)?.trim() !== '' ? texts.length : undefined,
    refused,
    refusedTexts,
    warnings: [
      ...(tz === undefined ? zoneRemark(context, crontab) : []),
      ...userRemark(crontab),
      ...crontab.warnings,
    ],
    commands: [
      ...wanted.lines.flatMap(({ command, written }) => [command, written]),
      ...wanted.reboots.map(({ command }) => command),
      ...refusedTexts.flatMap(endsOf),
    ],
  }
}

function parse(text: string, options: { form: 'auto' | CrontabForm; tz: string }): Crontab {
  try {
    return parseCrontab(text, options)
  } catch (error) {
    if (isCarillonError(error)) throw wrongUse(error.message)
    throw error
  }
}

/**
 * The form of a crontab by its path: cron decides by the folder whether a file has a user column. Undefined for any
 * other path. Copies of such folders count as well (`backup/etc/cron.d/php`).
 */
function formByPath(path: string): CrontabForm | undefined {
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

/**
 * A warning for the first line that depends on the machine's zone, if that is unknown: one above each CRON_TZ, or below an
 * empty one.
 */
function zoneRemark({ world }: CommandContext, { entries, variables }: Crontab): Crontab['warnings'] {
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

function userRemark({ entries }: Crontab): Crontab['warnings'] {
  const users = new Set(entries.flatMap(({ user }) => (user === undefined ? [] : [user])))
  const first = entries.find(({ user }) => user !== undefined)
  if (first === undefined) return []
  const reason = `names users (${[...users].slice(0, 5).join(', ')}), but all commands run as the user who runs the node.`
  return [{ line: first.line, text: '', reason }]
}

/** Five fields, one too many, and an account. */
const ENDS_MAX = 8

/**
 * The possible commands of a refused line. It keeps its earlier task, which may be due before the tasks are compared with
 * the file, and whose command is one of the ends of the line. An end with a star is left out, as it would allow every
 * command that begins like it.
 */
function endsOf(text: string): string[] {
  const [head = ''] = text.split(/(?<!\\)%/)
  const line = head.replaceAll('\\%', '%').trim()
  const starts = [...line.matchAll(/(?<=\s)\S/g)].slice(0, ENDS_MAX)
  return line.endsWith('*') ? [] : starts.map(({ index }) => line.slice(index))
}

// --- Crontabs of one machine (`carillon up --crontab-here`). In a mesh a crontab belongs to all nodes: each of them
// may have the same file, and every line runs once. Those of `--crontab-here` have a name and a label of their machine,
// so that others may have other files of that name.

/** The label has room for no more. */
const LENGTH_MAX = 40

/** Undefined: the crontabs belong to the whole mesh. */
export function machineOf(flags: Flags): string | undefined {
  const crontabHere = flags.value('--crontab-here') as true | string | undefined
  if (crontabHere === undefined) return undefined
  if (!flags.has('--crontab')) throw wrongUse('--crontab-here requires --crontab.')
  const name = crontabHere === true ? hostname() : crontabHere
  const machine = name.replace(/[^A-Za-z0-9_.-]+/g, '-').slice(0, LENGTH_MAX)
  if (machine !== '' && (crontabHere === true || machine === name)) return machine
  throw wrongUse(
    `--crontab-here is '${name}'. Expected 1 to ${LENGTH_MAX} letters, digits, underscores, dots or hyphens.`,
  )
}

function machineLabel(machine: string): string {
  return `machine-${machine}`
}

/** Those of a node, as an option of createNode. */
export function labelsOf(
  given: readonly string[] = [],
  machine?: string,
): { readonly labels?: readonly string[] } {
  const labels = machine === undefined ? given : [...given, machineLabel(machine)]
  return labels.length === 0 ? {} : { labels }
}
