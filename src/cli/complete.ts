/**
 * Shell completion. The shell's script calls `carillon complete -- <words>`, which takes commands from the command
 * specs, and task IDs and handler names from the running node. The node gets 300 ms to respond. Errors are hidden,
 * because they would garble the prompt.
 *
 * The output has one `value<TAB>description` line per candidate. The last line is `:file`, `:directory` or `:none`, the
 * kind of path that the shell should complete itself.
 */

import { EXIT } from './arguments.ts'
import { findCommand, matchingAliases } from './command-names.ts'
import { type CliEnvironment, CommandContext } from './context.ts'
import { findNode } from './find-node.ts'
import { type Completion, Flags, longFlag, type OptionSpec } from './flags.ts'
import type { RemoteNode } from './remote.ts'
import type { CommandSpec } from './specs/command.ts'
import { COMMANDS, groupSummary } from './specs/commands.ts'
import { CONNECTION_OPTIONS } from './specs/options.ts'

const NODE_TIMEOUT_MS = 300
const CANDIDATES_MAX = 500
const TASKS_READ_MAX = 5000

interface Candidates {
  readonly values: readonly (readonly [value: string, text: string])[]
  /** The kind of path that the shell adds. */
  readonly paths: 'file' | 'directory' | 'none'
}

const NO_CANDIDATES: Candidates = { values: [], paths: 'none' }

/**
 * Runs the hidden command `carillon complete -- <words>`. The words are those after `carillon`, up to the word at the
 * cursor.
 */
export async function runComplete(words: readonly string[], world: CliEnvironment): Promise<number> {
  const context = new CommandContext(world, false)
  const { values, paths } = await candidatesOf(words, (kind, typed) =>
    fetchCandidates(context, kind, typed, words).catch(() => []),
  )
  for (const [value, text] of values.slice(0, CANDIDATES_MAX)) await context.print(`${value}\t${text}`)
  await context.print(`:${paths}`)
  return EXIT.done
}

type FetchNodeCandidates = (
  kind: 'task' | 'handler',
  typed: string,
) => Promise<readonly (readonly [string, string])[]>

export async function candidatesOf(
  words: readonly string[],
  queryNode: FetchNodeCandidates,
): Promise<Candidates> {
  const typed = words.at(-1) ?? ''
  const before = words.slice(0, -1)
  if (before[0] === 'help') return commandCandidates(before.slice(1), typed)
  const found = findCommand(before)
  if (found === undefined) return commandCandidates(before, typed)
  const { spec, taken } = found
  const rest = before.slice(taken)
  const assigned = /^(--[a-z-]+)=(.*)$/s.exec(typed)
  if (assigned !== null) {
    const option = optionOf(spec, assigned[1] as string)
    if (option === undefined) return NO_CANDIDATES
    const found = await valueCandidates(option, assigned[2] as string, queryNode)
    return { ...found, values: found.values.map(([value, text]) => [`${assigned[1]}=${value}`, text]) }
  }
  const last = rest.at(-1)
  const open = last === undefined ? undefined : optionOf(spec, last)
  if (open !== undefined && takesValue(open)) return valueCandidates(open, typed, queryNode)
  if (typed.startsWith('-')) return flagCandidates(spec, rest, typed)
  const position = countPositionals(spec, rest)
  const word = spec.words[position] ?? (spec.words.at(-1)?.many === true ? spec.words.at(-1) : undefined)
  if (word !== undefined) return valueCandidates(word, typed, queryNode)
  return typed === '' ? flagCandidates(spec, rest, '--') : NO_CANDIDATES
}

function commandCandidates(before: readonly string[], typed: string): Candidates {
  const [group] = before
  if (typed.startsWith('-') && group === undefined) {
    const own = [
      ['--help', 'show help'],
      ['--version', 'print the version'],
    ] as const
    return { values: own.filter(([flag]) => flag.startsWith(typed)), paths: 'none' }
  }
  const values = new Map<string, string>()
  for (const { name, summary } of COMMANDS) {
    const [first = '', second] = name.split(' ')
    if (group === undefined) values.set(first, second === undefined ? summary : groupSummary(first))
    else if (group === first && second !== undefined && before.length === 1) values.set(second, summary)
  }
  if (group === undefined) {
    values.set('help', 'show help and examples').set('version', 'print the version')
    for (const [name, summary] of matchingAliases(typed)) values.set(name, summary)
  }
  return { values: [...values].filter(([word]) => word.startsWith(typed)), paths: 'none' }
}

