/**
 * Decides which shell tasks an allowlist admits. The shell and variables such as PATH select programs too, so a payload
 * may set only those that its entry names (see docs/operations/shell-commands.md).
 */

import { hasOnlyArgumentsFrom } from './shell-arguments.ts'

/** The parts of a shell task's payload that decide what runs. */
export interface CommandPayload {
  readonly command: string
  readonly shell?: string | undefined
  readonly env?: Readonly<Record<string, string>> | undefined
  readonly cwd?: string | undefined
  readonly stdin?: string | undefined
  readonly as?: 'cron' | undefined
  readonly user?: string | undefined
}

/** A line of a crontab that this process has loaded. It admits exactly its own payload. */
export interface CrontabJob {
  /** The import name of the crontab. */
  readonly crontab: string
  readonly payload: CommandPayload
  /** The line's task, and the name of this host. Undefined if the host's file may lack the line. */
  readonly owner?: { readonly task: string; readonly host: string } | undefined
}

export type AllowedCommand = string | CrontabJob

/** The entry that admits every payload. */
export const ANY_COMMAND = '*'
export const DEFAULT_SHELL = '/bin/sh'

/** Matches the start of an entry such as `SHELL=/bin/bash TARGET=* backup`. */
const DECLARATIONS_PATTERN = /^(?:(?:\w+=\*|SHELL=\S+) +)*/
/** An entry such as `$HOME/bin/backup` does not mean to let a payload choose these. */
const PROGRAM_VARIABLES: readonly string[] = ['HOME', 'PATH']
const SYSTEM_DIRECTORY = '(?:/usr(?:/local)?)?/s?bin'
/** The usual header of an imported crontab, which selects no program but the system's. */
const CRON_HEADER_PATTERN = new RegExp(
  `^(?:SHELL=(?:/usr)?/bin/(?:ba)?sh|PATH=${SYSTEM_DIRECTORY}(?::${SYSTEM_DIRECTORY})*|HOME=/|(?:MAILTO|MAILFROM|CRON_TZ|RANDOM_DELAY|TZ|LANG)=.*)$`,
)

/** Returns why the allowlist rejects the payload, or undefined if an entry admits it. */
export function whyForbidden(
  payload: CommandPayload,
  allowed: readonly AllowedCommand[],
): string | undefined {
  const { command } = payload
  let remedy = 'Add it to `commands` (`carillon up --commands`).'
  for (const entry of allowed) {
    if (entry === ANY_COMMAND) return undefined
    if (typeof entry !== 'string') {
      if (entry.payload.command !== command) continue
      if (settingsOf(payload) === settingsOf(entry.payload)) return undefined
      if (!hasSettings(payload) && entry.payload.user === undefined) return undefined
      remedy = `Its user, shell, input or variables differ from its line in the crontab ${entry.crontab}. Edit that file, and reload it.`
      continue
    }
    for (const pattern of commandPatternsOf(entry)) {
      const prefix = pattern.endsWith('*') ? pattern.slice(0, -1) : undefined
      if (prefix === undefined ? command !== pattern : !command.startsWith(prefix)) continue
      if (prefix && !hasOnlyArgumentsFrom(command, prefix.length)) {
        remedy = `The * in ${JSON.stringify(entry)} admits only arguments. Quote them, or add the whole command to \`commands\` (\`carillon up --commands\`).`
        continue
      }
      const unnamed = unnamedSettings(payload, declarationsOf(entry))
      if (unnamed.length === 0) return undefined
      remedy = `Its entry in \`commands\` (\`carillon up --commands\`) must name its shell and variables: ${JSON.stringify([...unnamed, entry].join(' '))}.`
    }
  }
  return `The command ${JSON.stringify(command)} is not allowed on this node. ${remedy}`
}

/** Returns the entry with and without its declarations, because a command can start with the same assignments. */
export function commandPatternsOf(entry: string): readonly string[] {
  return [...new Set([entry, entry.replace(DECLARATIONS_PATTERN, '')])]
}

/** Returns the entry's declarations, such as `TARGET=*`, and `$NAME` for each variable that its command uses. */
export function declarationsOf(entry: string): string[] {
  const declared = DECLARATIONS_PATTERN.exec(entry)?.[0].split(' ') ?? []
  const used = [...entry.matchAll(/\$\{?([A-Za-z_]\w*)/g)].map(([, name]) => `$${name}`)
  return [...new Set([...declared, ...used])].filter(each => each !== '')
}

/** Returns the declarations that this payload needs in addition to `declared`. */
export function unnamedSettings(
  { shell = DEFAULT_SHELL, env = {}, as }: CommandPayload,
  declared: readonly string[],
): string[] {
  const isDeclared = (name: string, value: string): boolean =>
    declared.includes(`${name}=*`) ||
    declared.includes(`${name}=${value}`) ||
    (as === 'cron' && !name.includes('=') && CRON_HEADER_PATTERN.test(`${name}=${value}`))
  const unnamed = Object.entries(env)
    .filter(([name, value]) => !isDeclared(name, value))
    .filter(([name]) => !declared.includes(`$${name}`) || PROGRAM_VARIABLES.includes(name))
    .map(([name, value]) => (name === 'SHELL' ? `SHELL=${value}` : `${name}=*`))
  if (shell !== DEFAULT_SHELL && !isDeclared('SHELL', shell)) unnamed.unshift(`SHELL=${shell}`)
  return [...new Set(unnamed)]
}

/** Returns a string that is equal for payloads that run in the same way. */
export function settingsOf({ command, shell, env, cwd, stdin, as, user }: CommandPayload): string {
  return JSON.stringify([command, shell, Object.entries(env ?? {}).sort(), cwd, stdin, as, user])
}

export function hasSettings(payload: CommandPayload): boolean {
  return settingsOf(payload) !== settingsOf({ command: payload.command })
}
