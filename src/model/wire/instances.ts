/** The message in which the processes on a shared database describe themselves to each other (docs/internals/instances.md). */

import { tryDecode, utf8Of } from '../../lib/bytes.ts'
import { parseJson } from './frame.ts'
import { boolean, list, number, object, oneOf, optional, type Shape, string } from './shapes.ts'

export interface InstanceState {
  readonly name: string
  readonly version: string
  /** When the process started, in epoch ms. */
  readonly startedAt: number
  /**
   * - `scheduler`: runs an engine, which accepts sessions.
   * - `leaving`: runs an engine that is about to stop.
   * - `standby`: can start an engine.
   * - `client`: never starts an engine.
   */
  readonly role: 'scheduler' | 'leaving' | 'standby' | 'client'
  readonly isClosing: boolean
  /** The addresses at which the process accepts TCP clients. */
  readonly addresses?: readonly string[] | undefined
  /** The stored `mesh.ownership` of a scheduler. */
  readonly ownership?: 'spread' | 'single' | undefined
  /** True if the standby is draining or cannot load the engine, so that it must not be chosen as a successor. */
  readonly isIneligible?: boolean | undefined
  /** Whether the process has loaded the engine's code. */
  readonly isPrepared: boolean
  /** The ID of the standby that this scheduler has chosen to take over from it. */
  readonly successor?: string | undefined
  /** The ID of the scheduler that has the session of this instance's application. */
  readonly gateway?: string | undefined
  /** The number of standbys that a scheduler's successor can expect. */
  readonly standbyCount?: number | undefined
  /** True while the scheduler's engine loads its tasks. */
  readonly isLoading?: boolean | undefined
  /** Why the scheduler is not ready. */
  readonly notReadyReason?: string | undefined
  /** True if the scheduler's mesh has replicas. Every node must then store tasks. */
  readonly hasReplicas?: boolean | undefined
  /** Every supported version sends true, and version 0.5.0 omits this field. */
  readonly readsDeferredCalls?: boolean | undefined
  /** True if the process has the `defer` option, or if its engine knows that some process has it. */
  readonly usesDeferredCalls?: boolean | undefined
}

/** Accompanies each state message. */
export interface ClockReading {
  /** The sender's time, in epoch ms. */
  readonly now: number
  /** How far the receiver's clock is at least ahead of the sender's, in ms. */
  readonly leadMs: number
}

const MESSAGE = object({ clock: optional(object({ now: number, leadMs: number })) })

const STATE: Shape<InstanceState> = object({
  name: string,
  version: string,
  startedAt: number,
  role: oneOf('scheduler', 'leaving', 'standby', 'client'),
  isClosing: boolean,
  addresses: optional(list(string)),
  ownership: optional(oneOf('spread', 'single')),
  isIneligible: optional(boolean),
  isPrepared: boolean,
  successor: optional(string),
  gateway: optional(string),
  standbyCount: optional(number),
  isLoading: optional(boolean),
  notReadyReason: optional(string),
  hasReplicas: optional(boolean),
  readsDeferredCalls: optional(boolean),
  usesDeferredCalls: optional(boolean),
})

/** Returns undefined if the message is malformed. */
export function decodeInstanceState(
  bytes: Uint8Array,
): (InstanceState & { readonly clock?: ClockReading }) | undefined {
  const value = tryDecode(() => parseJson(utf8Of(bytes)))
  return (STATE(value) ?? MESSAGE(value)) === undefined ? (value as InstanceState) : undefined
}

export function isSupportedInstance({ readsDeferredCalls }: InstanceState): boolean {
  return readsDeferredCalls === true
}
