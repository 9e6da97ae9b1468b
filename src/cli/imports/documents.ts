/** Reads the documents of a YAML or JSON file for an importer. An unreadable document is reported with its line, and the other documents are imported. */

import { yamlDocuments } from '../yaml.ts'
import type { YamlDialect, YamlWarning } from '../yaml-parser.ts'
import { jsonValues } from './json.ts'
import { type ImportCollector, NotImportable } from './reading.ts'

export interface DocumentFormat extends YamlDialect {
  /** Returns true if the value at `path` can affect a task. YAML warnings about other values are not shown. */
  readonly isRelevant: (path: YamlWarning['path'], document: unknown) => boolean
}

export async function documentsOf(
  text: string,
  from: string,
  reading: ImportCollector,
  { isRelevant, ...dialect }: DocumentFormat,
): Promise<unknown[]> {
  let jsonError: string | undefined
  try {
    if (/^\s*(?:\{\s*"|\[\s*\{)/.test(text)) return jsonValues(text)
  } catch (error) {
    if (!(error instanceof NotImportable)) throw error
    // Try YAML before reporting the error, because a YAML document can also start with `{` or `[`.
    jsonError = error.message
  }
  return (await yamlDocuments(text, { hasFunctionTags: true, ...dialect })).flatMap(document => {
    if ('error' in document) {
      reading.reject(
        { from, name: '' },
        jsonError ?? `The file is not valid YAML: line ${document.error.line}: ${document.error.message}`,
      )
      return []
    }
    for (const { kind, line, message, path } of document.warnings) {
      // Top-level warnings are always shown, because they can hide a whole resource.
      if (path.length > 0 && !isRelevant(path, document.value)) continue
      const hint = path.length === 0 ? ' (is a --- missing?)' : ''
      reading.omissions.add(
        `${from}:${line}: ${message}${kind === 'duplicate' ? ` Only the last value is used${hint}.` : ''}`,
      )
    }
    return document.value === null ? [] : [document.value]
  })
}
