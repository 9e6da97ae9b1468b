/**
 * The commands of the CLI as plain data: one list makes the parser, the help, the completion and the reference
 * (docs/reference/cli), so they cannot differ. The code of a command is loaded only when it is called: `carillon --help` must not
 * open a store.
 */

import type { CommandContext } from '../context.ts'
import type { Completion, OptionSpec } from '../flags.ts'

interface ArgumentSpec {
  readonly name: string
  readonly text: string
  readonly optional?: boolean
  /** Takes all remaining words. */
  readonly many?: boolean
  readonly choices?: readonly string[]
  readonly completion?: Completion
}

/** The code of a command, whose flags are in the context. Resolves with the exit code. */
export type Action = (context: CommandContext, words: readonly string[]) => Promise<number>

export interface CommandSpec {
  /** One word, or two of which the first is a group: `import crontab`. */
  readonly name: string
  /** Its names in other tools, with flags that such a name says: `tail --follow`. */
  readonly also?: readonly string[]
  /** One line. */
  readonly summary: string
  /** Further text, in lines of at most 78 characters. */
  readonly details?: string
  readonly words: readonly ArgumentSpec[]
  readonly options: readonly OptionSpec[]
  readonly examples: readonly string[]
  readonly load: () => Promise<Action>
}
