/**
 * Resolves what the user typed to a command. Each command lists aliases familiar from other tools in `also`, and only
 * this file interprets them. Singular and plural forms are interchangeable.
 */

import { nearest } from '../lib/nearest.ts'
import type { CommandSpec } from './specs/command.ts'
import { COMMANDS } from './specs/commands.ts'
import { CONNECTION_OPTIONS } from './specs/options.ts'

interface CommandMatch {
  readonly spec: CommandSpec
  /** The number of arguments that make up the command name. */
  readonly taken: number
  /** The flags that the alias implies. For example, `tail` implies `--follow`. */
  readonly flags: readonly string[]
}

interface CommandName {
  readonly spec: CommandSpec
  readonly words: readonly string[]
  readonly flags: readonly string[]
}

/** All command names and aliases. Two-word names come first so that the longest match wins. */
const NAMES_AND_ALIASES: readonly CommandName[] = COMMANDS.flatMap(spec =>
  [spec.name, ...(spec.also ?? [])].map(text => {
    const parts = text.split(' ')
    const [words, flags] = [
      parts.filter(part => !part.startsWith('-')),
      parts.filter(part => part.startsWith('-')),
    ]
    return { spec, words, flags }
  }),
).sort((a, b) => b.words.length - a.words.length)

/** Hints for words that could mean several commands. The CLI does not guess, because some commands are irreversible. */
const AMBIGUOUS_COMMAND_HINTS: Readonly<Record<string, string>> = {
  start:
    'use `carillon up` to start a node, `trigger ID` to run a task now, or `resume ID` to resume a paused task',
  stop: 'use `carillon pause ID` or `cancel ID` to stop a task, and Ctrl-C or SIGTERM to stop a node',
  restart: 'use `carillon retry ID` to retry a failed run, or `trigger ID` to run a task now',
  edit: 'use `carillon schedule --id ID` to replace the schedule of a task',
  update: 'use `carillon schedule --id ID` to replace the schedule of a task',
}

/** Finds the command named by the first arguments. */
export function findCommand(words: readonly string[]): CommandMatch | undefined {
  for (const isSame of [(a: string, b: string) => a === b, equalsIgnoringPlural])
    for (const { spec, words: name, flags } of NAMES_AND_ALIASES)
      if (name.every((part, i) => isSame(part, words[i] ?? ''))) return { spec, taken: name.length, flags }
  return undefined
}

/** Treats singular and plural forms, such as 'log' and 'logs', as equal. */
function equalsIgnoringPlural(a: string, b: string): boolean {
  return a === b || (b.length > 2 && a.replace(/s$/, '') === b.replace(/s$/, ''))
}

/** Returns the aliases that start with `typed`, for shell completion. Returns none if a command name matches. */
export function matchingAliases(typed: string): ReadonlyArray<readonly [name: string, summary: string]> {
  if (typed === '' || COMMANDS.some(({ name }) => name.startsWith(typed))) return []
  return NAMES_AND_ALIASES.flatMap(({ spec, words: [first = '', second] }) =>
    second === undefined && first.startsWith(typed) ? [[first, spec.summary] as const] : [],
  )
}

/**
 * Rewrites the arguments for the parser: resolves aliases, moves flags after the command name, and turns `help` into
 * `--help`.
 */
export function normalizeArgv(argv: readonly string[]): readonly string[] {
  const lead = leadingFlags(argv)
  const rest = argv.slice(lead.length)
  const [first = ''] = rest
  if (first === 'version' || first === '-v') return ['--version']
  if (first === 'help' || first === '--help' || first === '-h') return helpArgv(rest.slice(1))
  const found = findCommand(rest)
  if (found === undefined) return normalizeGroup(argv)
  const name = found.spec.name.split(' ')
  const behind = rest.slice(found.taken)
  const end = behind.indexOf('--')
  if ((end < 0 ? behind : behind.slice(0, end)).includes('--help')) return [...name, '--help']
  return [...name, ...found.flags, ...lead, ...behind]
}

function helpArgv(words: readonly string[]): readonly string[] {
  if (words[0] === 'help' || words[0] === 'version') return ['--help']
  const found = findCommand(words)
  if (found !== undefined) return [...found.spec.name.split(' '), '--help']
  const [group] = normalizeGroup(words)
  // Pass an unknown name on without `--help`, so that the parser suggests the correct name.
  return group === undefined || group.startsWith('-')
    ? ['--help']
    : isGroup(group)
      ? [group, '--help']
      : [group]
}

/** Returns the connection flags before the command name. Other tools put them there, as in `docker --host ... ps`. */
function leadingFlags(argv: readonly string[]): readonly string[] {
  let at = 0
  while (argv[at]?.startsWith('--') === true) {
    const [flag] = (argv[at] as string).split('=')
    const option = CONNECTION_OPTIONS.find(({ flags }) => flags.split(' ')[0] === flag)
    if (option === undefined) return []
    at += option.flags.includes('<') && flag === argv[at] ? 2 : 1
  }
  return argv.slice(0, at)
}

function isGroup(word: string): boolean {
  return COMMANDS.some(({ name }) => name.startsWith(`${word} `))
}

/** Normalizes the name of a command group when its subcommand is missing or unknown. */
function normalizeGroup(argv: readonly string[]): readonly string[] {
  const [first = ''] = argv
  const group = COMMANDS.map(({ name }) => name.split(' ')).find(
    ([word = '', second]) => second !== undefined && equalsIgnoringPlural(word, first),
  )
  return group === undefined ? argv : [group[0] as string, ...argv.slice(1)]
}

/**
 * Returns a hint for an unknown command. `hasSuggestion` is true if the parser has already suggested a similar command.
 */
export function suggestCommand(word: string, suggested: readonly string[]): string | undefined {
  if (Object.hasOwn(AMBIGUOUS_COMMAND_HINTS, word)) return AMBIGUOUS_COMMAND_HINTS[word]
  // Commander's suggestions win ties. Commander does not know the aliases, which may be closer.
  const near = nearest(word, [...suggested, ...NAMES_AND_ALIASES.map(({ words }) => words[0] as string)])
  if (near === undefined || suggested.includes(near)) return undefined
  // All short words have a small edit distance, so their first letters must also match.
  return word.length < 5 && near[0] !== word[0] ? undefined : `did you mean ${near}?`
}
