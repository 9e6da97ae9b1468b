/**
 * Chooses the Node.js flags of Carillon's threads.
 *
 * By default, every thread runs the files that `--require` and `--import` preload. Such a file may open a port or call
 * `process.chdir()`, which crashes a second thread. The engine's thread runs no application code, so it starts without
 * these files. Handler workers still preload them, because handlers may need their instrumentation or transpiler.
 */

import { Worker as Thread, type WorkerOptions } from 'node:worker_threads'
import type { Program } from './programs.ts'

/** A flag, followed by its value if the value is a separate argument. */
type Flag = [name: string, ...value: string[]]

/** The flags with which the process was started. */
export interface ProcessFlags {
  readonly execArgv: string[]
  readonly nodeOptions: string | undefined
}

const PRELOAD = /^(-r|--require|--import|--loader|--experimental[-_]loader)(=|$)/
/** Yarn Plug'n'Play's files, without which a thread cannot read any package. */
const YARN_PNP = /\.pnp\.(c?js|loader\.mjs)$/
/** Flags that select or supervise the main script. */
const MAIN_SCRIPT = /^(-e|-p|-pe|--eval|--print|--input-type|--inspect|--test|--watch)\b/

export function processFlags(): ProcessFlags {
  return { execArgv: [...process.execArgv], nodeOptions: process.env.NODE_OPTIONS }
}

/**
 * Makes the workers that this thread starts inherit the application's flags. CARILLON_IS_WORKER lets a preloaded file
 * detect such a worker. Both changes affect only this thread's copy of `process`.
 */
export function restoreProcessFlags({ execArgv, nodeOptions }: ProcessFlags): void {
  process.execArgv.splice(0, process.execArgv.length, ...execArgv)
  if (nodeOptions !== undefined) process.env.NODE_OPTIONS = nodeOptions
  process.env.CARILLON_IS_WORKER = '1'
}

/** Returns this process's Node flags for a worker, without those for eval, debugging, testing or watching. */
export function inheritableNodeFlags(): string[] {
  return inheritableFlags(process.execArgv).flat()
}

/** Returns the flags that preload application files, such as `--require ./instrument.cjs`. */
export function preloadFlags(): string[] {
  return allFlags()
    .filter(isPreload)
    .map(flag => flag.join(' '))
}

/** Returns the flags and environment for an engine or client thread. */
export function threadFlags(withPreloads: boolean): Pick<WorkerOptions, 'env' | 'execArgv'> {
  const flags = allFlags()
  if (!withPreloads && flags.some(isPreload)) {
    const { NODE_OPTIONS: _, ...env } = process.env
    return { env, execArgv: flags.filter(flag => !isPreload(flag)).flat() }
  }
  // `--input-type` (used with `node -e`) prevents a thread from loading a file.
  const hasInputType = process.execArgv.some(flag => flag.startsWith('--input-type'))
  return hasInputType ? { execArgv: inheritableNodeFlags() } : {}
}

/**
 * Starts a thread, omitting process-wide flags such as `--max-old-space-size` from `execArgv`. Node.js rejects those
 * flags for a thread, and identifies them only in its error message.
 */
export function createThread(entry: Program, options: WorkerOptions): Thread {
  try {
    return 'script' in entry
      ? new Thread(entry.script, { ...options, eval: true })
      : new Thread(entry, options)
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException
    if (code !== 'ERR_WORKER_INVALID_EXEC_ARGV') throw error
    const flags = inheritableFlags(options.execArgv ?? [])
    const accepted = flags.filter(([name]) => !`${message},`.includes(` ${name},`))
    if (accepted.length === flags.length) throw error
    return createThread(entry, { ...options, execArgv: accepted.flat() })
  }
}

/** Splits NODE_OPTIONS as Node.js does: at spaces outside double quotes. A backslash escapes only inside quotes. */
export function splitNodeOptions(text: string): string[] {
  const words = text.match(/(?:[^ "]|"(?:[^"\\]|\\.)*")+/gs) ?? []
  const unquote = (_: string, quoted: string): string => quoted.replace(/\\(.)/gs, '$1')
  return words.map(word => word.replace(/"((?:[^"\\]|\\.)*)"/gs, unquote)).filter(word => word !== '')
}

function allFlags(): Flag[] {
  return inheritableFlags([...splitNodeOptions(process.env.NODE_OPTIONS ?? ''), ...process.execArgv])
}

function inheritableFlags(words: readonly string[]): Flag[] {
  const flags: Flag[] = []
  for (const word of words) {
    if (word.startsWith('-')) flags.push([word])
    else flags.at(-1)?.push(word)
  }
  return flags.filter(([name]) => !MAIN_SCRIPT.test(name))
}

function isPreload(flag: Flag): boolean {
  return PRELOAD.test(flag[0]) && !flag.some(word => YARN_PNP.test(word))
}
