/** The listeners of a node or a client. */

import { inEmptyContext } from '../../adapters/system/async-context.ts'
import { microtask } from '../../lib/time/microtask.ts'
import type { EngineEvent } from '../../model/wire/engine-event.ts'
import type { ClientEvents, NodeEvents } from '../types.ts'

export const NODE_EVENTS: Readonly<Record<keyof NodeEvents, true>> = {
  run: true,
  retry: true,
  missed: true,
  failing: true,
  held: true,
  'no-worker': true,
  'late-end': true,
  'clock-jump': true,
  member: true,
  changed: true,
  drained: true,
  refused: true,
  'store-full': true,
  'dead-letters-discarded': true,
  started: true,
  stopped: true,
}

const {
  changed: _changed,
  drained: _drained,
  started: _started,
  stopped: _stopped,
  ...clientEvents
} = NODE_EVENTS
export const CLIENT_EVENTS: Readonly<Record<keyof ClientEvents, true>> = clientEvents

/**
 * Maximum number of events that are buffered during startup, before the user can add listeners. Further events are
 * dropped with a warning.
 */
const BUFFERED_EVENTS_MAX = 10_000

type AnyListener = (event: EngineEvent) => void

export class Listeners {
  readonly #listenersByType = new Map<string, Set<AnyListener>>()
  /** Events emitted before `createNode()` has resolved. */
  #buffered: EngineEvent[] | undefined
  /** The number of events of each type that did not fit in the buffer. */
  readonly #droppedByType = new Map<EngineEvent['type'], number>()
  #observer: AnyListener | undefined

  /** Buffers events until `flushBuffered()`, because the user cannot add listeners before `createNode()` resolves. */
  startBuffering(): void {
    this.#buffered = []
  }

  flushBuffered(): void {
    const buffered = this.#buffered ?? []
    this.#buffered = undefined
    for (const event of buffered) this.emit(event)
    for (const [type, count] of this.#droppedByType)
      if (this.hasListener(type))
        process.emitWarning(
          `Listeners missed ${count} "${type}" events, because more than ${BUFFERED_EVENTS_MAX} events occurred during startup.`,
          'CarillonWarning',
        )
    this.#droppedByType.clear()
  }

  hasListener(type: EngineEvent['type']): boolean {
    return this.#listenersByType.has(type)
  }

  /** Sets an observer that receives every event, even if the event has no listener. */
  setObserver(observer: AnyListener): void {
    this.#observer = observer
  }

  /** Whether run events have listeners, or may soon have them. The engine sends run events only on request. */
  get wantsRunEvents(): boolean {
    return (
      this.#buffered !== undefined || this.#listenersByType.has('run') || this.#listenersByType.has('retry')
    )
  }

  add<Type extends keyof NodeEvents>(type: Type, listener: NodeEvents[Type]): void {
    const known = this.#listenersByType.get(type)
    if (known !== undefined) known.add(listener as AnyListener)
    else this.#listenersByType.set(type, new Set([listener as AnyListener]))
  }

  remove<Type extends keyof NodeEvents>(type: Type, listener: NodeEvents[Type]): void {
    const known = this.#listenersByType.get(type)
    known?.delete(listener as AnyListener)
    if (known?.size === 0) this.#listenersByType.delete(type)
  }

  emit(event: EngineEvent): void {
    if (this.#buffered !== undefined) {
      if (this.#buffered.length < BUFFERED_EVENTS_MAX) this.#buffered.push(event)
      else this.#droppedByType.set(event.type, (this.#droppedByType.get(event.type) ?? 0) + 1)
      return
    }
    for (const listener of this.#listenersByType.get(event.type) ?? []) callListener(listener, event)
    if (this.#observer !== undefined) callListener(this.#observer, event)
  }
}

/** Calls a listener. If it throws, the error becomes an uncaught exception without interrupting the caller. */
export function callListener<T>(listener: (event: T) => void, event: T): void {
  try {
    inEmptyContext(() => listener(event))
  } catch (error) {
    microtask(() => {
      throw error
    })
  }
}
