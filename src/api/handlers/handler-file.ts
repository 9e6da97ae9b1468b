/** Loads a handler from a file's default export. Used in the application thread, worker threads and child processes. */

import { spawnSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { dirname, relative, resolve, sep } from 'node:path'
import { fileURLToPath, pathToFileURL } from 'node:url'
import { CarillonError } from '../../errors.ts'
import { checkHandlerParameters } from './check-handler.ts'
import type { Middleware } from './handler-types.ts'
import { importFile } from './import-file.ts'
import type { AnyHandler } from './inline-executor.ts'
import { exportedMiddleware } from './middleware.ts'

/** Imports the handler at a file URL. Rejects with an INVALID error that explains any failure. */
export async function loadHandler(url: string): Promise<AnyHandler> {
  const full = fileURLToPath(url)
  const nearby = relative(process.cwd(), full)
  const path = nearby.startsWith('..') ? full : nearby
  if (!existsSync(full)) throw invalidHandlerError(`File ${path} does not exist.`)
  if (/\.[cm]?ts$/.test(path) && !CURRENT_RUNTIME.stripsTypes)
    throw invalidHandlerError(typeScriptUnsupportedMessage(path, CURRENT_RUNTIME.nodeVersion))
  let main: unknown
  try {
    main = (await importFile(url)).default
  } catch (error) {
    throw invalidHandlerError(describeImportError(error, { path, full, ...CURRENT_RUNTIME }))
  }
  // Code that was compiled to CommonJS nests the default export one level deeper.
  const handle = typeof main === 'object' ? (main as { default?: unknown } | null)?.default : main
  if (typeof handle !== 'function')
    throw invalidHandlerError(
      `${path} has no function as its default export. Write \`export default function (run) {}\`.`,
    )
  checkHandlerParameters(handle, `The default export of ${path}`)
  return handle as AnyHandler
}

/** Imports the middleware that the files export, in order. */
export async function loadMiddleware(urls: readonly string[]): Promise<readonly Middleware[]> {
  return (await Promise.all(urls.map(importFile))).flatMap(exportedMiddleware)
}

function invalidHandlerError(why: string): CarillonError {
  return new CarillonError('INVALID', why, { field: 'handler' })
}

/** Describes the Node.js runtime that loads the file. */
export interface Runtime {
  /** Whether this Node.js version can run TypeScript files directly. */
  readonly stripsTypes: boolean
  readonly nodeVersion: string
}

export const CURRENT_RUNTIME: Runtime = {
  stripsTypes: Boolean((process.features as { typescript?: unknown }).typescript),
  nodeVersion: process.version,
}

interface LoadedFile extends Runtime {
  /** The path as the user wrote it, for error messages. */
  readonly path: string
  /** The absolute path. */
  readonly full: string
}

/** Describes a failed import in one line, with the source location and a suggested fix. */
export function describeImportError(error: unknown, { path, full, nodeVersion }: LoadedFile): string {
  if (!(error instanceof Error)) return `${path} threw an error while loading: ${String(error)}`
  const { code } = error as NodeJS.ErrnoException
  const [message = ''] = error.message.split('\n')
  if (code === 'ERR_UNKNOWN_FILE_EXTENSION' && /\.[cm]?tsx?\b/.test(message))
    return typeScriptUnsupportedMessage(path, nodeVersion)
  if (code === 'ERR_UNSUPPORTED_TYPESCRIPT_SYNTAX')
    return `${errorLocation(error, full) ?? path}: ${message}. Node.js only strips types, so compile the file or avoid this syntax.`
  if (code === 'ERR_MODULE_NOT_FOUND' || code === 'MODULE_NOT_FOUND' || code === 'ERR_UNSUPPORTED_DIR_IMPORT')
    return describeMissingImport(error.message, path, full)
  if (error.name === 'SyntaxError') {
    const location = errorLocation(error, full) ?? locateSyntaxError(full) ?? path
    return `${location}: ${error.name}: ${message}${moduleAdvice(message, path)}`
  }
  return `${errorLocation(error, full) ?? path} threw an error while loading: ${error.name}: ${message}`
}

export function typeScriptUnsupportedMessage(path: string, version: string): string {
  return `${path} is TypeScript, and this Node.js version (${version}) cannot strip types. Use Node 22.18 or newer, set NODE_OPTIONS=--experimental-strip-types, or compile the file to JavaScript.`
}

/** Explains a missing import. Node.js requires the exact file name, whereas compilers and bundlers try extensions. */
function describeMissingImport(message: string, path: string, full: string): string {
  const missing = /(?:Cannot find (?:package|module)|Directory import) '([^']+)'/.exec(message)?.[1]
  if (missing === undefined) return `${path} imports a module that was not found: ${message.split('\n')[0]}`
  const from = /(?:imported from |Require stack:\n- )([^\n]+)/.exec(message)?.[1] ?? full
  const importer = from === full ? path : from
  if (!/^[./]|^[A-Za-z]:/.test(missing)) {
    const advice = /^[@~#]\/|^#/.test(missing)
      ? 'Node.js ignores the path aliases in tsconfig.json, so use a relative path'
      : `Run \`npm install ${packageOf(missing)}\``
    return `${importer} imports '${missing}', which was not found. ${advice}.`
  }
  const folder = dirname(from)
  const target = resolve(folder, missing)
  const suggestion = [
    ...EXTENSIONS.map(ending => `${target}${ending}`),
    ...EXTENSIONS.map(ending => `${target}${sep}index${ending}`),
    target.replace(/\.([cm]?)jsx?$/, '.$1ts'),
  ].find(each => each !== target && existsSync(each))
  const written = specifierOf(folder, target)
  const advice = suggestion === undefined ? 'Check the path' : `Write '${specifierOf(folder, suggestion)}'`
  return `${importer} imports '${written}', which was not found. ${advice}.`
}

