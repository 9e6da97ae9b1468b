/**
 * Finds and acquires a free slot in a database.
 *
 * A slot is skipped only after its lease is seen to be renewed. Otherwise, the tasks of a holder that has just died
 * would be left behind.
 *
 * All slots in a database belong to one mesh. Until that mesh exists, only slot 1 can be acquired, and only its holder
 * can bootstrap or join a mesh. Other nodes wait and then join through the addresses in the database. If the first node
 * dies, one of them takes its place. Waiting nodes announce themselves, so that a first node with `join` addresses
 * bootstraps a mesh if it finds none.
 *
 * If a failover engine holds a slot (adapters/failover/failover.ts), the starting node asks it to release the slot.
 */

import { randomUUID } from 'node:crypto'
import { CarillonError } from '../../../errors.ts'
import { sleep } from '../../../lib/time/try-again.ts'
import { hasProcessExited, holderText, thisProcess } from '../../system/process-identity.ts'
import { REAL_TIME } from '../../system/real-time.ts'
import { Lease } from './lease.ts'
import {
  type DatabaseSlots,
  type HeldSlot,
  isUnsupportedHolder,
  type KnownSlot,
  RENEWAL_LATE_MS,
  unsupportedHolderError,
} from './slots.ts'

const RETRY_MS = 100
/** Poll faster during a handover, because calls for the slot's tasks wait while it has no engine. */
const HANDOVER_RETRY_MS = 20
/**
 * How often a node that is waiting for the mesh to bootstrap records this in the database. The record expires unless it
 * is refreshed.
 */
const ANNOUNCE_WAIT_INTERVAL_MS = 1000
/** Delay before warning that there is no mesh. A normal bootstrap takes less time. */
const WARN_AFTER_MS = 10_000
/** Time for a failover engine to release a requested slot gracefully. After that, the slot is taken by force. */
const HANDOVER_TIMEOUT_MS = 30_000

