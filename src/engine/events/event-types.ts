/** The types of all that is recorded. A new event has its line here, or in EngineEvent if clients are told of it. */

import type { EngineEvent } from '../../model/wire/calls.ts'
import type { MemberView, StoreId } from '../../protocols/membership/view.ts'

export type RecordedEvent = EngineEvent | InternalEvent

/** Clients are not told of these. */
type InternalEvent =
  /** This boot is on the disk, and the node is about to join its mesh. */
  | { readonly type: 'boot'; readonly store: StoreId; readonly boot: number; readonly startId: string }
  | { readonly type: 'view'; readonly view: MemberView }
  /** This store belongs to a mesh from now on; at each start. */
  | { readonly type: 'founded'; readonly meshId: string }
  | { readonly type: 'suspected'; readonly store: StoreId }
  | { readonly type: 'refuted'; readonly store: StoreId }
  /** This node owns the range from now on, or no longer. */
  | { readonly type: 'ownership'; readonly range: number; readonly owns: boolean }
  /** A change of the range can't be read here; `n` counts those of the actor. */
  | { readonly type: 'hole'; readonly range: number; readonly actor: string; readonly n: number }
  /** A handler called run.log(). */
  | {
      readonly type: 'log'
      readonly task: string
      readonly run: string
      readonly at: number
      readonly line: string
    }

const INTERNAL: Readonly<Record<InternalEvent['type'], true>> = {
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
  return event.type in INTERNAL
}

const OF_RUNS: ReadonlySet<RecordedEvent['type']> = new Set([
  'run',
  'retry',
  'failing',
  'held',
  'late-end',
  'missed',
])

/** It tells of the runs of a task, and not of this node. */
export function isOfRuns({ type }: RecordedEvent): boolean {
  return OF_RUNS.has(type)
}