const EXTENSIONS = ['.ts', '.mts', '.cts', '.js', '.mjs', '.cjs', '.json']

/** Formats a path as a relative import specifier, such as './util.ts'. */
function specifierOf(folder: string, target: string): string {
  const path = relative(folder, target).replaceAll(sep, '/')
  return path.startsWith('.') ? path : `./${path}`
}

/** Suggests a fix for common module errors, such as ESM syntax in the CommonJS package that `npm init` creates. */
function moduleAdvice(message: string, path: string): string {
  // Node.js only strips type syntax, so it cannot know that a plain import refers to a type.
  if (/does not provide an export named/.test(message) && /\.[cm]?ts$/.test(path))
    return '. If the import is a type, write `import type`.'
  if (!/token 'export'|import statement outside/.test(message) || !/\.[jt]s$/.test(path)) return ''
  return `. The nearest package.json makes this file CommonJS. Rename the file to ${path.replace(/([jt]s)$/, 'm$1')}, or run \`npm pkg set type=module\`.`
}

/** Returns the error's location in the user's file, such as 'handlers.ts:3:12'. */
function errorLocation(error: Error, full: string): string | undefined {
  return locationFromSnippet(error.stack ?? '') ?? locationFromFrame(error.stack ?? '', full)
}

/** Parses a stack that starts with the location, the source line and a caret under the column. */
function locationFromSnippet(stack: string): string | undefined {
  const [location = '', ...rest] = stack.split('\n')
  const match = /^(?:file:\/\/)?(\/.*|[A-Za-z]:.*):(\d+)$/.exec(location)
  if (match === null) return undefined
  const column = rest
    .slice(0, 3)
    .map(line => line.search(/\^/))
    .find(at => at >= 0)
  return `${match[1]}:${match[2]}${column === undefined ? '' : `:${column + 1}`}`
}

function locationFromFrame(stack: string, full: string): string | undefined {
  const url = pathToFileURL(full).href
  const frame = stack.split('\n').find(line => line.includes(url) || line.includes(full))
  const location = frame === undefined ? null : /:(\d+):(\d+)\)?$/.exec(frame)
  return location === null ? undefined : `${full}:${location[1]}:${location[2]}`
}

/** Locates a syntax error with `node --check`, because `import()` does not report the location. */
function locateSyntaxError(full: string): string | undefined {
  const { stderr } = spawnSync(process.execPath, ['--check', full], { encoding: 'utf8', timeout: 10_000 })
  return locationFromSnippet(stderr ?? '')
}

function packageOf(specifier: string): string {
  return specifier
    .split('/')
    .slice(0, specifier.startsWith('@') ? 2 : 1)
    .join('/')
}
