/**
 * Slots let several processes share one data directory, for example under a process manager. Each slot (`slot-1`,
 * `slot-2`, …) is a complete data directory with its own store, node key and tokens. The operating system releases a
 * dead process's lock immediately, so the next process resumes its tasks.
 *
 * Each process takes the lowest free slot, so the same number of processes always opens the same stores. Ports are
 * offset by slot number, which gives each member a stable address for `join`.
 */

import { join } from 'node:path'

/** The data directory of a node that names no storage, in the library and in the daemon. */
export const DEFAULT_DATA_DIR = './carillon-data'

export function slotPath(dataDir: string, slot: number): string {
  return join(dataDir, `slot-${slot}`)
}

/** Returns a slot's port. Slot 1 uses the configured port, and port 0 (any free port) stays 0. */
export function portOfSlot(port: number, slot: number): number {
  return port === 0 ? 0 : port + slot - 1
}
