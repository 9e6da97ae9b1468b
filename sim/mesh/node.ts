/** A node for the faults of a mesh: a machine with a disk, and the process that may run on it. */

import type { StoreId } from '../../src/protocols/membership/view.ts'
import type { SimulatedHost } from '../network/host.ts'
import type { OldRule } from './old-rules.ts'

export interface MeshNode {
  readonly number: number
  readonly name: string
  readonly host: SimulatedHost
  /** Its process runs, or stands still; false while it stops in an orderly way. */
  readonly isUp: boolean
  readonly isPaused: boolean
  /** Its machine is overloaded: all events for its process are late. */
  readonly isBusy: boolean
  /** It is not part of the mesh: it has not joined yet, or has left. It does not start. */
  readonly isRetired: boolean
  /** The id of its store; undefined before its first start. */
  readonly store: StoreId | undefined
  /** The wire version of its next process: nodes with another one refuse it. */
  wire: number
  /** The change that its Node's zone data lack; undefined: none. */
  oldRule: OldRule | undefined
  /** Starts a new process on the disk as it is, if none runs. */
  start(): void
  /** kill -9: the machine resets its connections. */
  kill(): void
  /** The machine loses power, too: nothing answers for it. Torn: its last unsynced writes are there in part. */
  powerCut(isTorn?: boolean): void
  /** An orderly stop with this grace for running attempts, default 0; resolves when the process has ended. */
  stop(graceMs?: number): Promise<void>
  /** Leaves the mesh for good, and stops. */
  leave(): Promise<void>
  retire(isRetired: boolean): void
  /** Its operator removes a store from the mesh; rejects while that is not allowed. */
  forget(store: StoreId): Promise<void>
  /** The process stands still (SIGSTOP), or goes on. */
  pause(paused: boolean): void
  /** The machine is suspended, or wakes up: its process and its monotonic clock stand still. */
  suspend(suspended: boolean): void
  /** Delays all events for the processes of its machine by this from now on; 0: no delay. */
  lag(ms: number): void
  /** Replaces the disk by an empty one. The process must not run. */
  wipe(): void
  /** The present content of the disk, to be restored later. */
  image(): DiskImage
  /** Restores the content of the disk. The process must not run. */
  restore(image: DiskImage): void
  /** Changes the machine's wall clock by so many ms. */
  stepClock(ms: number): void
  /** Its disk takes so many times longer; 1: normal. */
  slowDisk(factor: number): void
  /** Its disk is full, or has space again. */
  fillDisk(isFull: boolean): void
  /** Flips a bit of the data on its disk; false if there is none of that kind. The process must not run. */
  flipBit(): boolean
  /** The next sync of its disk fails, or no longer does. */
  failSync(fails: boolean): void
}

export interface DiskImage {
  readonly entries: readonly (readonly [key: string, value: Uint8Array])[]
}
