/** Reads the documents of a YAML or JSON file for an importer. An unreadable document is reported with its line, and the other documents are imported. */

import { lenientYamlDocuments } from '../yaml.ts'
import type { YamlDialect, YamlWarning } from '../yaml-parser.ts'
import { jsonValues } from './json.ts'
import { type ImportCollector, NotImportable } from './reading.ts'
import { withIndentedContinuations } from './yaml-continuations.ts'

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
  let documents = await lenientYamlDocuments(text, dialect)
  if (documents.some(document => 'error' in document)) {
    const repaired = await lenientYamlDocuments(withIndentedContinuations(text), dialect)
    if (repaired.length === documents.length)
      documents = documents.map((document, i) => ('error' in document ? (repaired[i] ?? document) : document))
  }
  return documents.flatMap(document => {
    if ('error' in document) {
      reading.reject(
        { from, name: '' },
        jsonError ?? `The file is not valid YAML: ${document.error}${adviceFor(text)}`,
      )
      return []
    }
    for (const { kind, line, message, path } of document.warnings) {
      // Skip warnings about template placeholders, which `Fields` reports when it reads them, and about values that
      // affect no task. Other top-level warnings are always shown, because they can hide a whole resource.
      if (kind === 'placeholder' || (path.length > 0 && !isRelevant(path, document.value))) continue
      const hint = path.length === 0 ? ' (is a --- missing?)' : ''
      reading.omissions.add(
        `${from}:${line}: ${message}${kind === 'duplicate' ? ` Only the last value is used${hint}.` : ''}`,
      )
    }
    return document.value === null ? [] : [document.value]
  })
}

function adviceFor(text: string): string {
  if (text.includes('{{'))
    return ' If the file is a template, render it first, for example with `helm template`.'
  return /: +[*@]\S* /.test(text) ? ' A cron pattern that begins with * or @ needs quotes.' : ''
}
