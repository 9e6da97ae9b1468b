/**
 * Finds the command that is meant. People know other names from other tools: each command has its own in `also`, and no other place knows
 * them. A name in the singular or plural will do as well.
 */

import { nearest } from '../lib/nearest.ts'
import type { CommandSpec } from './specs/command.ts'
import { COMMANDS } from './specs/commands.ts'
import { NODE } from './specs/options.ts'

interface Found {
  readonly spec: CommandSpec
  /** How many words name it. */
  readonly taken: number
  /** What the name says besides: `tail` follows. */
  readonly flags: readonly string[]
}

interface Name {
  readonly spec: CommandSpec
  readonly words: readonly string[]
  readonly flags: readonly string[]
}

/** Names of two words first. */
const NAMES: readonly Name[] = COMMANDS.flatMap(spec =>
  [spec.name, ...(spec.also ?? [])].map(text => {
    const parts = text.split(' ')
    const [words, flags] = [
      parts.filter(part => !part.startsWith('-')),
      parts.filter(part => part.startsWith('-')),
    ]
    return { spec, words, flags }
  }),
).sort((a, b) => b.words.length - a.words.length)

/** Words that may mean several commands: none is guessed, as some can't be taken back. */
const OPEN: Readonly<Record<string, string>> = {
  start:
    'use `carillon up` to start a node, `trigger ID` to run a task now, or `resume ID` to resume a paused task',
  stop: 'use `carillon pause ID` or `cancel ID` to stop a task, and Ctrl-C or SIGTERM to stop a node',
  restart: 'use `carillon retry ID` to retry a failed run, or `trigger ID` to run a task now',
  edit: 'use `carillon schedule --id ID` to replace the schedule of a task',
  update: 'use `carillon schedule --id ID` to replace the schedule of a task',
}

/** The command that these words begin with. */
export function commandOf(words: readonly string[]): Found | undefined {
  for (const isSame of [(a: string, b: string) => a === b, isOtherNumber])
    for (const { spec, words: name, flags } of NAMES)
      if (name.every((part, i) => isSame(part, words[i] ?? ''))) return { spec, taken: name.length, flags }
  return undefined
}

/** 'log' and 'logs'. */
function isOtherNumber(a: string, b: string): boolean {
  return a === b || (b.length > 2 && a.replace(/s$/, '') === b.replace(/s$/, ''))
}

/** The other names that begin so, for completion; none where a command does. */
export function otherNames(typed: string): ReadonlyArray<readonly [name: string, summary: string]> {
  if (typed === '' || COMMANDS.some(({ name }) => name.startsWith(typed))) return []
  return NAMES.flatMap(({ spec, words: [first = '', second] }) =>
    second === undefined && first.startsWith(typed) ? [[first, spec.summary] as const] : [],
  )
}

/** The words as the parser takes them: by the command's own name, its flags behind it, and `help` as a flag. */
export function plainLine(argv: readonly string[]): readonly string[] {
  const lead = leadOf(argv)
  const rest = argv.slice(lead.length)
  const [first = ''] = rest
  if (first === 'version' || first === '-v') return ['--version']
  if (first === 'help' || first === '--help' || first === '-h') return helpLine(rest.slice(1))
  const found = commandOf(rest)
  if (found === undefined) return withGroup(argv)
  const name = found.spec.name.split(' ')
  const behind = rest.slice(found.taken)
  const end = behind.indexOf('--')
  if ((end < 0 ? behind : behind.slice(0, end)).includes('--help')) return [...name, '--help']
  return [...name, ...found.flags, ...lead, ...behind]
}

function helpLine(words: readonly string[]): readonly string[] {
  if (words[0] === 'help' || words[0] === 'version') return ['--help']
  const found = commandOf(words)
  if (found !== undefined) return [...found.spec.name.split(' '), '--help']
  const [group] = withGroup(words)
  // A wrong name is answered with the right one.
  return group === undefined || group.startsWith('-')
    ? ['--help']
    : isGroup(group)
      ? [group, '--help']
      : [group]
}

/** The options of a node stand before the command in other tools: `docker --host ... ps`. */
function leadOf(argv: readonly string[]): readonly string[] {
  let at = 0
  while (argv[at]?.startsWith('--') === true) {
    const [flag] = (argv[at] as string).split('=')
    const option = NODE.find(({ flags }) => flags.split(' ')[0] === flag)
    if (option === undefined) return []
    at += option.flags.includes('<') && flag === argv[at] ? 2 : 1
  }
  return argv.slice(0, at)
}

function isGroup(word: string): boolean {
  return COMMANDS.some(({ name }) => name.startsWith(`${word} `))
}

/** With the group's own name, where its command is missing or wrong. */
function withGroup(argv: readonly string[]): readonly string[] {
  const [first = ''] = argv
  const group = COMMANDS.map(({ name }) => name.split(' ')).find(
    ([word = '', second]) => second !== undefined && isOtherNumber(word, first),
  )
  return group === undefined ? argv : [group[0] as string, ...argv.slice(1)]
}

/** What to write in place of a word that is no command; `isKnown`: the parser has found a command that is close. */
export function instead(word: string, isKnown: boolean): string | undefined {
  if (Object.hasOwn(OPEN, word)) return OPEN[word]
  if (isKnown) return undefined
  const near = nearest(
    word,
    NAMES.map(({ words }) => words[0] as string),
  )
  // Of short words any is near to any other.
  return near === undefined || (word.length < 5 && near[0] !== word[0]) ? undefined : `did you mean ${near}?`
}
