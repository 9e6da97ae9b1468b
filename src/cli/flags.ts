/**
 * Defines how flags are described (see specs/) and how commands read their values. Code refers to a flag by its
 * command-line spelling, so error messages do too. Reading a flag that the command does not declare always throws.
 */

import type { Schema } from '../lib/json-schema.ts'
import { type AnySchema, DURATION, INSTANT } from '../model/task/options/schema.ts'
import { parseDurationArg, parseIntegerArg, parseJsonArg } from './arguments.ts'

/** The kind of value that shell completion offers for an argument. */
export type Completion = 'file' | 'directory' | 'task' | 'handler' | 'zone'

export interface OptionSpec {
  /** In the notation of commander: `--tz <zone>`, `-n, --limit <n>`, `--json`. */
  readonly flags: string
  readonly text: string
  /** May be given several times. */
  readonly many?: boolean
  /** With `many`, a single value may also be a comma-separated list. */
  readonly commas?: boolean
  /** If set, repeating the flag is an error with this advice. Used where a user might expect both values to apply. */
  readonly once?: string
  readonly choices?: readonly string[]
  /** Maps synonyms to entries of `choices`. */
  readonly also?: Readonly<Record<string, string>>
  readonly completion?: Completion
  /** The task or node option that the flag sets. See `Flags.options`. */
  readonly sets?: { readonly path: readonly string[]; readonly schema: AnySchema }
}

/** The parsed flag values, keyed by long name in camel case. */
export type FlagValues = Readonly<Record<string, string | boolean | readonly string[] | undefined>>

export type Flag = `--${string}`

export class Flags {
  readonly #specs: readonly OptionSpec[]
  /** The flags that the user passed, in command-line order. */
  readonly given: ReadonlyMap<Flag, FlagValues[string]>

  constructor(specs: readonly OptionSpec[] = [], values: FlagValues = {}) {
    this.#specs = specs
    this.given = new Map(Object.entries(values).map(([name, value]) => [flagOf(name), value]))
  }

  /** Returns the raw value, which is `true` for a flag passed without one. */
  value(flag: Flag): FlagValues[string] {
    if (!this.#specs.some(each => longFlag(each) === flag)) throw new Error(`the command has no flag ${flag}`)
    return this.given.get(flag)
  }

  has(flag: Flag): boolean {
    return this.value(flag) !== undefined
  }

  /** Returns a string flag. `Choice` is the union of its allowed values, if it has any. */
  text<Choice extends string = string>(flag: Flag): NoInfer<Choice> | undefined {
    return this.value(flag) as Choice | undefined
  }

  /** Returns all values of a repeatable flag. */
  list<Choice extends string = string>(flag: Flag): readonly NoInfer<Choice>[] | undefined {
    return this.value(flag) as readonly Choice[] | undefined
  }

  /** Builds a filter object from those of the flags that were passed, keyed by name without the dashes. */
  texts<Filter>(...flags: readonly `--${keyof Filter & string}`[]): Filter {
    return Object.fromEntries(
      flags.filter(flag => this.has(flag)).map(flag => [flag.slice(2), this.text(flag)]),
    ) as Filter
  }

  /** Parses the flag's value. Returns undefined if the flag was not passed. */
  read<T>(flag: Flag, parse: (text: string, flag: Flag) => T): T | undefined {
    const text = this.text(flag)
    return text === undefined ? undefined : parse(text, flag)
  }

  number(flag: Flag, min: number, max: number): number | undefined {
    return this.read(flag, text => parseIntegerArg(text, flag, min, max))
  }

  /** Returns the duration in milliseconds. */
  duration(flag: Flag): number | undefined {
    return this.read(flag, parseDurationArg)
  }

  json(flag: Flag): unknown {
    return this.read(flag, parseJsonArg)
  }

  /**
   * Builds an options object from the flags that have `sets`. Each option's schema selects the parser: an integer is
   * checked against its bounds, a duration becomes milliseconds, and `parseTime` converts a timestamp.
   */
  options<Options>(parseTime: (flag: Flag) => unknown = flag => this.text(flag)): Options {
    const options: Record<string, unknown> = {}
    for (const spec of this.#specs) {
      const flag = longFlag(spec)
      if (spec.sets === undefined || !this.has(flag)) continue
      const { type, minimum = -Infinity, maximum = Infinity } = spec.sets.schema
      let value: unknown = this.value(flag)
      if (type === 'integer') value = this.number(flag, minimum, maximum)
      else if (includesUnion(spec.sets.schema, DURATION)) value = this.duration(flag)
      else if (includesUnion(spec.sets.schema, INSTANT)) value = parseTime(flag)
      const [name = '', part] = spec.sets.path
      options[name] = part === undefined ? value : { ...(options[name] as object), [part]: value }
    }
    return options as Options
  }
}

/** Returns true if the schema or one of its alternatives is `union`. An optional copy of a union shares its `anyOf` array. */
function includesUnion({ anyOf = [] }: AnySchema, union: Schema): boolean {
  return anyOf === (union as AnySchema).anyOf || anyOf.some(each => includesUnion(each, union))
}

export function longFlag({ flags }: Pick<OptionSpec, 'flags'>): Flag {
  return `--${/--([a-z-]+)/.exec(flags)?.[1]}`
}

/** Converts an option name to a flag, such as `startWithin` to `--start-within`. */
export function flagOf(name: string): Flag {
  return `--${name.replace(/[A-Z]/g, letter => `-${letter.toLowerCase()}`)}`
}
