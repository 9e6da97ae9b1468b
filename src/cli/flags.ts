/**
 * The flags of a command: how one is described (specs/), and how its code reads those that were given. Code names a flag as users write it,
 * so that an error does too; one that the command does not have is a fault, whether it was given or not.
 */

import type { AnySchema } from '../model/task/options/schema.ts'
import { durationOf, jsonOf, numberOf } from './arguments.ts'

/** The candidates for a word: files, directories, or names that a running node knows. */
export type Completion = 'file' | 'directory' | 'task' | 'handler' | 'zone'

export interface OptionSpec {
  /** In the notation of commander: `--tz <zone>`, `-n, --limit <n>`, `--json`. */
  readonly flags: string
  readonly text: string
  /** Marks the flag as a deprecated spelling of this other flag. */
  readonly aliasOf?: Flag
  /** May be given several times. */
  readonly many?: boolean
  /** With `many`: one value may name several, with commas. */
  readonly commas?: boolean
  /** A second one is refused with this advice, where it would look as if both counted. */
  readonly once?: string
  readonly choices?: readonly string[]
  /** Other words for the choices: each with its choice. */
  readonly also?: Readonly<Record<string, string>>
  readonly completion?: Completion
  /** The option of a task or a node that it stands for: see `Flags.options`. */
  readonly sets?: { readonly path: readonly string[]; readonly schema: AnySchema }
}

/** The flags as the parser gives them, by their long names in camel case. */
export type Values = Readonly<Record<string, string | boolean | readonly string[] | undefined>>

export type Flag = `--${string}`

export class Flags {
  readonly #specs: readonly OptionSpec[]
  /** In the order of the command line. */
  readonly given: ReadonlyMap<Flag, Values[string]>

  constructor(specs: readonly OptionSpec[] = [], values: Values = {}) {
    this.#specs = specs
    this.given = new Map(Object.entries(values).map(([name, value]) => [flagOf(name), value]))
  }

  /** For a flag whose value may be left out: it is true then. A flag and its deprecated alias share one value. */
  value(flag: Flag): Values[string] {
    const spec = this.#specs.find(each => longFlag(each) === flag)
    if (spec === undefined) throw new Error(`the command has no flag ${flag}`)
    const current = spec.aliasOf ?? flag
    const alias = this.#specs.find(({ aliasOf }) => aliasOf === current)
    return this.given.get(current) ?? (alias && this.given.get(longFlag(alias)))
  }

  has(flag: Flag): boolean {
    return this.value(flag) !== undefined
  }

  /** `Choice`: the type of its choices, if it has some. */
  text<Choice extends string = string>(flag: Flag): NoInfer<Choice> | undefined {
    return this.value(flag) as Choice | undefined
  }

  /** Of a flag that may be given several times. */
  list<Choice extends string = string>(flag: Flag): readonly NoInfer<Choice>[] | undefined {
    return this.value(flag) as readonly Choice[] | undefined
  }

  /** The texts of those that are given, by their names without dashes: for a filter. */
  texts<Filter>(...flags: readonly `--${keyof Filter & string}`[]): Filter {
    return Object.fromEntries(
      flags.filter(flag => this.has(flag)).map(flag => [flag.slice(2), this.text(flag)]),
    ) as Filter
  }

  /** Undefined if the flag is not given. */
  read<T>(flag: Flag, parse: (text: string, flag: Flag) => T): T | undefined {
    const text = this.text(flag)
    return text === undefined ? undefined : parse(text, flag)
  }

  number(flag: Flag, least: number, most: number): number | undefined {
    return this.read(flag, text => numberOf(text, flag, least, most))
  }

  /** Milliseconds. */
  duration(flag: Flag): number | undefined {
    return this.read(flag, durationOf)
  }

  json(flag: Flag): unknown {
    return this.read(flag, jsonOf)
  }

  /** The options that the given flags set. A whole number is read within the limits of its schema, a `<duration>` as ms, a `<time>` by `instant`. */
  options<Options>(instant: (flag: Flag) => unknown = flag => this.text(flag)): Options {
    const options: Record<string, unknown> = {}
    for (const spec of this.#specs) {
      const flag = longFlag(spec)
      if (spec.sets === undefined || !this.has(flag)) continue
      const { type, minimum = -Infinity, maximum = Infinity } = spec.sets.schema
      let value: unknown = this.value(flag)
      if (type === 'integer') value = this.number(flag, minimum, maximum)
      else if (spec.flags.endsWith('<duration>')) value = this.duration(flag)
      else if (spec.flags.endsWith('<time>')) value = instant(flag)
      const [name = '', part] = spec.sets.path
      options[name] = part === undefined ? value : { ...(options[name] as object), [part]: value }
    }
    return options as Options
  }
}

export function longFlag({ flags }: Pick<OptionSpec, 'flags'>): Flag {
  return `--${/--([a-z-]+)/.exec(flags)?.[1]}`
}

/** `--start-within` for `startWithin`. */
export function flagOf(name: string): Flag {
  return `--${name.replace(/[A-Z]/g, letter => `-${letter.toLowerCase()}`)}`
}
