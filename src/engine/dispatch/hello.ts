/** Reads the message in which a worker announces its handlers, its capacity and the features that it wants. */

import { CorruptBytes } from '../../lib/bytes.ts'
import { isHandlerLimit } from '../../model/task/controls/limits.ts'
import { isHandlerDefaults } from '../../model/task/policy/handler-defaults.ts'
import { areRegistrations, type ClientRegistration } from '../../model/wire/attempt-reconciliation.ts'
import { areAllowlists } from '../../model/wire/command-allowlist.ts'
import { isCount } from '../../model/wire/frame.ts'
import type { Hello, HelloHandler } from '../../model/wire/worker-protocol.ts'

/** The state of a worker that has sent no hello. */
export const NO_HELLO: Hello = { worker: '', window: 0, handlers: [], running: [], events: false }

export function parseHello(text: string): Hello {
  let hello: Partial<Hello> | null
  try {
    hello = JSON.parse(text) as Partial<Hello> | null
  } catch (cause) {
    throw new CorruptBytes("a worker's hello message is not valid JSON", { cause })
  }
  const { handlers, window, events, graceMs, seats = [] } = hello ?? {}
  const areHandlers = Array.isArray(handlers) && handlers.every(isHandler)
  if (!areHandlers || !isCount(window) || typeof events !== 'boolean') {
    throw new CorruptBytes("a worker's hello message has an invalid handlers, window or events field")
  }
  if (graceMs !== undefined && !isCount(graceMs))
    throw new CorruptBytes(`a worker's hello message has the invalid grace period ${graceMs}`)
  if (!areRegistrations(seats)) throw new CorruptBytes('a hello message has invalid client registrations')
  if (hello?.commands !== undefined && !areAllowlists(hello.commands))
    throw new CorruptBytes('a hello message has invalid command allowlists')
  return hello as Hello
}

function isHandler(handler: Partial<HelloHandler> | null): boolean {
  const { name, window, gone, limit, version = 1, number = 1 } = handler ?? {}
  if (handler?.defaults !== undefined && !isHandlerDefaults(handler.defaults)) return false
  if ((limit !== undefined && !isHandlerLimit(limit)) || !isCount(version) || !isCount(number)) return false
  return typeof name === 'string' && isCount(window) && (gone === undefined || typeof gone === 'boolean')
}

/** Returns the handlers of the clients that only one list contains. A peer engine's hello shows a deploy only there. */
export function handlersOfChangedClients(
  before: readonly ClientRegistration[],
  after: readonly ClientRegistration[] = [],
): string[] {
  const earlier = new Set(before.map(({ worker }) => worker))
  const later = new Set(after.map(({ worker }) => worker))
  return [...before, ...after]
    .filter(({ worker, node }) => node === undefined && earlier.has(worker) !== later.has(worker))
    .flatMap(({ handlers }) => handlers)
}
