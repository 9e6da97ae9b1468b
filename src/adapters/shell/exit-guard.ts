/**
 * An exit guard is a shell that runs a cleanup script if this process dies, which it detects by EOF on a pipe. The
 * guard is a direct child, so this process reaps it. An orphan would remain a zombie if this process is PID 1, as in a
 * container.
 */

import { spawn } from 'node:child_process'
import { shellWithoutInheritedFiles } from './inherited-files.ts'

const guards = new Set<Promise<void>>()

/** Resolves once all guards that this thread started have exited. Await this before ending the thread. */
export async function exitGuardsEnded(): Promise<void> {
  await Promise.all(guards)
}

/** Starts a guard whose script receives `words` as $1, $2 and so on. Returns a function that dismisses the guard. */
export function startExitGuard(script: string, words: readonly string[], env = process.env): () => void {
  const { file, args } = shellWithoutInheritedFiles(`read -r ended && exit\n${script}`)
  const guard = spawn(file, [...args, file, ...words], {
    env,
    // Use a separate process group, so that Ctrl-C does not kill the guard.
    detached: true,
    stdio: ['pipe', 'ignore', 'ignore'],
  })
  const { promise, resolve } = Promise.withResolvers<void>()
  const ended = promise.then(() => void guards.delete(ended))
  guards.add(ended)
  guard.once('exit', resolve)
  // If spawning fails, continue without a guard.
  guard.once('error', resolve)
  // Without free descriptors, the guard has no streams.
  guard.stdin?.on('error', () => undefined)
  return () => void guard.stdin?.end('ended\n')
}
