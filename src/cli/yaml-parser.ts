/** Parses YAML into JSON values with the `yaml` package, and lists the places where a value may differ from what its author meant. */

import {
  Alias,
  type Document,
  isAlias,
  isCollection,
  isPair,
  isScalar,
  LineCounter,
  Pair,
  parseAllDocuments,
  Scalar,
  type Tags,
  visit,
  YAMLMap,
  type YAMLSeq,
} from 'yaml'
import { isExactNumber, isObject } from '../lib/json.ts'

export interface YamlProblem {
  readonly line: number
  readonly message: string
}

export interface YamlWarning extends YamlProblem {
  /** An `ambiguous` value, such as 1.10 or one that a `#` has truncated, is wrong only if a string was meant. */
  readonly kind: 'duplicate' | 'ambiguous' | 'wrong'
  /** The keys that lead to the value. */
  readonly path: readonly string[]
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

/** The number of values that aliases may add to a file. The limit prevents a "billion laughs" attack. */
const ALIASED_VALUES_MAX = 1_000_000

/** The parser's own YAML 1.1 schema would also read `12:30` as a number, which Kubernetes does not. */
const KUBERNETES_TAGS: Tags = [
  {
    tag: 'tag:yaml.org,2002:bool',
    default: true,
    test: /^(?:[yY]|[yY]es|YES|[oO]n|ON|[nN]o?|NO|[oO]ff|OFF)$/,
    resolve: (text: string) => /^(?:y|on)/i.test(text),
  },
  {
    tag: 'tag:yaml.org,2002:int',
    default: true,
    format: 'MODE',
    test: /^0[0-7]{1,17}$/,
    resolve: (text: string) => Number.parseInt(text, 8),
  },
]

const FUNCTION_TAGS: Tags =
  'And Base64 Cidr Condition Equals FindInMap GetAtt GetAZs If ImportValue Join Length Not Or Ref Select Split Sub ToJsonString Transform'
    .split(' ')
    .flatMap(name => {
      const resolve = (value: unknown): YAMLMap => {
        const map = new YAMLMap()
        map.add(new Pair(new Scalar(name === 'Ref' ? name : `Fn::${name}`), value))
        return map
      }
      const tag = `!${name}`
      return [
        { tag, resolve: (text: string) => resolve(text).toJSON() },
        { tag, collection: 'seq', resolve },
        { tag, collection: 'map', resolve },
      ]
    })

/** An invisible character where YAML expects a space. It either causes a syntax error or becomes part of a value. */
const LOOKALIKE_SPACE =
  /(?:^[ -]*|: *)[\u00a0\u2000-\u200b\u202f\u2060\u3000\ufeff]|[\u00a0\u2000-\u200b\u202f\u2060\u3000\ufeff](?:$|#)/m
const LOOKALIKE_SPACE_ADVICE =
  'This line has a no-break space or an invisible character. Type a normal space instead.'

/** The usual causes of a syntax error, by a pattern of the line that has the error. */
const ADVICE: ReadonlyArray<readonly [RegExp, string]> = [
  [LOOKALIKE_SPACE, LOOKALIKE_SPACE_ADVICE],
  [/^(?:```|~~~)/, 'Remove the Markdown code fence.'],
  [/(?:^|\s)\/[/*] /, 'Neither YAML nor JSON has // or /* comments.'],
  [/: +(?:@|\*(?![a-z]))/i, 'A cron pattern that begins with * or @ needs quotes.'],
  [/\{\{/, 'Render the template first, for example with `helm template`, or write the value in quotes.'],
  [/"[A-Z]:\\/, 'Write a Windows path in single quotes.'],
  [/^[ -]*\w+: [^'"{[]*: /, "A value that contains ': ' needs quotes."],
]

/** In a file that begins like JSON, YAML reads comments and the words of other languages as strings. */
const NOT_JSON = /^(?:NaN|-?Infinity|None|undefined)$|(?:^|\s)\/[/*] /

/** Lines must end with LF. */
export function parseYaml(text: string, { hasFunctionTags, isYaml11 }: YamlDialect): YamlDocument[] {
  const lineCounter = new LineCounter()
  const lineAt = (offset = 0): number => lineCounter.linePos(offset).line
  const documents = parseAllDocuments(text, {
    lineCounter,
    prettyErrors: false,
    merge: true,
    stringKeys: true,
    // A duplicate key is only a warning, because other tools accept it.
    uniqueKeys: false,
    // JSON has no sets, timestamps or binary data.
    resolveKnownTags: false,
    customTags: tags => [
      ...(isYaml11 ? KUBERNETES_TAGS : []),
      ...(hasFunctionTags ? FUNCTION_TAGS : []),
      ...tags.filter(
        each => typeof each === 'string' || !/:(?:set|omap|pairs|timestamp|binary)$/.test(each.tag),
      ),
    ],
  })
  let valuesLeft = ALIASED_VALUES_MAX + text.length
  return documents.map(document => {
    const [error] = document.errors
    if (error !== undefined) {
      const line = lineAt(error.pos[0])
      const source = text.slice(lineCounter.lineStarts[line - 1], lineCounter.lineStarts[line])
      const advice = ADVICE.find(([pattern]) => pattern.test(source))?.[1] ?? ''
      const cause = error.code === 'NON_STRING_KEY' ? 'A key must be a string' : error.message
      return { error: { line, message: `${cause}. ${advice}`.trim() } }
    }
    try {
      valuesLeft -= linkAliases(document)
      if (valuesLeft < 0) throw new Error('The aliases in this file expand to too many values')
      const warnings = check(document, text, lineAt)
      const value: unknown = document.toJS({ maxAliasCount: -1 })
      return { value: withoutSuspects(value, warnings), warnings }
    } catch (error) {
      // The parser reports invalid aliases and merge keys without a position.
      return { error: { line: lineAt(document.range[0]), message: `${(error as Error).message}.` } }
    }
  })
}

/** Links each alias to its anchor. Returns the number of values that the document has once they are expanded. */
function linkAliases({ contents }: Document.Parsed): number {
  /** An anchor has no size until its value has ended. */
  const anchors = new Map<string, { readonly node: Scalar | YAMLMap | YAMLSeq; size?: number }>()
  const sizeOf = (node: unknown): number => {
    if (isPair(node)) return Math.max(sizeOf(node.key), sizeOf(node.value))
    if (isAlias(node)) {
      const anchor = anchors.get(node.source)
      // The parser would search the whole document for each alias.
      const aliasResolveCache = anchor === undefined ? [] : [anchor.node]
      node.resolve = (document, context) =>
        Alias.prototype.resolve.call(node, document, context && { ...context, aliasResolveCache })
      if (anchor !== undefined && anchor.size === undefined)
        throw new Error(`The value &${node.source} contains itself`)
      return anchor?.size ?? 1
    }
    if (!isScalar(node) && !isCollection(node)) return 1
    const anchor: { readonly node: typeof node; size?: number } = { node }
    if (node.anchor !== undefined) anchors.set(node.anchor, anchor)
    const items: unknown[] = isCollection(node) ? node.items : []
    anchor.size = items.reduce((sum: number, item) => sum + sizeOf(item), 1)
    return anchor.size
  }
  return sizeOf(contents)
}

type Doubt = Pick<YamlWarning, 'kind' | 'message'>

/** Replaces a doubtful scalar until aliases are expanded, because its warning needs the path of each use. */
class Suspect {
  readonly value: unknown
  readonly warning: Omit<YamlWarning, 'path'>

  constructor(value: unknown, warning: Omit<YamlWarning, 'path'>) {
    this.value = value
    this.warning = warning
  }
}

/** Returns the warnings about tags and keys, and marks the doubtful values as suspects. */
function check(document: Document.Parsed, text: string, lineAt: (offset?: number) => number): YamlWarning[] {
  const warnings = document.warnings.map(
    ({ pos, message }): YamlWarning => ({
      kind: 'wrong',
      line: lineAt(pos[0]),
      message: `${message}.`,
      path: [],
    }),
  )
  const looksLikeJson = /^\s*\{/.test(text)
  visit(document, {
    Map(_, { items, flow }, ancestors) {
      const path = ancestors.filter(isPair).map(({ key }) => String(key))
      const names = new Set<unknown>()
      for (const { key, value } of items) {
        if (!isScalar(key)) continue
        const warn = (doubt: Doubt): number => warnings.push({ ...doubt, line: lineAt(key.range?.[0]), path })
        const doubt = key.type === 'PLAIN' ? textDoubt(key.source ?? '', looksLikeJson) : undefined
        if (doubt !== undefined) warn(doubt)
        if (names.has(key.value) && key.value !== '<<')
          warn({ kind: 'duplicate', message: `Map keys must be unique: ${key.source} appears twice.` })
        if (value === null && flow)
          warn({
            kind: 'wrong',
            message: `'${key.source}' is read as a key without a value. Between { and }, put quotes around values that contain a comma, and a space after each colon.`,
          })
        names.add(key.value)
      }
    },
    Scalar(place, node) {
      if (place === 'key' || node.type !== 'PLAIN') return
      const { value, source = '' } = node
      const doubt = numberDoubt(node) ?? textDoubt(source, looksLikeJson) ?? commentDoubt(node, text)
      const json = typeof value === 'number' && !Number.isFinite(value) ? source : value
      if (doubt !== undefined) node.value = new Suspect(json, { ...doubt, line: lineAt(node.range?.[0]) })
    },
  })
  return warnings
}

/** Copies a parsed value, and adds the warnings of its suspects to `warnings`. */
function withoutSuspects(root: unknown, warnings: YamlWarning[]): unknown {
  const copy = (value: unknown, path: readonly string[]): unknown => {
    if (value instanceof Suspect) {
      warnings.push({ ...value.warning, path })
      return value.value
    }
    if (Array.isArray(value)) return value.map(item => copy(item, path))
    if (!isObject(value)) return value
    return Object.fromEntries(Object.entries(value).map(([key, each]) => [key, copy(each, [...path, key])]))
  }
  return copy(root, [])
}

function numberDoubt({ value, source = '', format }: Scalar): Doubt | undefined {
  if (typeof value !== 'number' || format === 'MODE') return undefined
  if (!Number.isFinite(value))
    return { kind: 'wrong', message: `${source} would be read as ${value}. Write it in quotes.` }
  const isDecimal = /^[-+]?[\d.]+(?:e[-+]?\d+)?$/i.test(source)
  const isExact =
    /^[-+]?\d+$/.test(source) || !isDecimal
      ? Number.isSafeInteger(value)
      : isExactNumber(source.replace(/^\+/, ''))
  if (!isExact)
    return { kind: 'wrong', message: `The number ${source} would lose digits. Write it in quotes.` }
  // A number is canonical if it prints as it was written. Small decimals count too, although JavaScript prints
  // 0.0000001 as 1e-7.
  if (String(value) === source || /^-?0\.\d*[1-9]$/.test(source)) return undefined
  return {
    kind: /^[-+]?0\d/.test(source) ? 'wrong' : 'ambiguous',
    message: `${source} would be read as the number ${value}. Write it in quotes to keep it as it is, or write ${value}.`,
  }
}

function textDoubt(source: string, looksLikeJson: boolean): Doubt | undefined {
  if (LOOKALIKE_SPACE.test(source)) return { kind: 'wrong', message: LOOKALIKE_SPACE_ADVICE }
  if (/^[‘“„][^‘“”]*[’”“]$/.test(source))
    return {
      kind: 'wrong',
      message: `The typographic quotes of ${source} would be part of the value. Use straight quotes.`,
    }
  if (!looksLikeJson || !NOT_JSON.test(source)) return undefined
  return {
    kind: 'wrong',
    message: `${source} is not a JSON value. Write null, a number, or a string in quotes. JSON has no comments.`,
  }
}

/**
 * Detects a `#` that has probably cut off an unquoted value by starting a comment. For example, `channel: #ops` is null,
 * and `subject: Order #5` is 'Order'. Quotes in the middle of a value do not protect a `#`.
 */
function commentDoubt({ source = '', range }: Scalar, text: string): Doubt | undefined {
  const isInQuotes = /(?:^|[ =])["']/.test(source.replace(/"[^"]*"|'[^']*'/g, '_'))
  const pattern = source === '' ? / *(#[^\s#]+)/y : isInQuotes ? / +(#.*["'])/y : / (#\d\S*)/y
  pattern.lastIndex = range?.[1] ?? 0
  const comment = pattern.exec(text)?.[1]
  if (comment === undefined) return undefined
  return {
    kind: 'ambiguous',
    message: `${comment} is read as a comment. Write the whole value in quotes, or put a space after # if you mean a comment.`,
  }
}
