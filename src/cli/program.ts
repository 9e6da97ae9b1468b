/**
 * Builds the command-line parser from the command specs. Every error that ends a command is reported here as one line
 * with an exit code, whether it is a usage error, a rejection by the node or a bug.
 */

import { Argument, Command, CommanderError, Option } from 'commander'
import { optionHint } from '../model/task/options/hints.ts'
import { VERSION } from '../package-version.ts'
import { EXIT, usageError } from './arguments.ts'
import { normalizeArgv, suggestCommand } from './command-names.ts'
import { type CliEnvironment, CommandContext, hasColour } from './context.ts'
import { Flags, type FlagValues, flagOf, longFlag, type OptionSpec } from './flags.ts'
import type { CommandSpec } from './specs/command.ts'
import { COMMANDS, groupSummary } from './specs/commands.ts'
import { COMMAND_GROUPS } from './specs/groups.ts'

const DEFAULT_HELP_WIDTH = 100
const PROGRAM_DESCRIPTION =
  'Schedule tasks, run crontabs and inspect their runs.\n\nCommands connect to a node using the first of these that is set: --store, --join,\n--url, CARILLON_URL, a local data directory (--data, CARILLON_DATA,\n./carillon-data), or CARILLON_STORE.'
const HELP_TEXT = "Run `carillon help COMMAND` for a command's options, examples and aliases.\n"
const EXIT_CODES_HELP =
  'Exit codes: 0 success, 1 rejected or failed, 2 invalid usage or input, 3 node unreachable.'
const EXAMPLES = [
  'carillon up --handlers handlers.ts --crontab crontab',
  'carillon schedule email.send --after 10m',
  'carillon ls',
  "carillon preview '0 9 * * 1-5' --tz Europe/Paris",
]

const PROGRAM_HELP_FOOTER = helpFooter(EXAMPLES, HELP_TEXT + EXIT_CODES_HELP)

