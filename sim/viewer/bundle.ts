/**
 * A minimal bundler for the viewer. It strips types and concatenates the modules in dependency order. All modules share
 * one scope, so their top-level names must be unique.
 */

import { readFileSync } from 'node:fs'
import { stripTypeScriptTypes } from 'node:module'
import { dirname, join } from 'node:path'

const RELATIVE_IMPORT_PATTERN = /^import\s[^'"]*?from '(\.[^']+)'\n?/gm
const EXPORT_KEYWORD_PATTERN = /^export (?=(?:async )?(?:function|class|const|let)\b)/gm

export function bundle(entry: string): string {
  const parts: string[] = []
  const seen = new Set<string>()
  const add = (path: string): void => {
    if (seen.has(path)) return
    seen.add(path)
    const code = stripTypes(readFileSync(path, 'utf8'))
    for (const [, specifier] of code.matchAll(RELATIVE_IMPORT_PATTERN))
      add(join(dirname(path), specifier as string))
    parts.push(
      code
        .replaceAll(RELATIVE_IMPORT_PATTERN, '')
        .replaceAll(EXPORT_KEYWORD_PATTERN, '')
        .replaceAll(/[ \t]+$/gm, '')
        .trim(),
    )
  }
  add(entry)
  const script = parts.join('\n\n')
  // Escape closing tags, because the bundle is inlined in a script element.
  return script.replaceAll(/<\/(script)/gi, '<\\/$1')
}

/** Strips TypeScript types, and suppresses Node's warning that the API is experimental. */
function stripTypes(source: string): string {
  const { emitWarning } = process
  process.emitWarning = () => {}
  try {
    return stripTypeScriptTypes(source)
  } finally {
    process.emitWarning = emitWarning
  }
}
