/**
 * Parses YAML into JSON values, and lists the places where a value may differ from what its author meant.
 *
 * The `yaml` package only builds the syntax tree. Its own alias resolution and duplicate key check take quadratic time, so both are done
 * here, in time proportional to the expanded document.
 */

import {
  type Alias,
  type Document,
  isAlias,
  isMap,
  isNode,
  isScalar,
  isSeq,
  LineCounter,
  type Node,
  parseAllDocuments,
  type Scalar,
  visit,
  type YAMLMap,
} from 'yaml'
import { isExactNumber, isObject } from '../lib/json.ts'

export interface YamlProblem {
  readonly line: number
  readonly message: string
}

export interface YamlWarning extends YamlProblem {
  /**
   * `spelling` is a number such as 1.10 or +5, which is wrong only if a string was meant. `comment` means that a `#`
   * may have truncated a value.
   */
  readonly kind: 'duplicate' | 'number' | 'spelling' | 'comment' | 'placeholder' | 'syntax'
  /** The keys and indices that lead to the value, after aliases are expanded. */
  readonly path: ReadonlyArray<string | number>
}

export type YamlDocument =
  | { readonly value: unknown; readonly warnings: readonly YamlWarning[] }
  | { readonly error: YamlProblem }

export interface YamlDialect {
  /** Reads CloudFormation tags as their long form: `!Sub x` is `{ 'Fn::Sub': x }`. */
  readonly hasFunctionTags?: boolean
  /** Reads `yes`, `no`, `on` and `off` as booleans and `0644` as octal, as Kubernetes does. */
  readonly isYaml11?: boolean
}

/**
 * Limits how far YAML aliases can expand a file, to prevent a "billion laughs" attack. The limit is this many values,
 * plus `EXPANDED_VALUES_PER_CHARACTER` for each character of the file.
 */
const EXPANDED_VALUES_BASE_LIMIT = 100_000
const EXPANDED_VALUES_PER_CHARACTER = 10
const DEPTH_MAX = 200

const INVISIBLE_CHARACTER_CLASS = '[\\u00a0\\u2000-\\u200b\\u202f\\u2060\\u3000\\ufeff]'
/** An invisible character in a position where YAML expects a space. */
const LOOKALIKE_SPACE_PATTERN = new RegExp(
  `(?:^[ -]*|: *)(${INVISIBLE_CHARACTER_CLASS})|(${INVISIBLE_CHARACTER_CLASS})(?:$|#)`,
  'm',
)
const SLASH_COMMENT = /(?:^|\s)(?=\/\/ |\/\* \w)/
const SLASH_COMMENT_MESSAGE =
  'Neither YAML nor JSON has // or /* comments. Remove the comment, or begin it with #.'
/** What Python and JavaScript print for values that JSON lacks. YAML reads these words as strings. */
const NON_JSON_LITERAL_PATTERN = /^(?:NaN|-?Infinity|None|undefined)$/

