/**
 * The events that an engine records. Add a new event to InternalEvent, or to EngineEvent if clients should receive it.
 */

import type { EngineEvent } from '../../model/wire/engine-event.ts'
import type { MemberView, StoreId } from '../../protocols/membership/view.ts'

export type RecordedEvent = EngineEvent | InternalEvent

/** Events that are not sent to clients. */
type InternalEvent =
  /** The boot has been persisted, and the node is about to join its mesh. */
  | { readonly type: 'boot'; readonly store: StoreId; readonly boot: number; readonly startId: string }
  | { readonly type: 'view'; readonly view: MemberView }
  /** This store is now a member of a mesh. The event is recorded at every startup. */
  | { readonly type: 'founded'; readonly meshId: string }
  | { readonly type: 'suspected'; readonly store: StoreId }
  | { readonly type: 'refuted'; readonly store: StoreId }
  /** This node gained or lost ownership of a range. */
  | { readonly type: 'ownership'; readonly range: number; readonly owns: boolean }
  /**
   * This node could not decode a replicated change. `actor` identifies the writer, and `n` is the change's sequence
   * number.
   */
  | { readonly type: 'hole'; readonly range: number; readonly actor: string; readonly n: number }
  /** A handler called run.log(). */
  | {
      readonly type: 'log'
      readonly task: string
      readonly run: string
      readonly at: number
      readonly line: string
    }

const INTERNAL_EVENT_TYPES: Readonly<Record<InternalEvent['type'], true>> = {
  boot: true,
  view: true,
  founded: true,
  suspected: true,
  refuted: true,
  ownership: true,
  hole: true,
  log: true,
}

export function isInternal(event: RecordedEvent): event is InternalEvent {
  return event.type in INTERNAL_EVENT_TYPES
}

const RUN_EVENT_TYPES: ReadonlySet<RecordedEvent['type']> = new Set([
  'run',
  'retry',
  'failing',
  'held',
  'late-end',
  'missed',
  'dead-letters-discarded',
])

/** Whether the event concerns a task's runs rather than the node. */
export function concernsRuns({ type }: RecordedEvent): boolean {
  return RUN_EVENT_TYPES.has(type)
}

export function handlerNameOf(event: EngineEvent): string | undefined {
  if ('run' in event && typeof event.run === 'object') return event.run.name
  return 'name' in event ? event.name : undefined
}