function optionOf(spec: CommandSpec, flag: string): OptionSpec | undefined {
  return spec.options.find(option => option.flags.split(/[ ,]+/).includes(flag))
}

function takesValue(option: OptionSpec): boolean {
  return /[<[]/.test(option.flags)
}

function flagCandidates(spec: CommandSpec, used: readonly string[], typed: string): Candidates {
  const free = spec.options.filter(
    option => option.many === true || !used.some(word => optionOf(spec, word) === option),
  )
  const values = [...free.map(option => [longFlag(option), option.text]), ['--help', 'show help']]
  return { values: (values as [string, string][]).filter(([flag]) => flag.startsWith(typed)), paths: 'none' }
}

/** The number of words that are neither options nor their values. */
function countPositionals(spec: CommandSpec, words: readonly string[]): number {
  let count = 0
  for (let i = 0; i < words.length; i++) {
    const word = words[i] as string
    const option = optionOf(spec, word)
    if (option !== undefined && takesValue(option)) i++
    else if (!word.startsWith('-')) count++
  }
  return count
}

async function valueCandidates(
  of: { readonly choices?: readonly string[]; readonly completion?: Completion; readonly text: string },
  typed: string,
  queryNode: FetchNodeCandidates,
): Promise<Candidates> {
  const { choices, completion: kind, text } = of
  if (kind === 'file' || kind === 'directory') return { values: [], paths: kind }
  const all =
    kind === 'task' || kind === 'handler'
      ? await queryNode(kind, typed)
      : (kind === 'zone' ? ['UTC', ...Intl.supportedValuesOf('timeZone')] : (choices ?? [])).map(
          each => [each, kind === 'zone' ? 'time zone' : text] as const,
        )
  return { values: all.filter(([value]) => value.startsWith(typed)), paths: 'none' }
}

/** Returns the candidates that the node sends within the timeout. The timeout starts after the client has loaded. */
async function fetchCandidates(
  context: CommandContext,
  kind: 'task' | 'handler',
  typed: string,
  words: readonly string[],
): Promise<(readonly [string, string])[]> {
  // Joining a mesh takes too long for a completion.
  if (words.some(word => /^--(join|store)(=|$)/.test(word))) return []
  context.flags = parseConnectionFlags(words)
  const node = await findNode(context, { waits: false })
  const found: (readonly [string, string])[] = []
  const request = kind === 'handler' ? addHandlers(node, found) : addTasks(node, typed, found)
  await Promise.race([request, context.world.sleep(NODE_TIMEOUT_MS)])
  return [...found]
}

async function addHandlers(node: RemoteNode, found: (readonly [string, string])[]): Promise<void> {
  const { handlers } = await node.status()
  for (const name of handlers) found.push([name, 'handler'])
}

async function addTasks(
  node: RemoteNode,
  typed: string,
  found: (readonly [string, string])[],
): Promise<void> {
  let read = 0
  for await (const { id, name, state } of node.tasks({})) {
    if (id.startsWith(typed)) found.push([id, `${name}, ${state}`])
    if (++read >= TASKS_READ_MAX || found.length >= CANDIDATES_MAX) return
  }
}

/** Extracts the connection flags that the user has typed so far. */
function parseConnectionFlags(words: readonly string[]): Flags {
  const value = (flag: string): string | undefined => {
    const at = words.indexOf(flag)
    return at >= 0 ? words[at + 1] : words.find(word => word.startsWith(`${flag}=`))?.slice(flag.length + 1)
  }
  return new Flags(CONNECTION_OPTIONS, {
    url: value('--url'),
    tokenFile: value('--token-file'),
    data: value('--data'),
  })
}