/** Runs a command line, given without the program name. Resolves with the exit code. */
export async function runProgram(given: readonly string[], world: CliEnvironment): Promise<number> {
  const argv = normalizeArgv(given)
  const context = new CommandContext(world, hasJsonFlag(argv))
  let exit: number = EXIT.done
  const program = buildProgram(world, async (spec, words, values) => {
    const action = await spec.load()
    context.flags = new Flags(spec.options, values)
    exit = await action(context, words)
  })
  try {
    if (argv.length === 0) await context.print(program.helpInformation() + PROGRAM_HELP_FOOTER)
    else await program.parseAsync(argv, { from: 'user' })
    return exit
  } catch (error) {
    if (!(error instanceof CommanderError)) return context.fail(error)
    if (error.exitCode === 0) return EXIT.done
    // Commander reports a group without a subcommand as a request for help.
    const what = error.code === 'commander.help' ? 'missing subcommand' : plainMessage(error.message)
    const commandName = COMMANDS.map(({ name }) => name).find(name =>
      `${argv.join(' ')} `.startsWith(`${name} `),
    )
    const longer = commandName === undefined ? subcommandHint(argv[0]) : undefined
    if (longer !== undefined && !what.includes('(did you mean '))
      return context.fail(usageError(`missing subcommand: use ${longer}; see \`carillon ${argv[0]} --help\``))
    const see = `see \`carillon${commandName === undefined ? '' : ` ${commandName}`} --help\``
    const suggestion =
      positionalIdHint(what, commandName, argv) ?? flagHint(what, commandName) ?? commandHint(what)
    const hint = quotingHint(what)
    return context.fail(
      usageError(
        `${suggestion === undefined ? what : `${what.replace(/ \(did you .*/, '')}: ${suggestion}`}${hint}; ${see}`,
      ),
    )
  } finally {
    await context.end()
  }
}

type RunCommand = (spec: CommandSpec, words: readonly string[], values: FlagValues) => Promise<void>

function buildProgram(world: Pick<CliEnvironment, 'stdout' | 'stderr' | 'env'>, call: RunCommand): Command {
  const configure = (command: Command): Command =>
    command
      .exitOverride()
      .helpOption('-h, --help', 'show help and examples')
      .helpCommand(false)
      .configureOutput({
        writeOut: text => void world.stdout.write(text),
        // Silence Commander's error output, because `runProgram` reports errors itself.
        writeErr: () => undefined,
        outputError: () => undefined,
        getOutHelpWidth: () =>
          world.stdout.isTTY === true ? (world.stdout.columns ?? DEFAULT_HELP_WIDTH) : DEFAULT_HELP_WIDTH,
        getOutHasColors: () => hasColour(world.stdout, world.env),
      })
      .showSuggestionAfterError()
  const program = configure(new Command('carillon'))
    .description(PROGRAM_DESCRIPTION)
    .usage('<command> [options]')
    .configureHelp({ subcommandTerm: command => command.name() })
    .version(VERSION, '-V, --version', 'print the version')
    .addHelpText('after', PROGRAM_HELP_FOOTER)
  const groups = new Map<string, Command>()
  const listed = COMMAND_GROUPS.flatMap(({ title, commands }) => commands.map(spec => ({ title, spec })))
  for (const { title, spec } of listed) {
    program.commandsGroup(`${title}:`)
    const [first = '', second] = spec.name.split(' ')
    let parent = program
    if (second !== undefined) {
      parent = groups.get(first) ?? configure(program.command(first)).description(groupSummary(first))
      groups.set(first, parent)
    }
    const command = configure(parent.command(second ?? first))
      .summary(spec.summary)
      .description(
        spec.details === undefined
          ? `${capitalize(spec.summary)}.`
          : `${capitalize(spec.summary)}.\n\n${spec.details}`,
      )
      .addHelpText('after', helpFooter(spec.examples, aliasesText(spec)))
    for (const word of spec.words) {
      const name = word.many === true ? `${word.name}...` : word.name
      const argument = new Argument(word.optional === true ? `[${name}]` : `<${name}>`, word.text)
      if (word.choices !== undefined) argument.choices(word.choices)
      command.addArgument(argument)
    }
    for (const option of spec.options) command.addOption(optionOf(option))
    command.action(async (...given: unknown[]) => {
      // Commander passes the positional arguments, then the flag values, then the command object.
      const words = given
        .slice(0, -2)
        .flat()
        .filter(word => word !== undefined) as string[]
      await call(spec, words, given.at(-2) as FlagValues)
    })
  }
  return program
}

function optionOf(spec: OptionSpec): Option {
  const option = new Option(spec.flags, spec.text)
  if (spec.choices !== undefined) option.choices(spec.choices)
  const { also, choices } = spec
  if (also !== undefined && choices !== undefined) {
    const check = option.parseArg
    option.argParser((value: string, before: unknown) => {
      const word = value.toLowerCase()
      return check?.(
        Object.hasOwn(also, word) ? (also[word] as string) : choices.includes(word) ? word : value,
        before,
      )
    })
  }
  if (spec.many === true)
    option.argParser<readonly string[]>((value, before) => [
      ...(before ?? []),
      ...(spec.commas === true ? value.trim().split(/\s*,\s*/) : [value]),
    ])
  if (spec.once !== undefined)
    option.argParser<string>((value, before) => {
      if (before !== undefined) throw usageError(`${longFlag(spec)} can be given only once. ${spec.once}`)
      return value
    })
  return option
}

/** Formats the examples and notes at the end of a help page. */
function helpFooter(examples: readonly string[], more = ''): string {
  const list = examples.map(example => `  $ ${example}`).join('\n')
  return `\nExamples:\n${list}${more === '' ? '' : `\n\n${more}`}`
}

function aliasesText({ also = [] }: CommandSpec): string {
  const names = also.map(name => (name.includes(' --') ? name.replace(/ (--.*)$/, ' (with $1)') : name))
  return names.length === 0 ? '' : `Other names: ${names.join(', ')}`
}

function capitalize(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1)
}