export interface LeaseOptions {
  /** The number of slots. The node takes the first free one. */
  readonly slots: number
  /** Whether the holders form a mesh and discover each other through the database. */
  readonly asMesh: boolean
  /** Whether this node may bootstrap a mesh, as opposed to only joining one. */
  readonly mayFound: boolean
  /** How long to wait for a live holder to release a slot, so that a restart can outlast a slow shutdown. */
  readonly waitMs: number
  /** The lease renewal interval. A shorter interval detects failures sooner but adds idle load. */
  readonly renewMs: number
  /** Logs a warning, for example if bootstrap takes too long. */
  readonly tell: (line: string) => void
  /** The ID under which other instances reach this process. */
  readonly instance?: string | undefined
  /** When the instance started, in epoch ms. */
  readonly startedAt?: number | undefined
  /** The instance's `nodeName`. */
  readonly name?: string | undefined
  /** For a standby: acquire exactly this slot. */
  readonly vacantSlot?: Pick<KnownSlot, 'slot' | 'epoch' | 'held'> | undefined
  /** For failover: acquire exactly this slot of a stopped node. */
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

/** Takes the first free slot. Rejects with STORE_LOCKED if all are held, or with OTHER_VERSION beside an unsupported node. */
export async function takeSlot(databaseSlots: DatabaseSlots, options: LeaseOptions): Promise<Lease> {
  const { asMesh, mayFound, waitMs, renewMs, tell, deadSlot, vacantSlot, instance, name } = options
  const token = randomUUID()
  const chosen = deadSlot ?? vacantSlot
  if (chosen !== undefined) return takeChosenSlot(databaseSlots, chosen, token, options)
  const from = performance.now()
  let awaitedAt = Number.NEGATIVE_INFINITY
  let hasWarned = false
  /** When each failover engine was asked to release its slot, by holder token. */
  const handoverRequests = new Map<string, number>()
  let isBootstrapping = asMesh
  let first: ReadonlyMap<number, HeldSlot> | undefined
  for (;;) {
    const queriedAt = performance.now()
    const all = await databaseSlots.held(options.slots)
    const held = new Map(all.filter(({ isOver }) => !isOver).map(each => [each.slot, each]))
    first ??= held
    const unsupported = [...held.values()].find(
      each => isUnsupportedHolder(each) && !hasProcessExited(each.holder, each.silentMs >= RENEWAL_LATE_MS),
    )
    if (instance !== undefined && unsupported !== undefined) {
      // The holder may be stopping or dead. Only a renewal after the wait proves that it is still running.
      if (queriedAt - unsupported.silentMs - from >= waitMs)
        throw unsupportedHolderError(databaseSlots.name, unsupported)
      await sleep(REAL_TIME, RETRY_MS)
      continue
    }
    isBootstrapping &&= !(await databaseSlots.isBootstrapped('all'))
    const count = isBootstrapping ? 1 : options.slots
    let mayBeDead = false
    let lostRace = false
    for (let slot = 1; slot <= count && !mayBeDead; slot++) {
      const other = held.get(slot)
      const isStandIn = asMesh && other?.holder.isStandIn === true
      const requestedAt = isStandIn
        ? (handoverRequests.get(other.token) ?? performance.now())
        : Number.POSITIVE_INFINITY
      const isEnded = other !== undefined && hasProcessExited(other.holder, other.silentMs >= RENEWAL_LATE_MS)
      const dead =
        isEnded || performance.now() - requestedAt >= HANDOVER_TIMEOUT_MS ? (other?.epoch ?? '0') : '0'
      if (other === undefined || dead !== '0') {
        const epoch = await databaseSlots.take(slot, {
          token,
          holder: { ...thisProcess(), instance, name },
          dead,
          asMesh,
        })
        const previous = all.find(each => each.slot === slot)
        if (epoch !== undefined)
          return new Lease(databaseSlots, slot, token, epoch, renewMs, { instance, name }, previous)
        // Another holder won the race. If it is a failover engine, the next round requests the slot from it.
        lostRace = true
        if (handoverRequests.size > 0) break
      }
      if (isStandIn && !handoverRequests.has(other.token)) {
        handoverRequests.set(other.token, requestedAt)
        await databaseSlots.requestHandover(other)
      }
      mayBeDead = isStandIn || first.get(slot)?.until === other?.until
    }
    const bootstrapSlot = isBootstrapping ? held.get(1) : undefined
    const now = performance.now()
    if (bootstrapSlot?.addresses !== undefined) {
      // Wait for the first node without a deadline. Its startup may be slow, and a failure frees the slot.
      if (mayFound && now - awaitedAt >= ANNOUNCE_WAIT_INTERVAL_MS) {
        awaitedAt = now
        await databaseSlots.announceWaiting()
      }
      if (!hasWarned && now - from >= WARN_AFTER_MS) {
        hasWarned = true
        tell(waitingForMeshMessage(databaseSlots, bootstrapSlot))
      }
    } else if (!mayBeDead && !lostRace && now - from >= waitMs)
      throw bootstrapSlot === undefined
        ? allSlotsHeldError(databaseSlots, count, [...held.values()])
        : standaloneHolderError(databaseSlots, bootstrapSlot)
    await sleep(REAL_TIME, handoverRequests.size > 0 ? HANDOVER_RETRY_MS : RETRY_MS)
  }
}

async function takeChosenSlot(
  databaseSlots: DatabaseSlots,
  { slot, epoch: dead, held }: Pick<KnownSlot, 'slot' | 'epoch' | 'held'>,
  token: string,
  { renewMs, instance, name, startedAt, deadSlot }: LeaseOptions,
): Promise<Lease> {
  // Check again, because the holder may have renewed its lease in the meantime. A released slot needs no check, because
  // a new holder would have raised the epoch.
  const now = held && (await databaseSlots.held(slot)).find(each => each.slot === slot)
  const isBack = now !== undefined && now.until !== held?.until && !hasProcessExited(now.holder)
  const epoch = isBack
    ? undefined
    : await databaseSlots.take(slot, {
        token,
        dead,
        asMesh: true,
        holder: { ...thisProcess(), instance, name, startedAt, isStandIn: deadSlot && true },
      })
  if (epoch === undefined)
    throw new CarillonError(
      'STORE_LOCKED',
      `Slot ${slot} in ${databaseSlots.name} was taken by another node.`,
    )
  return new Lease(databaseSlots, slot, token, epoch, renewMs, { instance, name }, now)
}

function allSlotsHeldError(
  { name }: DatabaseSlots,
  count: number,
  [holder]: readonly HeldSlot[],
): CarillonError {
  const message =
    count === 1
      ? `${name} is in use by ${holder === undefined ? 'another node' : holderText(holder.holder)}. A standalone node needs its own database. To share the database, start all nodes with listen: '0.0.0.0', or with listen: 'database' if they cannot reach each other. Otherwise, stop the other node or use another database.`
      : `All ${count} slots in ${name} are taken. Each node needs one slot. Set a higher \`slots\` value on all nodes, or stop a node.`
  return new CarillonError('STORE_LOCKED', message)
}

function standaloneHolderError({ name }: DatabaseSlots, { holder }: HeldSlot): CarillonError {
  return new CarillonError(
    'STORE_LOCKED',
    `${name} is in use by ${holderText(holder)}, a standalone node. Start that node with \`listen\` too, or use another database.`,
  )
}

function waitingForMeshMessage({ name }: DatabaseSlots, { holder }: HeldSlot): string {
  return `${name} has no mesh yet. This node is waiting for ${holderText(holder)}, which has not found a mesh at its \`join\` addresses. Remove \`join\`: nodes that share a database do not need it.`
}
