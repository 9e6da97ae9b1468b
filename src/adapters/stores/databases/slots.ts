/**
 * The slots of a database: each is what a data directory is on a disk, and is held by one node at a time, by a lease (lease.ts). Beside them
 * the database keeps what the nodes of a mesh share.
 *
 * The rule of every adapter: what an earlier holder writes changes nothing. Each write names the epoch of its holder and is carried out only
 * under that one; whoever takes the slot raises it.
 */

import type { MessageBox } from '../../network/database/messages.ts'
import { type Holder, hasEnded } from '../../system/process-identity.ts'

/** More: a restart after a crash on another machine waits longer. Less: a short halt of the server may cost a holder its slot. */
export const LEASE_MS = 5000

/** A holder that others may go on for renews its lease twice a second: after so long it is late. */
export const SILENT_MS = 1200

export interface HeldSlot {
  readonly slot: number
  readonly epoch: string
  /** Its holder's alone. */
  readonly token: string
  readonly holder: Holder
  /** Changes each time the lease is renewed. */
  readonly until: string
  /** Since its lease was renewed. */
  readonly silentMs: number
  /** The holder has not renewed its lease in time. It may live, and goes on if nobody takes the slot. */
  readonly isOver: boolean
  /** Where others can dial the holder; undefined: it is alone. */
  readonly addresses: readonly string[] | undefined
}

/** A slot that was taken before. */
export interface KnownSlot {
  readonly slot: number
  readonly epoch: string
  /** The id of its store; undefined: it has none yet. */
  readonly store: string | undefined
  /** The id of the key that its store is encrypted by. */
  readonly key?: string
  /** Undefined: it was released. */
  readonly held: HeldSlot | undefined
  /** It was released for an instance that has asked for it. */
  readonly isAwaited?: boolean
}

/** What a holder learns as it renews its lease, so that an idle node needs no other statement. */
export interface Renewal {
  /** Of the last write in its slot (recent-writes.ts); undefined: that takes a statement of its own. */
  readonly mark: string | undefined
  /** As `all` returns them; undefined: they were not asked for. */
  readonly slots: readonly KnownSlot[] | undefined
}

export interface Taker {
  readonly token: string
  readonly holder: Holder
  /** The epoch of a holder that is known to have ended before its lease, or '0'. */
  readonly dead: string
  readonly asMesh: boolean
}

export interface DatabaseSlots {
  /** Of the database, as errors show it. */
  readonly name: string
  /** Those of the first `count` that were not released, in their order. After a start of the server every holder has one lease to come back. */
  held(count: number): Promise<HeldSlot[]>
  /** All that were ever taken, in their order. */
  all(): Promise<KnownSlot[]>
  /** The new epoch; undefined: somebody else was faster. */
  take(slot: number, taker: Taker): Promise<string | undefined>
  /** Undefined: another has the slot. */
  renew(slot: number, token: string, withSlots: boolean): Promise<Renewal | undefined>
  /** Renews the lease as well. The new epoch; undefined: another has the slot. */
  raiseEpoch(slot: number, token: string): Promise<string | undefined>
  /** What is said of the holder stays. */
  release(slot: number, token: string): Promise<void>
  /** Lets the engine of a failover know that an instance has come for its slot. */
  askFor(held: HeldSlot): Promise<void>
  announce(slot: number, token: string, addresses: readonly string[]): Promise<void>
  /** Whether the store in one of the slots is of a mesh. */
  isFounded(slots: 'all' | 'held'): Promise<boolean>
  /** For one lease: a node waits until there is a mesh, and would found it. */
  awaitMesh(): Promise<void>
  isMeshAwaited(): Promise<boolean>
  /** The secret of the mesh, as it was kept first. */
  access(): Promise<string | undefined>
  /** Whether what is there was copied from a place where other nodes may use it. */
  isCopy(): Promise<boolean>
  keepAccess(access: string): Promise<void>
  /** Messages between the holders, for nodes that can't dial each other: each has its token for a box. */
  messages(token: string): Promise<MessageBox>
}

/** The holder's process has ended on this machine. Whether its pid is that of another process by now is asked only if it is late: some systems start a program for that. */
export function isOfEnded({ holder, silentMs }: HeldSlot): boolean {
  return hasEnded(silentMs < SILENT_MS ? { ...holder, start: undefined } : holder)
}

/** `access`: the secret of the mesh, with a mark if this database is a copy, set by an operator or by a node (postgres/slots.ts). */
export function isOfCopy(access: string): boolean {
  return (JSON.parse(access) as { readonly isCopy?: boolean }).isCopy === true
}

/** The secret of the mesh as the database keeps it, and where that was. */
interface KeptAccess {
  /** Missing from what an earlier version kept. */
  readonly home?: string
  readonly isCopy?: boolean
}

/** The text of KeptAccess as it has to be in a database at `home`; undefined: it is. */
export function keptAtHome(text: string, home: string): string | undefined {
  const kept = JSON.parse(text) as KeptAccess
  if (kept.home === home) return undefined
  return JSON.stringify({ ...kept, home, ...(kept.home === undefined ? {} : { isCopy: true }) })
}
