/** Rejects the features that an operating system or a JavaScript runtime cannot support. */

import { CarillonError } from '../../errors.ts'

export function runtimeName(): 'Node.js' | 'Bun' | 'Deno' {
  if (process.versions.bun !== undefined) return 'Bun'
  return process.versions.deno === undefined ? 'Node.js' : 'Deno'
}

/** The features that start a POSIX shell and signal its process group, each with its alternative. */
const POSIX_FEATURES = {
  commands: ['Shell commands', 'Start the program from a handler with node:child_process'],
  process: ["Handlers with run: 'process'", "Use run: 'thread'"],
  container: ["Handlers with run: 'container'", "Serve the handler from the container with run: 'http'"],
} as const

/** Throws UNSUPPORTED on Windows. */
export function assertPosix(feature: keyof typeof POSIX_FEATURES): void {
  if (process.platform !== 'win32') return
  const [subject, alternative] = POSIX_FEATURES[feature]
  throw new CarillonError(
    'UNSUPPORTED',
    `${subject} are not supported on Windows, because they need a POSIX shell and process groups. ${alternative}, or run Carillon in WSL.`,
  )
}

/** Throws UNSUPPORTED on Bun and Deno. */
export function assertNodeRuntime(subject: string, needs: string, alternative: string): void {
  if (runtimeName() === 'Node.js') return
  throw new CarillonError(
    'UNSUPPORTED',
    `${subject} is not supported on ${runtimeName()}, because it needs ${needs}. ${alternative}, or use Node.js.`,
  )
}
