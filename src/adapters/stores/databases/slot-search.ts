/**
 * Looks for a free slot in a database.
 *
 * A slot is passed over only when its lease was seen to be renewed: a holder that died a moment ago left tasks there, which have to go on.
 *
 * The stores of one database are of one mesh. The rule: while none of them is of a mesh only one node has a slot, the first, and so only that
 * one can found or join a mesh. The others wait, and join its mesh by the addresses in the database. If it dies before, one of them takes the
 * first slot, and founds. A founder that has addresses to `join` would wait for a mesh there; it is told that others wait for it, and founds one
 * if it finds none.
 *
 * A slot that another node has taken for a dead one (adapters/failover/failover.ts) is asked for, and released for the one that comes.
 */

import { randomUUID } from 'node:crypto'
import { CarillonError } from '../../../errors.ts'
import { sleep } from '../../../lib/try-again.ts'
import { hasEnded, holderText, thisProcess } from '../../system/process-identity.ts'
import { REAL_TIME } from '../../system/real-time.ts'
import { Lease } from './lease.ts'
import type { DatabaseSlots, HeldSlot, KnownSlot } from './slots.ts'

const RETRY_MS = 100
/** While a slot that was asked for is without an engine, calls about its tasks wait. */
const ASKED_RETRY_MS = 20
/** Renewed in time for those who look whether a mesh is awaited. */
const AWAIT_MS = 1000
/** Longer than a founding takes. */
const TOLD_AFTER_MS = 10_000
/** An engine of a failover that was asked for its slot has so long to end in order; then the slot is taken from it. */
const HAND_BACK_MS = 30_000

export interface LeaseOptions {
  /** The first free one of so many slots is taken. */
  readonly slots: number
  /** The holders are nodes of one mesh, and find each other here. */
  readonly asMesh: boolean
  /** It would found a mesh if it came first: not a node that only joins. */
  readonly mayFound: boolean
  /** How long to wait for a holder that lives. Higher: a restart survives a slow end. */
  readonly waitMs: number
  /** More: fewer statements of an idle node. Less: others see sooner that it is gone. */
  readonly renewMs: number
  /** Told once if there is no mesh for long. */
  readonly tell: (line: string) => void
  /** This slot of a node that is gone, and no other. */
  readonly deadSlot?: Pick<KnownSlot, 'slot' | 'epoch' | 'held'> | undefined
}

export const LEASE_OPTIONS: LeaseOptions = {
  slots: 1,
  asMesh: false,
  mayFound: true,
  waitMs: 5000,
  renewMs: 1000,
  tell: () => undefined,
}

/** Takes the first free slot. Rejects with STORE_LOCKED if all are held. */
export async function takeSlot(databaseSlots: DatabaseSlots, options: LeaseOptions): Promise<Lease> {
  const { asMesh, mayFound, waitMs, renewMs, tell, deadSlot } = options
  const token = randomUUID()
  if (deadSlot !== undefined) return takeDeadSlot(databaseSlots, deadSlot, { token, renewMs })
  const from = performance.now()
  let awaitedAt = Number.NEGATIVE_INFINITY
  let isTold = false
  /** By token: since when the engine of a failover is asked for its slot. */
  const asked = new Map<string, number>()
  let isFounding = asMesh
  let first: ReadonlyMap<number, HeldSlot> | undefined
  for (;;) {
    const all = await databaseSlots.held(options.slots)
    const held = new Map(all.filter(({ isOver }) => !isOver).map(each => [each.slot, each]))
    first ??= held
    isFounding &&= !(await databaseSlots.isFounded('all'))
    const count = isFounding ? 1 : options.slots
    let mayBeDead = false
    let wasLate = false
    for (let slot = 1; slot <= count && !mayBeDead; slot++) {
      const other = held.get(slot)
      const isStandIn = asMesh && other?.holder.isStandIn === true
      const askedAt = isStandIn ? (asked.get(other.token) ?? performance.now()) : Number.POSITIVE_INFINITY
      const isEnded = other !== undefined && hasEnded(other.holder)
      const dead = isEnded || performance.now() - askedAt >= HAND_BACK_MS ? (other?.epoch ?? '0') : '0'
      if (other === undefined || dead !== '0') {
        const epoch = await databaseSlots.take(slot, { token, holder: thisProcess(), dead, asMesh })
        if (epoch !== undefined) return new Lease(databaseSlots, slot, token, epoch, renewMs)
        // The engine of a failover may have been faster: it is asked as well.
        wasLate = true
        if (asked.size > 0) break
      }
      if (isStandIn && !asked.has(other.token)) {
        asked.set(other.token, askedAt)
        await databaseSlots.askFor(other)
      }
      mayBeDead = isStandIn || first.get(slot)?.until === other?.until
    }
    const founder = isFounding ? held.get(1) : undefined
    const now = performance.now()
    if (founder?.addresses !== undefined) {
      // Its start may take long; if it fails, the slot is free.
      if (mayFound && now - awaitedAt >= AWAIT_MS) {
        awaitedAt = now
        await databaseSlots.awaitMesh()
      }
      if (!isTold && now - from >= TOLD_AFTER_MS) {
        isTold = true
        tell(waitingLine(databaseSlots, founder))
      }
    } else if (!mayBeDead && !wasLate && now - from >= waitMs)
      throw founder === undefined
        ? allHeld(databaseSlots, count, [...held.values()])
        : isAlone(databaseSlots, founder)
    await sleep(REAL_TIME, asked.size > 0 ? ASKED_RETRY_MS : RETRY_MS)
  }
}

async function takeDeadSlot(
  databaseSlots: DatabaseSlots,
  { slot, epoch: dead, held }: Pick<KnownSlot, 'slot' | 'epoch' | 'held'>,
  { token, renewMs }: { readonly token: string; readonly renewMs: number },
): Promise<Lease> {
  // Its holder may have come back since it was seen.
  const now = (await databaseSlots.held(slot)).find(each => each.slot === slot)
  const isBack = now !== undefined && now.until !== held?.until && !hasEnded(now.holder)
  const epoch = isBack
    ? undefined
    : await databaseSlots.take(slot, {
        ...{ token, dead, asMesh: true },
        holder: { ...thisProcess(), isStandIn: true },
      })
  if (epoch === undefined)
    throw new CarillonError(
      'STORE_LOCKED',
      `Slot ${slot} in ${databaseSlots.name} was taken by another node.`,
    )
  return new Lease(databaseSlots, slot, token, epoch, renewMs)
}

function allHeld({ name }: DatabaseSlots, count: number, [holder]: readonly HeldSlot[]): CarillonError {
  const message =
    count === 1
      ? `${name} is in use by ${holder === undefined ? 'another node' : holderText(holder.holder)}. A standalone node needs its own database. To share the database, start all nodes with listen: '0.0.0.0', or with listen: 'database' if they cannot reach each other. Otherwise, stop the other node or use another database.`
      : `All ${count} slots in ${name} are taken. Each node needs one slot. Set a higher \`slots\` value on all nodes, or stop a node.`
  return new CarillonError('STORE_LOCKED', message)
}

function isAlone({ name }: DatabaseSlots, { holder }: HeldSlot): CarillonError {
  return new CarillonError(
    'STORE_LOCKED',
    `${name} is in use by ${holderText(holder)}, a standalone node. Start that node with \`listen\` too, or use another database.`,
  )
}

function waitingLine({ name }: DatabaseSlots, { holder }: HeldSlot): string {
  return `${name} has no mesh yet. This node is waiting for ${holderText(holder)}, which has not found a mesh at its \`join\` addresses. Remove \`join\`: nodes that share a database do not need it.`
}
