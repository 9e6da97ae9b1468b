/** Connects to a shared database and assembles an instance from the real adapters. */

import { randomUUID } from 'node:crypto'
import { noSpaceError, reserveOf, SPACE_DEFAULTS } from '../../engine/disk-space.ts'
import { Instance } from '../../engine/instance/instance.ts'
import type { CarillonError } from '../../errors.ts'
import { DATABASE } from '../network/addresses.ts'
import { INSTANCE_MAILBOX_PREFIX } from '../network/database/messages.ts'
import { SharedServer } from '../stores/databases/database-server.ts'
import {
  type Database,
  type DatabaseStoreOptions,
  UNLIMITED_SPACE,
} from '../stores/databases/database-store.ts'
import { databaseConnector } from '../stores/databases/kinds.ts'
import { LEASE_OPTIONS } from '../stores/databases/slot-search.ts'
import { FAILOVER_RENEW_MS, type KnownSlot, SLOTS_MAX } from '../stores/databases/slots.ts'
import { memoryBudget } from '../system/memory-budget.ts'
import { instanceName } from '../system/process-identity.ts'
import { SystemClock } from '../system/system-clock.ts'
import { SystemRandom } from '../system/system-random.ts'
import { log, warn } from '../threads/parent-thread.ts'
import { requestPassword } from '../threads/store-password.ts'
import type { EngineThreadData, MeshSettings } from '../threads/thread-data.ts'
import { encryptedInbox } from './encrypted-inbox.ts'
import { EncryptedMailbox } from './encrypted-mailbox.ts'
import { createInstanceNetwork } from './instance-network.ts'
import { Keyring } from './keyring.ts'
import { Launcher } from './launcher.ts'
import { DatabaseProcessProbe } from './process-probe.ts'
import { SlotWatcher } from './slot-watcher.ts'
import type { SchedulerHost } from './start-scheduler.ts'
import { unusableNodesError } from './unusable-nodes.ts'

/** A client has `mesh.schedulers` 0. */
export interface InstanceData extends EngineThreadData {
  readonly store: string
  readonly mesh: MeshSettings & { readonly schedulers: number }
}

export interface OpenedInstance {
  /** The instance, which has not been started yet. */
  readonly instance: Instance
  /** Undefined for a client. */
  readonly launcher: Launcher | undefined
  /** Disconnects from the database. Call this after the instance has stopped. */
  close(): Promise<void>
}

export async function openInstance(
  data: InstanceData,
  opened: SchedulerHost['opened'],
): Promise<OpenedInstance> {
  const { store, mesh, keys, waitMs, hasStorePassword, nodeName = instanceName() } = data
  const { schedulers } = mesh
  const isClient = schedulers === 0
  const self = INSTANCE_MAILBOX_PREFIX + randomUUID()
  const server = new SharedServer(
    await databaseConnector(store, {
      mesh: { ...mesh, isClient },
      sql: data.sql,
      password: hasStorePassword ? requestPassword : undefined,
    }),
  )
  const database = await server.use()
  const watcher = new SlotWatcher(database.slots, { self, schedulers, usesTcp: mesh.listen !== DATABASE })
  const clock = new SystemClock()
  const close = (): Promise<void> => {
    watcher.stop()
    return server.release()
  }
  try {
    const storeOptions = { ...storeOptionsOf(data, self), name: nodeName, startedAt: Date.now() }
    await database.prepare?.(storeOptions)
    const [plainMailbox] = await Promise.all([database.slots.messages(self), watcher.read()])
    const keyring = new Keyring(keys)
    const slots = (): readonly KnownSlot[] => watcher.listed
    const incompatibility = (): CarillonError | undefined =>
      (isClient ? unusableNodesError(database.slots.name, slots()) : undefined) ?? keyring.errorFor(slots())
    // A node that needs a slot checks its keys when it opens that slot.
    const error = Number.isFinite(schedulers) ? incompatibility() : undefined
    if (error !== undefined) throw error
    const mailbox =
      keys === undefined
        ? plainMailbox
        : new EncryptedMailbox({ mailbox: plainMailbox, keyring, slots }, self)
    const launcher = isClient
      ? undefined
      : new Launcher({ data, clock, server, storeOptions, databaseSlots: database.slots, watcher, opened })
    const network = createInstanceNetwork(self, mailbox, watcher)
    const inbox = encryptedInbox(database.inbox, { keyring, slots, acceptsPlaintext: false })
    const probe = new DatabaseProcessProbe(database.slots, () => watcher.refresh())
    const ports = {
      clock,
      random: new SystemRandom(),
      network,
      slots: watcher,
      probe,
      launcher,
      inbox,
      checkSpace: () => checkSpace(database),
      incompatibility,
      log,
      defers: data.defers,
    }
    const instance = new Instance(ports, nodeName, waitMs)
    return { instance, launcher, close }
  } catch (error) {
    await close().catch(() => undefined)
    throw error
  }
}

/** Keeps the reserve that a node needs in order to run the tasks in the inbox. */
async function checkSpace({ space, slots }: Database): Promise<void> {
  const { freeBytes, totalBytes } = (await space?.ask()) ?? UNLIMITED_SPACE
  if (freeBytes < reserveOf(totalBytes, SPACE_DEFAULTS)) throw noSpaceError(freeBytes, `in ${slots.name}`)
}

function storeOptionsOf(
  { slots = SLOTS_MAX, mesh, durability, maxMemory }: InstanceData,
  instance: string,
): DatabaseStoreOptions {
  return {
    ...LEASE_OPTIONS,
    ...(mesh.replicas === 1 && { renewMs: FAILOVER_RENEW_MS }),
    slots,
    instance,
    asMesh: true,
    mayFound: mesh.join.length === 0 || mesh.expect !== undefined,
    tell: warn,
    isLax: durability === 'interval',
    recentWritesBytesMax: memoryBudget(maxMemory).recentWritesBytesMax,
  }
}
