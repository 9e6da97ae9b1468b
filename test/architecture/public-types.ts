/**
 * Checks that the package's declarations depend only on Node.js types. Users who disable `skipLibCheck` must not have
 * to check the types of our dependencies.
 */

import { posix } from 'node:path'
import { importsOf } from './source.ts'

/** Follows imports from the entry points, and returns one message for each missing or third-party import. */
export function publicTypeViolations(
  read: (path: string) => string | undefined,
  entries: readonly string[],
): string[] {
  const violations: string[] = []
  const waiting = [...entries]
  const seen = new Set(waiting)
  for (let path = waiting.shift(); path !== undefined; path = waiting.shift()) {
    const text = read(path)!
    for (const [, kind, name] of text.matchAll(/^\/\/\/\s*<reference\s+(\w+)\s*=\s*["']([^"']+)["']/gm)) {
      if (kind !== 'lib' && name !== 'node') violations.push(`${path} references ${name}`)
    }
    for (const { specifier } of importsOf(text)) {
      if (specifier.startsWith('node:')) continue
      if (!specifier.startsWith('.')) {
        violations.push(`${path} imports ${specifier}`)
        continue
      }
      const target = declarationOf(posix.join(posix.dirname(path), specifier))
      if (seen.has(target)) continue
      seen.add(target)
      if (read(target) === undefined) violations.push(`${path} imports ${specifier}, which is not there`)
      else waiting.push(target)
    }
  }
  return violations
}

/** Maps a `.ts` or `.js` import to its declaration file. tsc keeps the `.ts` extension in declarations. */
function declarationOf(path: string): string {
  return path.replace(/(?:\.d)?\.[jt]s$/, '.d.ts')
}
