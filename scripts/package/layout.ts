/** The package's entry points, and their paths in `dist`. */

import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join, sep } from 'node:path'

export const root = join(import.meta.dirname, '..', '..')
export const dist = join(root, 'dist')
export const tsc = join(root, 'node_modules', 'typescript', 'bin', 'tsc')
export const { dependencies, peerDependencies, ...about } = JSON.parse(
  readFileSync(join(root, 'package.json'), 'utf8'),
) as Record<'dependencies' | 'peerDependencies', Record<string, string>> & { name: string; version: string }

/** The entry points that users import. */
export const ENTRIES = [
  ...[
    'src/index',
    'src/http/index',
    'src/integrations/guard/index',
    'src/integrations/outbox/index',
    'testing/index',
  ],
  ...[
    'src/integrations/frameworks/fastify',
    'src/integrations/frameworks/nest',
    'src/integrations/frameworks/shared-node',
  ],
]
/** The entry points of threads and handler processes. */
export const THREADS = [
  'src/adapters/threads/engine-thread',
  'src/adapters/threads/client-thread',
  'src/adapters/threads/instance-thread',
  'src/api/workers/worker-host',
]
/** The entry points of the command line. */
export const COMMANDS = ['src/cli/main', 'src/cli/check-host']

/** Returns a source file's path in `dist`, which omits the `src` prefix. */
export function placeOf(path: string): string {
  return path.replace(/^src[\\/]/, '').replaceAll(sep, '/')
}

/** Returns an entry point's path in `dist`. Scripts load these files by path, so they keep their released locations. */
export function entryPathOf(source: string): string {
  return source === 'src/http/index' ? 'api/http-client' : placeOf(source).replace(/^integrations\//, '')
}

/** Returns the package name in an import specifier. */
export function packageOf(id: string): string {
  return /^(@[^/]+\/)?[^/]+/.exec(id)?.[0] ?? ''
}

/** Minifier options that shorten only local variables. Function and class names stay, because stack traces show them. */
export const SHORT_LOCAL_NAMES = {
  compress: false,
  mangle: { toplevel: false, keepNames: true },
  codegen: { removeWhitespace: false },
}

export function writeToDist(path: string, text: string): void {
  mkdirSync(dirname(join(dist, path)), { recursive: true })
  writeFileSync(join(dist, path), text)
}

export function failOnWarning(level: string, { code, message }: { code?: string; message: string }): void {
  // The timing warning depends only on the machine's load.
  if (level === 'warn' && code !== 'PLUGIN_TIMINGS')
    throw new Error(`the package can't be built: ${code} ${message}`)
}
