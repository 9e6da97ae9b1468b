/**
 * Loads a handlers file. The handlers are either its named exports, or the properties of its `handlers` or default
 * export, which allows names with dots. The optional `tasks` export lists tasks to schedule at every start, and may be
 * the only export. So may `middleware`. A load error is reported as one line with its location.
 */

import { readFile, stat } from 'node:fs/promises'
import { resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { handlerAt } from '../../api/handlers/handler-at.ts'
import {
  CURRENT_RUNTIME,
  describeImportError,
  type Runtime,
  typeScriptUnsupportedMessage,
} from '../../api/handlers/handler-file.ts'
import type { Middleware } from '../../api/handlers/handler-types.ts'
import { exportedMiddleware } from '../../api/handlers/middleware.ts'
import type { HandlerAtOptions } from '../../api/handlers/placement-options.ts'
import { textOfBytes } from '../../lib/decode.ts'
import { CliError, usageError } from '../arguments.ts'
import { unreadableFileError } from '../context.ts'

type HandlerFunction = (run: never) => unknown

interface HandlersFile {
  readonly handlers: Readonly<Record<string, HandlerFunction>>
  readonly tasks: readonly object[]
  readonly middleware?: readonly Middleware[]
}

interface LoadParts extends Runtime {
  readonly load: (url: string) => Promise<Record<string, unknown>>
}

export const REAL_MODULE_LOADER: LoadParts = {
  load: url => import(url) as Promise<Record<string, unknown>>,
  ...CURRENT_RUNTIME,
}

export async function loadHandlers(
  path: string,
  parts: LoadParts = REAL_MODULE_LOADER,
): Promise<HandlersFile> {
  return collectExports(await loadModule(path, 'the handlers file', parts), path)
}

/** Imports a user's module. `what` names the module in error messages. */
export async function loadModule(
  path: string,
  what: string,
  parts: LoadParts = REAL_MODULE_LOADER,
): Promise<Record<string, unknown>> {
  const full = resolve(path)
  const found = await stat(full).catch(error => Promise.reject(unreadableFileError(error, path, what)))
  if (found.isDirectory()) throw usageError(`Cannot load ${what} ${path}: it is a directory. Pass a file.`)
  if (/\.[cm]?ts$/.test(path) && !parts.stripsTypes)
    throw usageError(typeScriptUnsupportedMessage(path, parts.nodeVersion))
  const bytes = await readFile(full).catch(error => Promise.reject(unreadableFileError(error, path, what)))
  // Validate the encoding first, because Node.js would silently replace invalid bytes, even inside a task's strings.
  textOfBytes(bytes, `${what} ${path}`)
  try {
    return await rejectIfStalled(parts.load(pathToFileURL(full).href), path)
  } catch (error) {
    throw loadError(error, { path, full, what }, parts)
  }
}

/** Rejects if a top-level await can never resolve. Node.js would otherwise exit without an explanation. */
async function rejectIfStalled<T>(loading: Promise<T>, path: string): Promise<T> {
  let onIdle = (): void => undefined
  const idle = new Promise<never>((_, reject) => {
    onIdle = () => reject(usageError(`Cannot load ${path}: a top-level await in the module never resolves.`))
  })
  process.once('beforeExit', onIdle)
  try {
    return await Promise.race([loading, idle])
  } finally {
    process.off('beforeExit', onIdle)
  }
}

function collectExports(module: Record<string, unknown>, path: string): HandlersFile {
  const { tasks = [], handlers, default: main, ...named } = module
  if (!Array.isArray(tasks))
    throw usageError(`The \`tasks\` export of ${path} must be an array of task options.`)
  const middleware = exportedMiddleware(module)
  const found: Record<string, HandlerFunction> = {}
  for (const source of [named, main, handlers]) {
    if (typeof source !== 'object' || source === null) continue
    for (const [name, value] of Object.entries(source)) {
      // If the file exports a handlers object, ignore the named exports. They are helpers, or the same handlers under
      // other names.
      if (source === named && (containsHandlers(main) || containsHandlers(handlers))) break
      if (middleware.includes(value)) continue
      const handler = toHandler(value)
      if (handler !== undefined && name !== 'module.exports') found[name] = handler
    }
  }
  if (middleware.length > 0) return { handlers: found, tasks, middleware }
  if (Object.keys(found).length > 0 || tasks.length > 0) return { handlers: found, tasks }
  if (typeof main === 'function')
    throw usageError(
      `The default export of ${path} is a function, so the handler has no name. Use \`export function name(run) {}\` or \`export default { 'name': run => {} }\`.`,
    )
  throw usageError(
    `${path} exports no handlers. Use \`export function name(run) {}\` or \`export default { 'name': run => {} }\`.`,
  )
}

function containsHandlers(value: unknown): boolean {
  return (
    typeof value === 'object' &&
    value !== null &&
    Object.values(value).some(each => toHandler(each) !== undefined)
  )
}

/** Accepts a function or `{ at, run }`, the equivalent of `handlerAt()` for files that cannot import this package. */
function toHandler(value: unknown): HandlerFunction | undefined {
  if (typeof value === 'function') return value as HandlerFunction
  const { at, ...options } = (value ?? {}) as { readonly at?: unknown } & HandlerAtOptions
  const isLocation = at instanceof URL || (typeof at === 'string' && options.run === 'container')
  return isLocation ? handlerAt(at as URL, options) : undefined
}

function loadError(
  error: unknown,
  { path, full, what }: Record<'path' | 'full' | 'what', string>,
  parts: LoadParts,
): CliError {
  if (error instanceof CliError) return error
  const { code } = (error ?? {}) as NodeJS.ErrnoException
  if (code === 'EACCES' || code === 'EPERM') return unreadableFileError(error, path, what)
  return usageError(describeImportError(error, { path, full, ...parts }))
}
