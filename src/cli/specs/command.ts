/**
 * CLI commands are described as data. One list generates the parser, help, shell completion and the reference
 * (docs/reference/cli), so they cannot diverge. A command's implementation loads only when it runs, so `carillon
 * --help` never loads storage code.
 */

import type { CommandContext } from '../context.ts'
import type { Completion, OptionSpec } from '../flags.ts'

interface ArgumentSpec {
  readonly name: string
  readonly text: string
  readonly optional?: boolean
  /** Consumes all remaining arguments. */
  readonly many?: boolean
  readonly choices?: readonly string[]
  readonly completion?: Completion
}

/**
 * A command's implementation. `words` are the positional arguments, and the flags are in the context. Resolves with the
 * exit code.
 */
export type Action = (context: CommandContext, words: readonly string[]) => Promise<number>

export interface CommandSpec {
  /** A single word, or a group and a subcommand, such as `import crontab`. */
  readonly name: string
  /** Aliases known from other tools, each with any flags that it implies, such as `tail --follow`. */
  readonly also?: readonly string[]
  /** A one-line description for command lists. */
  readonly summary: string
  /** Additional help text, wrapped at 78 characters. */
  readonly details?: string
  /** The positional arguments. */
  readonly words: readonly ArgumentSpec[]
  readonly options: readonly OptionSpec[]
  readonly examples: readonly string[]
  readonly load: () => Promise<Action>
}
