/** Locates the programs that Carillon runs in its threads and child processes. */

import { existsSync } from 'node:fs'
import { CarillonError } from '../../errors.ts'
import { loadEmbeddedFiles, runningFrom } from '../system/embedded-files.ts'

/** A program's file, or its source text if the application is bundled. */
export type Program = URL | { readonly script: string }

/** The paths are literals, so that file tracers can follow them. */
const FILES = {
  'engine-thread': () => new URL('./engine-thread.ts', import.meta.url),
  'client-thread': () => new URL('./client-thread.ts', import.meta.url),
  'instance-thread': () => new URL('./instance-thread.ts', import.meta.url),
  'worker-host': () => new URL('../../api/workers/worker-host.ts', import.meta.url),
}

export async function threadProgram(name: Exclude<keyof typeof FILES, 'worker-host'>): Promise<Program> {
  const file = FILES[name]()
  if (existsSync(file)) return file
  const embedded = await loadEmbeddedFiles().catch(() => undefined)
  if (embedded !== undefined) return { script: embedded.script(name, import.meta.url) }
  throw new CarillonError(
    'UNSUPPORTED',
    `Carillon cannot start its thread, because ${file} is missing. Deploy the whole carillon package, or all files of your bundle. In a Next.js standalone build, add the package to outputFileTracingIncludes.`,
  )
}

/** Returns the program of a handler's worker. Only the engine and client threads start such workers. */
export function workerProgram(): Program {
  if (runningFrom === undefined) return FILES['worker-host']()
  return { script: runningFrom.script('worker-host', import.meta.url) }
}
