/**
 * Finds workflow calls in a handler's source code. Only literal names and durations are recognised. An unrecognised
 * call may block a run unnecessarily, but never allows a step to start.
 */

import type { CallStack } from '../../adapters/system/call-stack.ts'
import { callersOf, functionText } from '../../adapters/system/function-sources.ts'
import { hashText } from '../../model/task/ids/derived-ids.ts'
import type { StepKind } from '../../model/task/steps/entries.ts'

/**
 * A step or message name found in the handler's source: in a call of `step` or `waitFor`, or in the `was` option, which
 * lists previous names.
 */
export interface NamedCall {
  /**
   * Whether the name belongs to a step or a wait. Undefined for a previous name from the `was` option, which can belong
   * to either.
   */
  readonly kind: StepKind | undefined
  readonly name: RegExp
  /** The offset of the call in the source text. */
  readonly at: number
  /** True if the call directly follows `?` or `:`, so it is probably one branch of a ternary expression. */
  readonly isChoice: boolean
}

const STRINGS_AND_COMMENTS = /((['"`])(?:(?!\2)[^\\\n]){0,400}\2)|\/\*.*?(?:\*\/|$)|\/\/[^\n]*/gs
const STEP_OR_WAIT_CALL_PATTERN =
  /\b(step|waitFor)\s*(?:<[^()]{0,200}>\s*)?\(\s*(['"`])((?:(?!\2)[^\\\n]){1,400})\2\s*[,)]/g
const WAS_OPTION_PATTERN = /\bwas\s*:\s*(\[[^\]]{0,2000}\]|(['"`])(?:(?!\2)[^\\\n]){1,400}\2)\s*[,}]/g
const STRING_LITERAL_PATTERN = /(['"`])((?:(?!\1)[^\\\n]){1,400})\1/g
const TERNARY_BRANCH_PATTERN = /[?:]\s*(?:await\s+)?[\w.]*$/
const PLACEHOLDER = /\$\{[^}]*\}/
const LOOP_KEYWORD_PATTERN = /\b(?:for|while|do|map|flatMap|forEach|reduce|from)\b/
const UNNAMED_SLEEP_PATTERN = /\.sleep\(\s*(['"`])([^'"`$]{1,64})\1\s*\)/g
/**
 * Matches a `sleep()` call with a constant duration: a string literal, or arithmetic on numbers and UPPER_CASE
 * constants.
 */
const CONSTANT_SLEEP = /^sleep\(\s*(?:(['"`])[^'"`$]{1,64}\1|(?:[A-Z\d_.*+/\s]|(?<=\d)e){1,80})\s*[,)]/
/**
 * Matches a `sleep()` or `sleepUntil()` call up to the end of its first argument, which may contain one level of
 * parentheses.
 */
const SLEEP_ARGUMENT = /^sleep(?:Until)?\((?:[^(),]|\([^()]{0,200}\)){0,200}/
/** Matches the usual ways in which a worker takes its next item: `queue.shift()`, `items[next++]` and `i = next++`. */
const QUEUE_PATTERN = /\.(?:shift|pop|next)\(\)|[[=]\s*[\w.]+\+\+/
const RACE_PATTERN = /\brace\s*(?:<[^()]{0,200}>\s*)?\((\s*\[)?/g
/** Matches a contender of a race that is a workflow call, or the empty text after a trailing comma. */
const PLAIN_CONTENDER = /^\s*(?!Promise\.)(?:(?:[\w.]+\.)?(?:step|sleep|sleepUntil|waitFor|all)\b|$)/
/** Matches a `then` callback that may await something. */
const CONTINUATION = /\.then\(\s*(?:async\b|[\w.]+\s*\))/
const RUN_ALL_CALL_PATTERN = /(?<!Promise|steps)\.all\s*[(<]/

export class FunctionSource {
  readonly #text: string
  readonly #calls: NamedCall[]
  readonly #hasLoop: boolean

  constructor(source: string) {
    const text = source.replace(STRINGS_AND_COMMENTS, '$1')
    this.#text = text
    this.#hasLoop = LOOP_KEYWORD_PATTERN.test(text)
    this.#calls = [...text.matchAll(STEP_OR_WAIT_CALL_PATTERN)].flatMap(
      ({ 1: method, 2: quote, 3: literal = '', index: at }) =>
        namePatternOfLiteral(quote, literal).map(name => ({
          kind: method === 'step' ? 'step' : 'wait',
          name,
          at,
          isChoice: TERNARY_BRANCH_PATTERN.test(text.slice(Math.max(0, at - 60), at)),
        })),
    )
    for (const { 1: names = '', index: at } of text.matchAll(WAS_OPTION_PATTERN))
      for (const { 1: quote, 2: literal = '' } of names.matchAll(STRING_LITERAL_PATTERN))
        for (const name of namePatternOfLiteral(quote, literal))
          this.#calls.push({ kind: undefined, name, at, isChoice: false })
  }

  callsOf(kind: StepKind, name: string): NamedCall[] {
    return this.#calls.filter(call => (call.kind ?? kind) === kind && call.name.test(name))
  }

  /**
   * Estimates from the source text whether the handler can still reach `call` after one of the calls in `current`. It
   * cannot if they are alternatives of a conditional. `isRepeat` is true if the name of `call` has been used before.
   */
  mayFollow(call: NamedCall, current: readonly NamedCall[], isRepeat: boolean): boolean {
    if (call.isChoice) return false
    const follows = (other: NamedCall): boolean =>
      other !== call &&
      (call.at > other.at || !isRepeat || this.#hasLoop) &&
      !/\belse\b/.test(this.#text.slice(Math.min(call.at, other.at), Math.max(call.at, other.at)))
    return current.length === 0 || current.some(follows)
  }

  /** The durations of the sleeps that have a string literal and no options, in source order. */
  get unnamedSleeps(): string[] {
    return Array.from(this.#text.matchAll(UNNAMED_SLEEP_PATTERN), ({ 2: duration = '' }) => duration)
  }
}

/**
 * Returns the source code of the functions on the stack. A `then` callback runs without its enclosing function on the
 * stack, so enclosing functions are added from `first`, the stack of the handler's first workflow call.
 */
export function functionSourcesOnStack(stack: CallStack, first: CallStack): string[] {
  const current = callersOf(stack).map(({ source }) => source)
  const enclosing = callersOf(first).flatMap(({ source }) =>
    current.some(each => source.includes(each)) ? source : [],
  )
  return [...new Set([...current, ...enclosing])]
}

/** What the source shows about one call of `sleep` or `sleepUntil`. */
export interface SleepSource {
  readonly isConstant: boolean
  /** A hash of the first argument's text. Empty if the source is unavailable. */
  readonly expression: string
  /** A hash of the handler and of the function that contains the call. */
  readonly code: string
}

export function readSleepSource(stack: CallStack, handler: string): SleepSource {
  // The run's own methods forward the call to `steps`.
  const { call = '', source = '' } =
    callersOf(stack).findLast(
      ({ call, source }) => SLEEP_ARGUMENT.test(call) && !source.endsWith(`.steps.${call}`),
    ) ?? {}
  const text = SLEEP_ARGUMENT.exec(call)?.[0]
  // Version 0.4.0 hashed the argument after its types had been removed.
  const isComparable = text !== undefined && !/\b(?:as|satisfies)\b|[\w)\]][!<]/.test(text)
  return {
    isConstant: CONSTANT_SLEEP.test(call),
    expression: isComparable ? hashText(text.replace(/[\s'"]/g, '')).slice(0, 6) : '',
    code: hashText(handler + source).slice(0, 6),
  }
}

export function startsChildren(source: string): boolean {
  return RUN_ALL_CALL_PATTERN.test(source)
}

export function takesFromQueue(sources: readonly string[]): boolean {
  return sources.some(source => QUEUE_PATTERN.test(source))
}

/** Returns true if the caller may be a branch of a `Promise.race`. Such a branch has the same stack as sequential code. */
export function mayBeInRace(stack: CallStack, handler: string): boolean {
  const racesIn = (isAsync: boolean): number[] =>
    callersOf(stack.filter(frame => frame.isAsync() === isAsync)).map(({ source }) => countRaces(source))
  if (racesIn(true).some(count => count > 0)) return true
  // A handler that returns its race is not on the stack. A function that is executing is not waiting for its races.
  const count = countRaces(handler)
  return count > 0 && count > Math.max(0, ...racesIn(false))
}

/** Counts the races whose contenders are not all workflow calls. */
export function countRaces(source: string): number {
  return [...source.matchAll(RACE_PATTERN)].filter(({ 0: start, 1: bracket, index }) => {
    if (bracket === undefined) return true
    for (let rest = `,${source.slice(index + start.length)}`; rest.startsWith(','); ) {
      const contender = functionText(rest.slice(1), -1, -1)
      if (!PLAIN_CONTENDER.test(contender) || CONTINUATION.test(contender)) return true
      rest = rest.slice(1 + contender.length)
    }
    return false
  }).length
}

export function hasLiteral(sources: readonly string[], text: string): boolean {
  return sources.some(source => [...'\'"`'].some(quote => source.includes(quote + text + quote)))
}

function namePatternOfLiteral(quote: string | undefined, literal: string): RegExp[] {
  const parts = quote === '`' ? literal.split(PLACEHOLDER) : [literal]
  // Ignore a template literal without fixed text, because it would match every step name. Also ignore one with many
  // placeholders, because its pattern would be slow.
  if (!parts.some(part => /[\p{L}\d_]/u.test(part)) || parts.length > 4) return []
  return [new RegExp(`^${parts.map(part => part.replace(/[^\w\s]/g, '\\$&')).join('.*')}$`, 's')]
}
