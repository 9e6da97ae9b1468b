/**
 * A slot is the database equivalent of a data directory. One node at a time holds it through a lease (lease.ts). The
 * database also stores the state that all nodes of a mesh share.
 *
 * Every backend must fence out previous holders. Each write carries its holder's epoch and applies only if that epoch
 * is current. Acquiring a slot raises the epoch.
 */

import { CarillonError } from '../../../errors.ts'
import { unsupportedVersionText } from '../../../model/wire/capabilities.ts'
import type { Mailbox } from '../../network/database/messages.ts'
import { hasProcessExited, holderText, type SlotHolder } from '../../system/process-identity.ts'

/**
 * The lease duration. A longer lease delays recovery on another machine. With a shorter one, a brief server pause could
 * cost a holder its slot.
 */
export const LEASE_MS = 5000

/**
 * How long a lease outlasts a database failover. Only its holder can restore the writes that the new primary lacks, and
 * that holder may still use the old address.
 */
export const FAILOVER_GRACE_MS = 2 * LEASE_MS

/**
 * The lease renewal interval when other nodes can take over this node's slot. It is shorter than the default, so that
 * they detect a failure sooner (adapters/failover/failover.ts).
 */
export const FAILOVER_RENEW_MS = 500

/** A renewal counts as late after this time. */
export const RENEWAL_LATE_MS = 1200

/** An upper bound on the number of slots, larger than any supported mesh. */
export const SLOTS_MAX = 1000

export interface HeldSlot {
  readonly slot: number
  readonly epoch: string
  /** A unique ID for the holder. */
  readonly token: string
  readonly holder: SlotHolder
  /** Changes each time the lease is renewed. */
  readonly until: string
  /** Time since the lease was last renewed. */
  readonly silentMs: number
  /** When the lease was last renewed, in epoch ms. Set only by backends whose `silentMs` can omit a database outage. */
  readonly renewedAt?: number | undefined
  /** Whether the lease has expired. A live holder can still continue unless another node takes the slot. */
  readonly isOver: boolean
  /** The holder's addresses, or undefined for a standalone node. */
  readonly addresses: readonly string[] | undefined
}

/** A slot that has been acquired at least once. */
export interface KnownSlot {
  readonly slot: number
  readonly epoch: string
  /** The slot's member ID, or undefined if it has none yet. */
  readonly store: string | undefined
  /** The ID of the key that encrypts the slot's data. */
  readonly key?: string
  /** The current lease, or undefined if the slot was released. */
  readonly held: HeldSlot | undefined
  /** Whether a failover engine released the slot for an instance that requested it. */
  readonly isAwaited?: boolean
  /** Whether all of the holder's database sessions are closed. Undefined if the server cannot tell, as behind a pooler. */
  readonly isDisconnected?: boolean | undefined
}

/** State that is returned with a lease renewal, so that an idle node needs no other queries. */
export interface Renewal {
  /** The ID of the slot's last write (see recent-writes.ts), or undefined if reading it needs a separate query. */
  readonly mark: string | undefined
  /** All slots that were ever acquired, if the caller requested them with the renewal. */
  readonly slots: readonly KnownSlot[] | undefined
}

export interface SlotClaim {
  readonly token: string
  readonly holder: SlotHolder
  /** The epoch of a holder that may be replaced before its lease expires, or '0' for none. */
  readonly dead: string
  /** True if the claiming node is a mesh member, and false if it is standalone. */
  readonly asMesh: boolean
  /** True if the claiming node already held the slot, and the database has lost that claim. */
  readonly isReclaim?: boolean
}

export interface DatabaseSlots {
  /** The database name for error messages. */
  readonly name: string
  /**
   * Returns the unreleased slots among the first `count`, in order. After a server restart, every holder gets one lease
   * period to reconnect.
   */
  held(count: number): Promise<HeldSlot[]>
  /** Returns all slots that were ever acquired, in order. */
  all(): Promise<KnownSlot[]>
  /** Acquires a slot and returns the new epoch, or undefined if another node holds it. */
  take(slot: number, taker: SlotClaim): Promise<string | undefined>
  /** Renews a lease. Returns undefined if another node holds the slot. */
  renew(slot: number, token: string, withSlots: boolean): Promise<Renewal | undefined>
  /**
   * Reports each loss of the connection that renews leases. Returns a function that unsubscribes. A backend needs this
   * method only if it sets `isDisconnected`.
   */
  watchConnection?(onLost: () => void): () => void
  /** Identifies this process's sessions. Undefined if the server cannot tell when they close. */
  readonly sessionKey?: number | undefined
  /** Returns the keys of other processes whose sessions are all closed. */
  withoutSessions?(keys: readonly number[]): Promise<number[]>
  /** Raises the epoch and renews the lease. Returns the new epoch, or undefined if another node holds the slot. */
  raiseEpoch(slot: number, token: string): Promise<string | undefined>
  /** Releases a slot but retains the description of its last holder. */
  release(slot: number, token: string): Promise<void>
  /** Asks the failover engine that holds the slot to release it. */
  requestHandover(held: HeldSlot): Promise<void>
  announce(slot: number, token: string, addresses: readonly string[]): Promise<void>
  /** Returns whether any of the selected slots belongs to a mesh. */
  isBootstrapped(slots: 'all' | 'held'): Promise<boolean>
  /** Announces, for one lease period, that a node that could bootstrap is waiting for a mesh. */
  announceWaiting(): Promise<void>
  hasWaitingNodes(): Promise<boolean>
  /** Returns an identity that changes when a dump is restored, or undefined if the database has none. */
  identity(): Promise<string | undefined>
  /** Returns the text of the mesh record (mesh-record.ts). */
  readMeshRecord(): Promise<string | undefined>
  /** Replaces the mesh record if its text is still `before`, and returns whether it did. */
  swapMeshRecord(before: string | undefined, next: string): Promise<boolean>
  /** Opens a holder's mailbox, which is named after its token. */
  messages(token: string): Promise<Mailbox>
}

/**
 * Returns whether the holder was a process on this machine that has exited. PID reuse is checked only for a late lease,
 * because that check spawns a process on some systems.
 */
export function hasHolderExited({ holder, silentMs }: HeldSlot): boolean {
  const isLate = silentMs >= RENEWAL_LATE_MS
  return hasProcessExited(isLate ? holder : { ...holder, start: undefined }, isLate)
}

/** Returns true for a mesh member older than version 0.5.0, which stores no instance ID. */
export function isUnsupportedHolder({ holder, addresses }: HeldSlot): boolean {
  return holder.instance === undefined && addresses !== undefined
}

export function unsupportedHolderError(database: string, { holder }: HeldSlot): CarillonError {
  return new CarillonError(
    'OTHER_VERSION',
    `${database} is in use by ${holderText(holder)}. ${unsupportedVersionText('That node')}.`,
  )
}