/** Lines must end with LF. */
export function parseYaml(text: string, dialect: YamlDialect): YamlDocument[] {
  const lineCounter = new LineCounter()
  const looksLikeJson = /^\s*\{/.test(text)
  const file = {
    text,
    dialect,
    looksLikeJson,
    lineCounter,
    valuesLeft: EXPANDED_VALUES_BASE_LIMIT + EXPANDED_VALUES_PER_CHARACTER * text.length,
  }
  const options = { lineCounter, prettyErrors: false, uniqueKeys: false }
  return parseAllDocuments(text, options).map(document => {
    try {
      return new DocumentReader(file).read(document)
    } catch (error) {
      if (!(error instanceof YamlReadError)) throw error
      return { error: { line: lineCounter.linePos(error.offset).line, message: error.message } }
    }
  })
}

interface SourceFile {
  readonly text: string
  readonly dialect: YamlDialect
  readonly lineCounter: LineCounter
  readonly looksLikeJson: boolean
  valuesLeft: number
}

class YamlReadError extends Error {
  readonly offset: number

  constructor(offset: number, message: string) {
    super(message)
    this.offset = offset
  }
}

class DocumentReader {
  readonly #file: SourceFile
  readonly #nodeByAlias = new Map<Alias, Node>()
  readonly #warnings: YamlWarning[] = []
  readonly #path: Array<string | number> = []
  #depth = 0

  constructor(file: SourceFile) {
    this.#file = file
  }

  read(document: Document.Parsed): YamlDocument {
    const [error] = document.errors
    if (error !== undefined)
      throw (
        this.#diagnosePastedText(document, error.pos[1]) ??
        new YamlReadError(error.pos[0], `${error.message}.`)
      )
    for (const { code, pos, message } of document.warnings)
      if (code !== 'TAG_RESOLVE_FAILED' || !this.#file.dialect.hasFunctionTags)
        this.#warn('syntax', pos[0], `${message}.`)
    const anchors = new Map<string, Node>()
    visit(document, {
      Node: (_, node, ancestors) => {
        if (ancestors.length > 2 * DEPTH_MAX) throw nestingTooDeepError(node)
        if (isAlias(node)) {
          const target = anchors.get(node.source)
          if (target === undefined)
            throw new YamlReadError(startOf(node), `The alias *${node.source} has no matching anchor.`)
          this.#nodeByAlias.set(node, target)
        } else if (node.anchor !== undefined) anchors.set(node.anchor, node)
      },
    })
    return { value: this.#convertNode(document.contents), warnings: this.#warnings }
  }

  /**
   * Returns a clearer error if a syntax error appears to come from pasted text: a Markdown code fence, a `//` comment
   * or an invisible character.
   */
  #diagnosePastedText(
    { range: [start, , end] }: Document.Parsed,
    errorEnd: number,
  ): YamlReadError | undefined {
    const text = this.#file.text.slice(start, Math.max(end, errorEnd))
    const fence = text.search(/^(?:```|~~~)/m)
    if (fence >= 0)
      return new YamlReadError(
        start + fence,
        'This line is a Markdown code fence. Keep only the YAML between the fences.',
      )
    const comment = text.search(SLASH_COMMENT)
    if (comment >= 0) return new YamlReadError(start + comment + 1, SLASH_COMMENT_MESSAGE)
    const space = LOOKALIKE_SPACE_PATTERN.exec(text)
    return space === null ? undefined : new YamlReadError(start + space.index, lookalikeSpaceMessage(space))
  }

  #convertNode(given: unknown): unknown {
    const node = isAlias(given) ? this.#nodeByAlias.get(given) : given
    if (!isNode(node)) return null
    if (--this.#file.valuesLeft < 0)
      throw new YamlReadError(startOf(node), 'The aliases in this file expand to too many values.')
    if (++this.#depth > DEPTH_MAX) throw nestingTooDeepError(node)
    const { tag = '' } = node
    if (/^tag:yaml.org,2002:(?:set|omap|pairs)$/.test(tag))
      throw new YamlReadError(startOf(node), `JSON has no equivalent of ${tag}. Write a list or a map.`)
    let value: unknown
    if (isMap(node)) value = this.#readTemplatePlaceholder(node) ?? this.#convertMap(node)
    else if (isSeq(node)) value = node.items.map((item, index) => this.#convertChild(index, item))
    else value = this.#convertScalar(node as Scalar)
    this.#depth--
    if (!this.#file.dialect.hasFunctionTags || !/^!./.test(tag)) return value
    return { [tag === '!Ref' ? 'Ref' : `Fn::${tag.slice(1)}`]: value }
  }

  #convertChild(key: string | number, node: unknown): unknown {
    this.#path.push(key)
    const value = this.#convertNode(node)
    this.#path.pop()
    return value
  }

  /** YAML reads an unquoted `{{ x }}` as nested maps. This returns the placeholder as it was written. */
  #readTemplatePlaceholder(node: YAMLMap): string | undefined {
    if (!node.flow || !this.#file.text.startsWith('{{', startOf(node))) return undefined
    const source = this.#sourceOf(node)
    this.#warn(
      'placeholder',
      startOf(node),
      `${source} is a template placeholder. Render the file first, or write it in quotes.`,
    )
    return source
  }

  #convertMap(node: YAMLMap): Record<string, unknown> {
    const entries = new Map<string, unknown>()
    const ownKeys = new Set<string>()
    for (const { key, value } of node.items) {
      const name = this.#readMapKey(key)
      if (name === '<<' && isScalar(key) && key.type === 'PLAIN') {
        for (const source of [this.#convertNode(value)].flat()) {
          if (!isObject(source))
            throw new YamlReadError(startOf(key), 'The merge key << accepts only maps, such as *defaults.')
          for (const [each, merged] of Object.entries(source))
            if (!entries.has(each)) entries.set(each, merged)
        }
        continue
      }
      if (ownKeys.has(name))
        this.#warn('duplicate', startOf(key), `Map keys must be unique: ${name} appears twice.`)
      if (value === null && node.flow)
        this.#warn(
          'syntax',
          startOf(key),
          `'${name}' is read as a key without a value. Between { and }, put quotes around values that contain a comma, and a space after each colon.`,
        )
      ownKeys.add(name)
      entries.set(name, this.#convertChild(name, value))
    }
    return Object.fromEntries(entries)
  }

  /** Reads a map key as a string, exactly as written. A key such as `007` or `1.10` is not converted to a number. */
  #readMapKey(given: unknown): string {
    const node = isAlias(given) ? this.#nodeByAlias.get(given) : given
    if (!isNode(node)) return ''
    if (isScalar(node)) {
      if (node.type === 'PLAIN') this.#checkCharacters(node)
      return node.source ?? ''
    }
    this.#warn('syntax', startOf(node), 'A key must be a string. Write it in quotes.')
    return this.#sourceOf(node)
  }

  #convertScalar(node: Scalar): unknown {
    const { value, source = '' } = node
    const isPlain = node.type === 'PLAIN' && node.tag === undefined
    if (isPlain && this.#file.dialect.isYaml11) {
      if (/^(?:[yY]|[yY]es|YES|[oO]n|ON)$/.test(source)) return true
      if (/^(?:[nN]o?|NO|[oO]ff|OFF)$/.test(source)) return false
      if (/^0[0-7]{1,17}$/.test(source)) return Number.parseInt(source, 8)
    }
    if (typeof value === 'number') {
      this.#checkNumber(value, source, startOf(node))
      return Number.isFinite(value) ? value : source
    }
    if (isPlain) {
      this.#checkCharacters(node)
      this.#checkComment(node)
    }
    // Timestamps and binary data stay strings, because JSON has neither.
    return value === null || typeof value === 'boolean' ? value : source
  }

  #checkNumber(value: number, source: string, offset: number): void {
    const isDecimal = /^[-+]?[\d.]+(?:e[-+]?\d+)?$/i.test(source)
    const isExact =
      /^[-+]?\d+$/.test(source) || !isDecimal
        ? Number.isSafeInteger(value)
        : isExactNumber(source.replace(/^\+/, ''))
    // A number is canonical if it prints as it was written. Small decimals count too, although JavaScript prints
    // 0.0000001 as 1e-7.
    const isCanonical = String(value) === source || /^-?0\.\d*[1-9]$/.test(source)
    if (!Number.isFinite(value))
      this.#warn('number', offset, `${source} would be read as ${value}. Write it in quotes.`)
    else if (!isExact)
      this.#warn('number', offset, `The number ${source} would lose digits. Write it in quotes.`)
    else if (!isCanonical)
      this.#warn(
        /^[-+]?0\d/.test(source) ? 'number' : 'spelling',
        offset,
        `${source} would be read as the number ${value}. Write it in quotes to keep it as it is, or write ${value}.`,
      )
  }

  #checkCharacters(node: Scalar): void {
    const source = this.#sourceOf(node)
    const space = LOOKALIKE_SPACE_PATTERN.exec(source)
    if (space !== null) this.#warn('syntax', startOf(node) + space.index, lookalikeSpaceMessage(space))
    else if (this.#file.looksLikeJson && SLASH_COMMENT.test(source))
      this.#warn('syntax', startOf(node), SLASH_COMMENT_MESSAGE)
    else if (this.#file.looksLikeJson && NON_JSON_LITERAL_PATTERN.test(source))
      this.#warn(
        'syntax',
        startOf(node),
        `${source} is not a JSON value. Write null, a number, or a string in quotes.`,
      )
    else if (/^[‘“„][^‘“”]*[’”“]$/.test(source))
      this.#warn(
        'syntax',
        startOf(node),
        `The typographic quotes of ${source} would be part of the value. Use straight quotes.`,
      )
  }

  /**
   * Warns if a `#` has probably cut off an unquoted value by starting a comment. For example, `channel: #ops` is null,
   * and `subject: Order #5` is 'Order'. Quotes in the middle of a value do not protect a `#`.
   */
  #checkComment({ source = '', range }: Scalar): void {
    const isInQuotes = /(?:^|[ =])["']/.test(source.replace(/"[^"]*"|'[^']*'/g, '_'))
    const pattern = source === '' ? / *(#[^\s#]+)/y : isInQuotes ? / +(#.*["'])/y : / (#\d\S*)/y
    pattern.lastIndex = range?.[1] ?? 0
    const match = pattern.exec(this.#file.text)
    if (match !== null)
      this.#warn(
        'comment',
        match.index,
        `${match[1]} is read as a comment. Write the whole value in quotes, or put a space after # if you mean a comment.`,
      )
  }

  #sourceOf({ range }: Node): string {
    return range ? this.#file.text.slice(range[0], range[1]) : ''
  }

  #warn(kind: YamlWarning['kind'], offset: number, message: string): void {
    this.#warnings.push({
      kind,
      line: this.#file.lineCounter.linePos(offset).line,
      message,
      path: [...this.#path],
    })
  }
}

function startOf(node: unknown): number {
  return (isNode(node) ? node.range?.[0] : undefined) ?? 0
}

function nestingTooDeepError(node: Node): YamlReadError {
  return new YamlReadError(
    startOf(node),
    `A value contains itself, or is nested more than ${DEPTH_MAX} levels deep.`,
  )
}

function lookalikeSpaceMessage([, before, after]: RegExpExecArray): string {
  const code = (before ?? after ?? '').charCodeAt(0)
  const name = code === 0xa0 || code === 0x202f ? 'a no-break space' : 'an invisible character'
  const point = code.toString(16).toUpperCase().padStart(4, '0')
  return `This line has ${name} (U+${point}), which YAML does not treat as a space. Delete it, or type a normal space.`
}
