/**
 * The child process in which `carillon check` replays handlers. Code outside steps runs on every replay, so its side
 * effects must be blocked. Node's permission model prevents file writes and child processes, and sockets are patched to
 * fail. This protects against mistakes and is not a sandbox for hostile code.
 */

import { Socket as Datagrams } from 'node:dgram'
import { Socket } from 'node:net'
import { SystemClock } from '../adapters/system/system-clock.ts'
import {
  type CheckedRun,
  ReplayCheck,
  SANDBOX_ERROR_TEXT,
  type StoredTask,
} from '../api/steps/replay-check.ts'
import { loadHandlers } from './up/handlers-file.ts'

/** The first response signals that the handlers are loaded. Each later response covers one batch of tasks. */
export type CheckResponse = { readonly runs: readonly CheckedRun[] } | { readonly error: string }

const [, , path = '', guard, mode] = process.argv
const respond = (message: CheckResponse): void => void process.send?.(message)
const respondWithError = (error: unknown): void =>
  respond({ error: error instanceof Error ? error.message : String(error) })

if (guard === 'guarded') {
  const accessDeniedError = (): Error =>
    Object.assign(new Error(`${SANDBOX_ERROR_TEXT}: connect`), { code: 'ERR_ACCESS_DENIED' })
  Socket.prototype.connect = function (this: Socket): Socket {
    // Fail asynchronously like a refused connection, which callers already handle.
    Object.assign(this, { connecting: true })
    setImmediate(() => this.destroy(accessDeniedError()))
    return this
  }
  Datagrams.prototype.send = () => {
    throw accessDeniedError()
  }
}
// Background work that a handler started outside its steps may throw. Such errors must not end the check.
process.on('uncaughtException', () => undefined)
process.on('disconnect', () => process.exit())

try {
  const handlers =
    mode === 'app'
      ? await (await import('./check-app.ts')).handlersOfApp(path)
      : (await loadHandlers(path)).handlers
  const replayCheck = new ReplayCheck(handlers, new SystemClock())
  process.on('message', (tasks: readonly StoredTask[]) => {
    Promise.all(tasks.map(task => replayCheck.checkTask(task))).then(
      runs => respond({ runs: runs.flat() }),
      respondWithError,
    )
  })
  respond({ runs: [] })
} catch (error) {
  respondWithError(error)
}
