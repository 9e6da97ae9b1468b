/** Finds and parses the files of a systemd unit, with the precedence of systemd.unit(5) and the syntax of systemd.syntax(7). */

import { existsSync, readdirSync, statSync } from 'node:fs'
import { basename, dirname, join, resolve } from 'node:path'
import { decodeLeniently } from '../../lib/decode.ts'
import type { CommandContext } from '../context.ts'
import type { FieldWarning } from './reading.ts'

type Section = Record<string, string | string[]>

export interface Unit {
  /** The settings by section name. A repeatable setting, such as `ExecStart=`, has an array of values. */
  readonly sections: Record<string, Section>
  /** Lines that are not settings, or that look damaged. */
  readonly remarks: FieldWarning[]
  /** Why the unit cannot be imported. */
  fault?: string
}

const TIMER_TRIGGER_SETTINGS = [
  'OnCalendar',
  'OnActiveSec',
  'OnBootSec',
  'OnStartupSec',
  'OnUnitActiveSec',
  'OnUnitInactiveSec',
]
const REPEATABLE_SETTINGS = [
  ...TIMER_TRIGGER_SETTINGS,
  'Environment',
  'EnvironmentFile',
  'ExecCondition',
  'ExecStartPre',
  'ExecStart',
  'ExecStartPost',
]
/** Highest precedence first. */
const SEARCH_PATH = ['etc', 'run', 'usr/local/lib', 'usr/lib', 'lib']

/** Reads the unit or its template, then its drop-ins in name order, then the other `named` files. Returns undefined if there is no file. */
export async function readUnit(
  context: CommandContext,
  path: string,
  named: readonly string[],
): Promise<Unit | undefined> {
  const name = basename(path)
  const folders = searchDirectoriesOf(path)
  const candidates = [name, templateOf(name)].flatMap(each => folders.map(folder => join(folder, each)))
  const main = candidates.find(existsSync) ?? named.find(file => file === path)
  if (main === undefined && named.length === 0) return undefined
  const type = name.slice(name.lastIndexOf('.') + 1)
  const prefixes = [...name.replace(/@.*/, '').matchAll(/-/g)].map(
    ({ index }) => `${name.slice(0, index + 1)}.${type}`,
  )
  const owners = [name, templateOf(name), ...prefixes.reverse()]
  const dropIns = new Map<string, string>()
  for (const group of [owners, [type]])
    for (const folder of folders.flatMap(each => group.map(owner => join(each, `${owner}.d`))))
      for (const file of filesIn(folder))
        if (/^[^.].*\.conf$/.test(file) && !dropIns.has(file)) dropIns.set(file, join(folder, file))
  const ordered = [...dropIns.keys()].sort().map(file => dropIns.get(file) as string)
  const others = named.filter(file => file !== path && !ordered.some(each => resolve(each) === resolve(file)))
  const unit: Unit = { sections: Object.create(null), remarks: [] }
  for (const file of [...(main === undefined ? [] : [main]), ...ordered, ...others]) {
    const text = await context.read(file, 'the unit', decodeLeniently)
    if (file === main && text === '') unit.fault = `${file} is empty or masked, so systemd does not run it.`
    parseIntoUnit(unit, text, basename(file))
  }
  return unit
}

/** Returns a unit's template name, such as `backup@.service` for `backup@home.service`. */
export function templateOf(name: string): string {
  return name.replace(/@[^@]+(\.\w+)$/, '@$1')
}

export function isUserUnit(path: string): boolean {
  return resolve(dirname(path)).endsWith(join('systemd', 'user'))
}

/** Whether the unit's folders have the links that `systemctl enable` creates, but no link for this unit. */
export function isDisabled(path: string): boolean {
  const links = searchDirectoriesOf(path).flatMap(folder =>
    filesIn(folder)
      .filter(name => /\.(?:wants|requires|upholds)$/.test(name))
      .map(name => filesIn(join(folder, name))),
  )
  return links.length > 0 && !links.flat().includes(basename(path))
}

/**
 * Returns the directories to search for a unit and its overrides. For a unit in a standard location such as
 * /usr/lib/systemd/system, these include its counterparts under /etc and /run.
 */
function searchDirectoriesOf(path: string): string[] {
  const pattern = new RegExp(`^(.*?/)(?:${SEARCH_PATH.join('|')})/(systemd/(?:system|user))$`)
  const [, root, tail = ''] = pattern.exec(resolve(dirname(path))) ?? []
  return root === undefined ? [dirname(path)] : SEARCH_PATH.map(each => join(root, each, tail))
}

function filesIn(folder: string): string[] {
  return existsSync(folder) && statSync(folder).isDirectory() ? readdirSync(folder) : []
}

function parseIntoUnit(unit: Unit, text: string, file: string): void {
  // `systemctl cat` prints the path of each unit as a comment.
  if ((text.match(/^# \/\S+\.timer$/gm)?.length ?? 0) > 1 && text.split(/^\[Timer\]/m).length > 2)
    unit.fault = 'The input contains several timers. Pass each timer as its own file.'
  let section: Section | undefined
  for (const [number, line] of logicalLines(text)) {
    const field = `${file}:${number}`
    const title = /^\[(.+)\]$/.exec(line)?.[1]
    const [, name, value = ''] = /^([\w.-]+)[ \t]*=[ \t]*(.*)$/s.exec(line) ?? []
    if (name === 'Description') continue
    if (line.includes('\ufffd')) unit.fault = `${field} is not UTF-8. Save the file as UTF-8.`
    if (/[\u00a0\u202f\u200b\u2018\u2019\u201c\u201d]/.test(line))
      unit.remarks.push({
        field,
        reason:
          'has a no-break space, a zero-width space or a typographic quote, which is an ordinary character to systemd',
      })
    if (title !== undefined) section = unit.sections[title] ??= Object.create(null)
    else if (name !== undefined && section !== undefined) applySetting(section, name, value)
    else unit.remarks.push({ field, reason: 'is ignored: it is not a NAME=VALUE setting inside a [Section]' })
  }
}

function applySetting(section: Section, name: string, value: string): void {
  // TimeoutSec is a shorthand that also sets TimeoutStartSec.
  if (name === 'TimeoutSec') delete section.TimeoutStartSec
  // An empty value resets a setting. For a timer trigger such as `OnCalendar=`, systemd resets all other triggers too.
  if (value === '')
    for (const each of TIMER_TRIGGER_SETTINGS.includes(name) ? TIMER_TRIGGER_SETTINGS : [name])
      delete section[each]
  else section[name] = REPEATABLE_SETTINGS.includes(name) ? [...(section[name] ?? []), value] : value
}

/** Joins continuation lines, and drops comments and blank lines. Each line comes with the number of its last physical line. */
function* logicalLines(text: string): Generator<readonly [number, string]> {
  let pending = ''
  for (const [i, line] of [...text.split(/\r\n?|\n/), ''].entries()) {
    if (/^[ \t]*[#;]/.test(line)) continue
    if (line.replaceAll('\\\\', '').endsWith('\\')) {
      pending += `${line.slice(0, -1)} `
      continue
    }
    const whole = (pending + line).replace(/^[ \t]+|(?<![ \t])[ \t]+$/g, '')
    pending = ''
    if (whole !== '') yield [i + 1, whole]
  }
}