/** Lists the subcommands of a group with their arguments, for an error message. */
function subcommandHint(first = ''): string | undefined {
  const specs = COMMANDS.filter(({ name }) => name.startsWith(`${first} `))
  const texts = specs.map(({ name, words }) =>
    ['`carillon', name, ...words.map(word => word.name.toUpperCase())].join(' ').concat('`'),
  )
  const [[, one] = [], ...others] = specs.map(({ name }) => name.split(' '))
  // Abbreviate a long list so that it fits on one line.
  if (others.length > 5)
    return `${texts[0]}, or replace ${one} with one of: ${others.map(words => words[1]).join(', ')}`
  return texts.length === 0 ? undefined : texts.join(' or ')
}

/** Suggests quoting, because the shell splits an unquoted cron pattern and expands `*` to file names. */
function quotingHint(message: string): string {
  return /^too many arguments.* but got (?:[4-9]|\d\d)/.test(message)
    ? ' (quote values that contain spaces or *)'
    : ''
}

/** Flattens a Commander message such as "error: unknown option '--x'\n(Did you mean --y?)" to one line. */
function plainMessage(message: string): string {
  return message
    .replace(/^error: /, '')
    .replace(/\s*\n\s*/g, ' ')
    .replace(/\(Did you mean (.*)\?\)/, '(did you mean $1?)')
    .replace(/[.]$/, '')
}

/** Returns a hint if the user passed an ID as a flag although the command takes it as a positional argument. */
function positionalIdHint(
  message: string,
  command: string | undefined,
  argv: readonly string[],
): string | undefined {
  const [, flag] =
    /^unknown option '(--(?:task|run|job|id|task-id|run-id|job-id))(?:=.*)?'/.exec(message) ?? []
  const word = COMMANDS.find(({ name }) => name === command)?.words[0]
  if (flag === undefined || word?.completion !== 'task') return undefined
  const at = argv.findIndex(text => text === flag || text.startsWith(`${flag}=`))
  const id = argv[at]?.slice(flag.length + 1) || argv[at + 1] || ''
  return `pass the ID as an argument: carillon ${command} ${/^\w[\w@:.~/-]*$/.test(id) ? id : 'ID'}`
}

/** Returns a hint for an unknown command. */
function commandHint(message: string): string | undefined {
  const [, word] = /^unknown command '([^']*)'/.exec(message) ?? []
  return word === undefined
    ? undefined
    : suggestCommand(word, /\(did you mean (?:one of )?(.*)\?\)/.exec(message)?.[1]?.split(', ') ?? [])
}

/** Suggests Carillon's equivalent of a flag that comes from another tool. */
function flagHint(message: string, command: string | undefined): string | undefined {
  const [, name] = /^unknown option '--([\w-]+)/.exec(message) ?? []
  if (name === 'token') return 'use --token-file, or set CARILLON_TOKEN'
  if (name === 'tail' && command === 'logs') return 'use --lines'
  if (command === 'ls' && /^unknown option '(-a|--all)'/.test(message))
    return 'omit it, or select tasks with --state'
  if (name === 'output' || name === 'format' || message === "unknown option '-o'") return 'use --json'
  const [, option] =
    /^(?:write|use) `?(\w+)/i.exec((name === undefined ? undefined : optionHint(name, undefined)) ?? '') ?? []
  if (option === undefined) return undefined
  const flag = flagOf(option === 'tags' ? 'tag' : option)
  const known = COMMANDS.find(spec => spec.name === command)?.options ?? []
  return known.some(({ flags }) => flags.split(/[ ,]+/).includes(flag)) ? `use ${flag}` : undefined
}

function hasJsonFlag(argv: readonly string[]): boolean {
  const end = argv.indexOf('--')
  return argv.slice(0, end < 0 ? argv.length : end).includes('--json')
}
