/**
 * Evaluates the subset of Terraform that schedules need: blocks, literals, variables, locals, conditionals, `for_each`
 * and `jsonencode`. Values that are known only at apply time, such as the ARN of a new function, remain as
 * `${expression}`.
 */

import { isObject } from '../../lib/json.ts'
import { exactNumber, stringifyExact } from './json.ts'
import { NotImportable } from './reading.ts'

type Scope = Readonly<Record<string, unknown>>
type Expression = (scope: Scope) => unknown

interface BlockBody {
  readonly attributes: Map<string, Expression>
  readonly blocks: { readonly words: readonly string[]; readonly body: BlockBody }[]
}

export interface TerraformFile {
  readonly from: string
  readonly body: BlockBody
}

const INLINE_WHITESPACE = /(?:[ \t\r]|(?:#|\/\/)[^\n]*|\/\*[\s\S]*?\*\/)*/y
const MULTILINE_WHITESPACE = /(?:\s|(?:#|\/\/)[^\n]*|\/\*[\s\S]*?\*\/)*/y
const IDENTIFIER_PATTERN = /[A-Za-z_][\w-]*(?:::[\w-]+)*/y
const DEPTH_MAX = 100

/** Returns true if the value is a string with an unresolved expression. */
export function isUnresolved(value: unknown): boolean {
  return typeof value === 'string' && /[$%{]\{/.test(value)
}

/** Throws `NotImportable` with the line number on a syntax error. */
export function parseTerraform(from: string, text: string): TerraformFile {
  return { from, body: new Parser(text).body(false) }
}

export function isVariableFile(from: string): boolean {
  return /\.tfvars(?:\.json)?$/.test(from)
}

/** Wraps the parsed content of a `.tfvars.json` file. */
export function variableFile(from: string, values: unknown): TerraformFile {
  const entries = Object.entries(isObject(values) ? values : {})
  return {
    from,
    body: { attributes: new Map(entries.map(([name, value]) => [name, () => value])), blocks: [] },
  }
}

/**
 * Evaluates the files of one module, in order. A block is nested under its type and labels, such as
 * `resource.TYPE.NAME`. With `for_each`, the name is `NAME:KEY`. A block with an empty `for_each` keeps its name and
 * has `for_each: false`. Later variable files override earlier ones.
 */
export function terraformValues(files: readonly TerraformFile[]): Record<string, unknown>[] {
  const scope = { var: {} as Record<string, unknown>, local: {} }
  const blocks = files.flatMap(({ body }) => body.blocks)
  for (const {
    words: [kind, name = ''],
    body,
  } of blocks) {
    if (kind === 'variable') scope.var[name] = body.attributes.get('default')?.({})
    for (const [local, expression] of kind === 'locals' ? body.attributes : []) {
      let [isEvaluated, value]: [boolean, unknown] = [false, undefined]
      // A local that refers to itself evaluates to undefined.
      const get = (): unknown => {
        if (isEvaluated) return value
        isEvaluated = true
        value = expression(scope)
        return value
      }
      Object.defineProperty(scope.local, local, { get, configurable: true })
    }
  }
  const assigned = Object.assign(
    {},
    ...files.filter(({ from }) => isVariableFile(from)).map(({ body }) => evaluateBody(body, {})),
  )
  Object.assign(scope.var, assigned)
  const isOverridden = ([kind, name = '']: readonly string[]): boolean =>
    kind === 'variable' && Object.hasOwn(assigned, name)
  return files.map(({ body }) =>
    evaluateBody({ ...body, blocks: body.blocks.filter(({ words }) => !isOverridden(words)) }, scope),
  )
}

function evaluateBody({ attributes, blocks }: BlockBody, scope: Scope): Record<string, unknown> {
  const values: Record<string, unknown> = Object.create(null)
  for (const [name, expression] of attributes) values[name] = expression(scope)
  for (const { words, body } of blocks) {
    let parent = values
    for (const word of words.slice(0, -1)) {
      if (!isObject(parent[word])) parent[word] = Object.create(null)
      parent = parent[word] as Record<string, unknown>
    }
    const name = words.at(-1) ?? ''
    const each = words[0] === 'dynamic' ? undefined : body.attributes.get('for_each')?.(scope)
    if (typeof each !== 'object' || each === null)
      parent[name] = { ...(parent[name] as object), ...evaluateBody(body, scope) }
    else if (Object.keys(each).length === 0) parent[name] = { ...evaluateBody(body, scope), for_each: false }
    else
      for (const [index, value] of Object.entries(each)) {
        const key = Array.isArray(each) && typeof value !== 'object' ? value : index
        parent[`${name}:${key}`] = {
          ...evaluateBody(body, { ...scope, each: { key, value } }),
          for_each: isUnresolved(key) ? key : undefined,
        }
      }
  }
  return values
}

function propertyOf(value: unknown, key: unknown): unknown {
  const hasKey = typeof value === 'object' && value !== null && Object.hasOwn(value, String(key))
  return hasKey ? (value as Record<string, unknown>)[String(key)] : undefined
}

/** Evaluates a Terraform function. Returns undefined if the result cannot be determined. */
function callFunction(name: string, [first, ...rest]: readonly unknown[]): unknown {
  if (name === 'jsonencode') return stringifyExact(first)
  if (isUnresolved(first)) return undefined
  if (['toset', 'tolist', 'tomap'].includes(name)) return first
  if (name === 'tostring') return typeof first === 'object' ? undefined : String(first)
  if (name === 'lookup') return isUnresolved(rest[0]) ? undefined : (propertyOf(first, rest[0]) ?? rest[1])
  if (name !== 'format' || typeof first !== 'string' || rest.some(each => typeof each === 'object'))
    return undefined
  const verbs = /%%|%[sv]|%(?:0(\d))?d/g
  if (first.replace(verbs, '').includes('%')) return undefined
  return first.replace(verbs, (verb, width = 0) =>
    verb === '%%' ? '%' : String(rest.shift()).padStart(Number(width), '0'),
  )
}

/** Removes the common indentation of a `<<-` heredoc. */
function dedented(text: unknown): unknown {
  if (typeof text !== 'string') return text
  const width = (text.match(/^[ \t]*(?=\S)/gm) ?? ['']).reduce(
    (least, { length }) => Math.min(least, length),
    text.length,
  )
  return text.replace(/^[ \t]+/gm, blanks => blanks.slice(width))
}

function applyOperator(operator: string, a: unknown, b: unknown): unknown {
  if (isUnresolved(a) || isUnresolved(b)) return undefined
  if ([a, b].every(each => typeof each === 'object' && each !== null)) return undefined
  // Treat the result as unknown if the values differ only in type, like "1" and 1. Terraform may convert a variable to
  // its declared type, which this evaluator ignores.
  if (
    typeof a !== typeof b &&
    stringifyExact(a)?.replaceAll('"', '') === stringifyExact(b)?.replaceAll('"', '')
  )
    return undefined
  if (operator === '==' || operator === '!=') return (a === b) === (operator === '==')
  if (typeof a !== 'boolean' || typeof b !== 'boolean') return undefined
  return operator === '&&' ? a && b : operator === '||' ? a || b : undefined
}

class Parser {
  /** Ordered from lowest to highest precedence. */
  static readonly #OPERATORS = [/\|\|/y, /&&/y, /[=!]=/y, /[<>]=?|[-+*/%]/y]
  readonly #text: string
  #offset = 0
  #depth = 0
  /** The whitespace to skip between tokens. Inside brackets, it includes newlines. */
  #whitespacePattern = INLINE_WHITESPACE

  constructor(text: string) {
    this.#text = text
  }

  body(isInner: boolean): BlockBody {
    const body: BlockBody = { attributes: new Map(), blocks: [] }
    for (;;) {
      this.#match(MULTILINE_WHITESPACE)
      if (isInner ? this.#acceptToken(/\}/y) : this.#offset === this.#text.length) return body
      const words = [this.#expect(IDENTIFIER_PATTERN)]
      if (this.#acceptToken(/=/y)) {
        body.attributes.set(words[0] as string, this.#parseExpression())
        continue
      }
      while (!this.#acceptToken(/\{/y)) words.push(this.#expect(/"[^"\n]*"|[\w-]+/y).replaceAll('"', ''))
      body.blocks.push({ words, body: this.#parseNested(INLINE_WHITESPACE, () => this.body(true)) })
    }
  }

  #parseExpression(): Expression {
    return this.#withSourceFallback(() => {
      const condition = this.#parseBinaryOperation(0)
      if (!this.#acceptToken(/\?/y)) return condition
      const yes = this.#parseNested(MULTILINE_WHITESPACE, () => this.#parseExpression())
      this.#expect(/:/y)
      const no = this.#parseExpression()
      return scope => {
        const value = condition(scope)
        return typeof value === 'boolean' ? (value ? yes : no)(scope) : undefined
      }
    })
  }

  #parseBinaryOperation(level: number): Expression {
    const operators = Parser.#OPERATORS[level]
    if (operators === undefined) return this.#withSourceFallback(() => this.#parsePropertyAccess())
    let left = this.#parseBinaryOperation(level + 1)
    for (let operator = this.#acceptToken(operators); operator; operator = this.#acceptToken(operators)) {
      const [name, a, b] = [operator, left, this.#parseBinaryOperation(level + 1)]
      left = this.#withSourceFallback(() => scope => applyOperator(name, a(scope), b(scope)))
    }
    return left
  }

  #parsePropertyAccess(): Expression {
    let value = this.#parseTerm()
    for (;;) {
      const name = this.#acceptToken(/\.(?:[\w-]+|\*)|\[\*\]/y)?.slice(1)
      if (name === undefined && !this.#acceptToken(/\[/y)) return value
      const [whole, key] = [value, name === undefined ? this.#parseList(/\]/y)[0] : () => name]
      value = scope => propertyOf(whole(scope), key?.(scope))
    }
  }

  #parseTerm(): Expression {
    const number = this.#acceptToken(/-?\d+(?:\.\d+)?(?:e[-+]?\d+)?/iy)
    if (number !== undefined) return () => exactNumber(number)
    const sign = this.#acceptToken(/[!-]/y)
    if (sign !== undefined) {
      const value = this.#parseNested(this.#whitespacePattern, () => this.#parsePropertyAccess())
      return scope => (sign === '!' ? applyOperator('==', value(scope) ?? '${', false) : undefined)
    }
    if (this.#acceptToken(/"/y)) return this.#parseStringTemplate(/"/y, true)
    const heredoc = this.#acceptToken(/<<-?[\w-]+\r?\n/y)
    if (heredoc !== undefined) {
      const end = new RegExp(`(?<=\\n)[ \\t]*${heredoc.replace(/^<<-?|\s/g, '')}(?=[ \\t\\r]*(?:\\n|$))`, 'y')
      const text = this.#parseStringTemplate(end, false)
      return heredoc.startsWith('<<-') ? scope => dedented(text(scope)) : text
    }
    if (this.#acceptToken(/\(/y)) return this.#parseList(/\)/y)[0] ?? (() => undefined)
    if (this.#acceptToken(/[[{]\s*for\s/y)) return this.#skipForExpression()
    if (this.#acceptToken(/\[/y)) {
      const items = this.#parseList(/\]/y)
      return scope => items.map(item => item(scope))
    }
    if (this.#acceptToken(/\{/y)) return this.#parseNested(INLINE_WHITESPACE, () => this.#parseObject())
    const name = this.#expect(IDENTIFIER_PATTERN)
    if (['true', 'false', 'null'].includes(name)) return () => JSON.parse(name)
    if (!this.#acceptToken(/\(/y)) return scope => propertyOf(scope, name)
    const values = this.#parseList(/\)/y)
    return scope =>
      callFunction(
        name,
        values.map(value => value(scope)),
      )
  }

  /** Parses a `for` expression without evaluating it. */
  #skipForExpression(): Expression {
    this.#parseNested(MULTILINE_WHITESPACE, () => {
      while (!this.#acceptToken(/[\]}]/y))
        if (!this.#acceptToken(/[,:]|=>|\.\.\.|i[nf]\b/y)) this.#parseExpression()
    })
    return () => undefined
  }

  #parseObject(): Expression {
    const entries: (readonly [Expression, Expression])[] = []
    for (this.#match(MULTILINE_WHITESPACE); !this.#acceptToken(/\}/y); this.#match(MULTILINE_WHITESPACE)) {
      const name = this.#acceptToken(/[A-Za-z_][\w-]*(?=\s*[=:])/y)
      const key = name === undefined ? this.#parseExpression() : () => name
      this.#expect(/[=:]/y)
      entries.push([key, this.#parseExpression()])
      this.#match(MULTILINE_WHITESPACE)
      this.#acceptToken(/,/y)
    }
    return scope => Object.fromEntries(entries.map(([key, value]) => [String(key(scope)), value(scope)]))
  }

  #parseList(end: RegExp): Expression[] {
    return this.#parseNested(MULTILINE_WHITESPACE, () => {
      const items: Expression[] = []
      while (!this.#acceptToken(end)) {
        items.push(this.#parseExpression())
        this.#acceptToken(/,|\.\.\./y)
      }
      return items
    })
  }

  #parseStringTemplate(end: RegExp, hasEscapes: boolean): Expression {
    const parts: Expression[] = []
    while (this.#match(end) === undefined) {
      if (this.#match(/\$\{~?/y)) {
        parts.push(...this.#parseList(/~?\}/y))
        continue
      }
      // Copy a template directive such as `%{ if ... }` as plain text. Match it whole, because a quote inside it must
      // not end the string.
      const directive = this.#match(/%\{~?\s*(?:if|for)\b[^{}\n]*\}/y)
      if (directive !== undefined) {
        parts.push(() => directive)
        continue
      }
      const escaped = hasEscapes ? this.#match(/\\(?:u[0-9a-fA-F]{4}|[nrt"\\])/y) : undefined
      const text =
        escaped === undefined ? this.#match(/\$\$\{|[^"\\$%\n]+|[\s\S]/y) : JSON.parse(`"${escaped}"`)
      if (text === undefined) throw this.#syntaxError()
      parts.push(() => (text === '$${' ? '${' : text))
    }
    return scope => {
      const values = parts.map(part => part(scope))
      if (values.length === 1) return values[0]
      return values.some(value => typeof value === 'object') ? undefined : values.join('')
    }
  }

  /** Makes an expression evaluate to `${its source text}` when its value is unknown. */
  #withSourceFallback(read: () => Expression): Expression {
    const from = this.#offset
    const expression = read()
    const text = `\${${this.#text.slice(from, this.#offset).trim()}}`
    return scope => {
      const value = expression(scope)
      return value === undefined ? text : value
    }
  }

  #parseNested<T>(blanks: RegExp, read: () => T): T {
    const before = this.#whitespacePattern
    this.#whitespacePattern = blanks
    if (++this.#depth > DEPTH_MAX) throw this.#syntaxError()
    const result = read()
    this.#depth--
    this.#whitespacePattern = before
    return result
  }

  #match(pattern: RegExp): string | undefined {
    pattern.lastIndex = this.#offset
    const found = pattern.exec(this.#text)?.[0]
    this.#offset += found?.length ?? 0
    return found
  }

  /** Skips whitespace and matches the pattern. Consumes nothing if the pattern does not match. */
  #acceptToken(pattern: RegExp): string | undefined {
    const from = this.#offset
    this.#match(this.#whitespacePattern)
    const found = this.#match(pattern)
    if (found === undefined) this.#offset = from
    return found
  }

  #expect(pattern: RegExp): string {
    const found = this.#acceptToken(pattern)
    if (found === undefined) throw this.#syntaxError()
    return found
  }

  #syntaxError(): NotImportable {
    return new NotImportable(
      `Cannot parse line ${this.#text.slice(0, this.#offset).split('\n').length} as Terraform.`,
    )
  }
}
