/**
 * The program in which `carillon check` tries the handlers. What they do outside of steps is done at each entry, so also here: Node's
 * permissions keep this process from writing files and starting programs, and its sockets connect nowhere. That is a guard against
 * mistakes, not against code that wants to get out.
 */

import { Socket as Datagrams } from 'node:dgram'
import { Socket } from 'node:net'
import { SystemClock } from '../adapters/system/system-clock.ts'
import { type CheckedRun, KEPT_FROM, Rehearsal, type StoredTask } from '../api/steps/rehearsal.ts'
import { loadHandlers } from './up/handlers-file.ts'

/** The first answer says that the handlers are loaded, each further one is to a list of tasks. */
export type CheckAnswer = { readonly runs: readonly CheckedRun[] } | { readonly error: string }

const [, , path = '', guard, mode] = process.argv
const answer = (message: CheckAnswer): void => void process.send?.(message)
const failed = (error: unknown): void =>
  answer({ error: error instanceof Error ? error.message : String(error) })

if (guard === 'guarded') {
  const refusal = (): Error =>
    Object.assign(new Error(`${KEPT_FROM}: connect`), { code: 'ERR_ACCESS_DENIED' })
  Socket.prototype.connect = function (this: Socket): Socket {
    // As a refused connection is told: callers are ready for that.
    Object.assign(this, { connecting: true })
    setImmediate(() => this.destroy(refusal()))
    return this
  }
  Datagrams.prototype.send = () => {
    throw refusal()
  }
}
// What a handler has begun beside its steps may fail without anybody hearing of it.
process.on('uncaughtException', () => undefined)
process.on('disconnect', () => process.exit())

try {
  const handlers =
    mode === 'app'
      ? await (await import('./check-app.ts')).handlersOfApp(path)
      : (await loadHandlers(path)).handlers
  const rehearsal = new Rehearsal(handlers, new SystemClock())
  process.on('message', (tasks: readonly StoredTask[]) => {
    Promise.all(tasks.map(task => rehearsal.of(task))).then(runs => answer({ runs: runs.flat() }), failed)
  })
  answer({ runs: [] })
} catch (error) {
  failed(error)
}
