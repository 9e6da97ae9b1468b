/** Reads YAML and JSON files: strictly if they were written for Carillon, leniently if they were written for another tool. */

import { isJson } from '../lib/json.ts'
import { usageError } from './arguments.ts'
import type { YamlDialect, YamlDocument, YamlProblem, YamlWarning } from './yaml-parser.ts'

/**
 * Returns the value or the first error of each document. The last duplicate key wins. The parser is loaded on first use.
 */
export async function yamlDocuments(text: string, dialect: YamlDialect = {}): Promise<YamlDocument[]> {
  const { parseYaml } = await import('./yaml-parser.ts')
  // YAML allows CR as a line end, but the parser does not.
  return parseYaml(text.replace(/\r\n?/g, '\n'), dialect)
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
  const rejection = ({ line, message }: YamlProblem): Error => usageError(`${path}:${line}: ${message}`)
  // JSON quotes every string, so its numbers are never ambiguous.
  const isYaml = !isJson(text)
  const matters = ({ kind, path }: YamlWarning): boolean =>
    kind !== 'ambiguous' || (isYaml && isUntyped(path))
  return (await yamlDocuments(text)).flatMap(document => {
    if ('error' in document) throw rejection(document.error)
    const warning = document.warnings.find(matters)
    if (warning !== undefined) throw rejection(warning)
    return document.value === null ? [] : [document.value]
  })
}
