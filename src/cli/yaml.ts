/** Reads YAML and JSON files: strictly if they were written for Carillon, leniently if they were written for another tool. */

import { isJson } from '../lib/json.ts'
import { usageError } from './arguments.ts'
import type { YamlDialect, YamlDocument, YamlProblem, YamlWarning } from './yaml-parser.ts'

type LenientDocument =
  | { readonly value: unknown; readonly warnings: readonly YamlWarning[] }
  | { readonly error: string }

/**
 * Parses another tool's YAML file leniently, and returns the value or the first error of each document. The last
 * duplicate key wins, an unquoted `{{ placeholder }}` stays a string, and a CloudFormation tag such as `!Ref x` becomes
 * `{ Ref: 'x' }`.
 */
export async function lenientYamlDocuments(
  text: string,
  dialect: YamlDialect = {},
): Promise<LenientDocument[]> {
  return (await parse(text, { hasFunctionTags: true, ...dialect })).map(document =>
    'error' in document ? { error: `line ${document.error.line}: ${document.error.message}` } : document,
  )
}

/**
 * Parses a Carillon YAML file and returns its non-empty documents. Throws at the first error or ambiguous value, naming
 * the file `path`.
 *
 * `isUntyped` returns true for free-form places such as a payload. An unquoted `1.10` is ambiguous there, because it
 * could be meant as a string.
 */
export async function strictYamlDocuments(
  text: string,
  path: string,
  isUntyped: (path: YamlWarning['path']) => boolean,
): Promise<unknown[]> {
  const rejection = ({ line, message }: YamlProblem, advice = ''): Error =>
    usageError(`${path}:${line}: ${message}${advice}`)
  // JSON quotes every string, so its numbers are never ambiguous.
  const isYaml = !isJson(text)
  const matters = ({ kind, path }: YamlWarning): boolean =>
    kind === 'spelling' || kind === 'comment' ? isYaml && isUntyped(path) : true
  return (await parse(text, {})).flatMap(document => {
    if ('error' in document)
      throw rejection(document.error, adviceFor(text.split(LINE_END)[document.error.line - 1] ?? ''))
    const warning = document.warnings.find(matters)
    if (warning !== undefined) throw rejection(warning)
    return document.value === null ? [] : [document.value]
  })
}

const LINE_END = /\r\n?|\n/g

/** Loads the parser on first use. YAML allows CR as a line end, but the parser does not. */
async function parse(text: string, dialect: YamlDialect): Promise<YamlDocument[]> {
  const { parseYaml } = await import('./yaml-parser.ts')
  return parseYaml(text.replace(LINE_END, '\n'), dialect)
}

function adviceFor(line: string): string {
  if (/: +(?:@|\*(?![a-z]))/i.test(line)) return ' A cron pattern that begins with * or @ needs quotes.'
  if (line.includes('{{')) return ' Render the template first, or write the value in quotes.'
  if (/"[A-Z]:\\/.test(line)) return ' Write a Windows path in single quotes.'
  return /^[ -]*\w+: [^'"{[]*: /.test(line) ? " A value that contains ': ' needs quotes." : ''
}
