/** The interface through which faults control a node's machine, disk and process. */

import type { StoreId } from '../../src/protocols/membership/view.ts'
import type { SimulatedHost } from '../network/host.ts'
import type { OutdatedZoneRule } from './outdated-zones.ts'

export interface MeshNode {
  readonly number: number
  readonly name: string
  readonly host: SimulatedHost
  /** Whether the process is running or paused. It is false during a graceful shutdown. */
  readonly isUp: boolean
  readonly isPaused: boolean
  /** Whether the machine is overloaded, which delays all events of the process. */
  readonly isBusy: boolean
  /** Whether the node has left the mesh or has not joined yet. `start()` then does nothing. */
  readonly isRetired: boolean
  /** The member ID, or undefined before the first start. */
  readonly store: StoreId | undefined
  /** The wire protocol version for the next start. Nodes with different versions reject each other. */
  wire: number
  /** The outdated daylight saving rule in this node's time zone data, if any. */
  oldRule: OutdatedZoneRule | undefined
  /** Conditions that keep the node down, even if another fault ends and starts it. */
  readonly holds: Set<() => boolean>
  /** Starts a process on the current disk, unless one is running or a hold applies. */
  start(): void
  /** Kills the process, as with kill -9. The host resets its connections. */
  kill(): void
  /** Cuts the machine's power, so that peers get no resets. With `isTorn`, the last unsynced write is corrupted. */
  powerCut(isTorn?: boolean): void
  /** Shuts down gracefully, giving running attempts `graceMs` (default 0). Resolves when the process has exited. */
  stop(graceMs?: number): Promise<void>
  /** Leaves the mesh permanently, and stops. */
  leave(): Promise<void>
  retire(isRetired: boolean): void
  /** Removes a member from the mesh, as an operator would. Rejects if the member cannot be removed yet. */
  forget(store: StoreId): Promise<void>
  /** Pauses (SIGSTOP) or resumes the process. */
  pause(paused: boolean): void
  /** Suspends or wakes the machine. A suspension stops both the process and its monotonic clock. */
  suspend(suspended: boolean): void
  /** Delays all further events on the machine by `ms`. Pass 0 to end the delay. */
  lag(ms: number): void
  /** Replaces the disk by an empty one. The process must not run. */
  wipe(): void
  /** Returns a snapshot of the disk for `restore()`. */
  image(): DiskImage
  /** Restores the content of the disk. The process must not run. */
  restore(image: DiskImage): void
  /** Moves the machine's wall clock by `ms`. */
  stepClock(ms: number): void
  /** Multiplies disk latency by `factor`. Pass 1 to restore normal speed. */
  slowDisk(factor: number): void
  /** Sets whether the disk is full. */
  fillDisk(isFull: boolean): void
  /**
   * Flips a bit in a journal blob or record. Returns false if the disk has neither. The process must not be running.
   */
  flipBit(): boolean
  /** Sets whether the next fsync fails. */
  failSync(fails: boolean): void
}

export interface DiskImage {
  readonly entries: readonly (readonly [key: string, value: Uint8Array])[]
}
