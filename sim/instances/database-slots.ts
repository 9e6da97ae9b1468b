/** The slots and mailboxes of the simulated database. They follow the statements of the PostgreSQL backend. */

import type { Mailbox, Message } from '../../src/adapters/network/database/messages.ts'
import {
  type DatabaseSlots,
  type HeldSlot,
  type KnownSlot,
  LEASE_MS,
  type Renewal,
  type SlotClaim,
} from '../../src/adapters/stores/databases/slots.ts'
import { META_KEY } from '../../src/engine/store/keys.ts'
import { readStoreIds } from '../../src/engine/store/meta.ts'
import { toLatin1 } from '../../src/lib/bytes.ts'
import { MESH_KEY } from '../../src/protocols/membership/persistence.ts'
import type { Connection, DatabaseServer, SlotRow } from './database-server.ts'

const RECEIVE_WAIT_MS = 1000

export class SimulatedSlots implements DatabaseSlots {
  readonly name = 'simulated'
  readonly #connection: Connection
  readonly #server: DatabaseServer

  constructor(connection: Connection) {
    this.#connection = connection
    this.#server = connection.server
  }

  async held(count: number): Promise<HeldSlot[]> {
    return (await this.all()).flatMap(({ slot, held }) => (slot <= count ? (held ?? []) : []))
  }

  all(): Promise<KnownSlot[]> {
    return this.#connection.query(() => this.#list())
  }

  take(slot: number, { token, holder, dead }: SlotClaim): Promise<string | undefined> {
    const [connection, server] = [this.#connection, this.#server]
    return connection.query(() => {
      const row = server.slots.get(slot)
      if (row?.token !== undefined && `${row.epoch}` !== dead && !this.#isOver(row)) return undefined
      const epoch = (row?.epoch ?? 0) + 1
      server.write(server.slots, slot, {
        epoch,
        token,
        holder,
        connection,
        renewedAt: server.now,
        addresses: [],
      })
      if (row?.connection !== connection) server.moveCount++
      server.ports.trace.note(
        `${connection.name} takes slot ${slot}${holder.isStandIn ? ' for failover' : ''}`,
      )
      return `${epoch}`
    })
  }

  renew(slot: number, token: string, withSlots: boolean): Promise<Renewal | undefined> {
    const server = this.#server
    return this.#connection.query(
      () =>
        this.#update(slot, token, { renewedAt: server.now }, false) && {
          mark: server.values.get(`mark ${slot}`) ?? '',
          slots: withSlots ? this.#list() : undefined,
        },
    )
  }

  watchConnection(onLost: () => void): () => void {
    const { lossWatchers } = this.#connection
    lossWatchers.add(onLost)
    return () => void lossWatchers.delete(onLost)
  }

  get sessionKey(): number | undefined {
    const { options, connections } = this.#server
    return options.seesSessions ? connections.indexOf(this.#connection) : undefined
  }

  withoutSessions(keys: readonly number[]): Promise<number[]> {
    return this.#connection.query(() =>
      keys.filter(key => this.#server.connections[key]?.hasSessions === false),
    )
  }

  raiseEpoch(slot: number, token: string): Promise<string | undefined> {
    return this.#connection.query(() => {
      const epoch = (this.#server.slots.get(slot)?.epoch ?? 0) + 1
      return this.#update(slot, token, { epoch, renewedAt: this.#server.now }) && `${epoch}`
    })
  }

  release(slot: number, token: string): Promise<void> {
    return this.#connection.query(() => {
      if (this.#update(slot, token, { token: undefined }) !== undefined)
        this.#server.ports.trace.note(`${this.#connection.name} releases slot ${slot}`)
    })
  }

  requestHandover({ slot, token }: HeldSlot): Promise<void> {
    return this.#connection.query(() => {
      const holder = this.#server.slots.get(slot)?.holder
      if (holder !== undefined) this.#update(slot, token, { holder: { ...holder, isAskedFor: true } })
    })
  }

  announce(slot: number, token: string, addresses: readonly string[]): Promise<void> {
    return this.#connection.query(() => void this.#update(slot, token, { addresses }))
  }

  isBootstrapped(slots: 'all' | 'held'): Promise<boolean> {
    const isMember = ({ slot, held }: KnownSlot): boolean =>
      (slots === 'all' || held?.isOver === false) &&
      this.#server.entriesOf(slot).get(toLatin1(MESH_KEY)) !== undefined
    return this.#connection.query(() => this.#list().some(isMember))
  }

  announceWaiting(): Promise<void> {
    const server = this.#server
    return this.#connection.query(() => server.write(server.values, 'awaited', `${server.now + LEASE_MS}`))
  }

  hasWaitingNodes(): Promise<boolean> {
    return this.#connection.query(() => Number(this.#server.values.get('awaited')) > this.#server.now)
  }

  identity(): Promise<string> {
    return this.#connection.query(() => this.name)
  }

  readMeshRecord(): Promise<string | undefined> {
    return this.#connection.query(() => this.#server.values.get('mesh'))
  }

  swapMeshRecord(before: string | undefined, next: string): Promise<boolean> {
    const server = this.#server
    return this.#connection.query(() => {
      if (server.values.get('mesh') !== before) return false
      server.write(server.values, 'mesh', next)
      return true
    })
  }

  async messages(token: string): Promise<Mailbox> {
    return openMailbox(this.#connection, token)
  }

  #update(slot: number, token: string, change: Partial<SlotRow>, sync = true): SlotRow | undefined {
    const row = this.#server.slots.get(slot)
    if (row?.token !== token) return undefined
    this.#server.write(this.#server.slots, slot, { ...row, ...change }, sync)
    return row
  }

  #isOver({ renewedAt }: SlotRow): boolean {
    return Math.max(renewedAt, this.#server.startedAt) + LEASE_MS < this.#server.now
  }

  #list(): KnownSlot[] {
    return [...this.#server.slots].sort(([a], [b]) => a - b).map(([slot, row]) => this.#describe(slot, row))
  }

  #describe(slot: number, row: SlotRow): KnownSlot {
    const { token, connection, renewedAt, addresses } = row
    const { now, options } = this.#server
    const epoch = `${row.epoch}`
    const isOwn = connection === this.#connection
    // All simulated processes share one real process. Each must see the others on different machines.
    const holder = isOwn ? row.holder : { ...row.holder, machine: connection.name, host: connection.name }
    const meta = this.#server.entriesOf(slot).get(toLatin1(META_KEY))
    const lease = { until: `${renewedAt}`, silentMs: now - renewedAt, isOver: this.#isOver(row) }
    return {
      slot,
      epoch,
      store: meta && readStoreIds(meta).store,
      held: token === undefined ? undefined : { slot, epoch, token, holder, addresses, ...lease },
      isAwaited: token === undefined && holder.isAskedFor === true,
      isDisconnected: options.seesSessions && !isOwn ? !connection.hasSessions : undefined,
    }
  }
}

function openMailbox(connection: Connection, box: string): Mailbox {
  const { server, process } = connection
  const { messages, listeners } = server
  let received: readonly Message[] = []
  const unread = (): Message[] => (messages.get(box) ?? []).filter(each => !received.includes(each))
  const notification = (): Promise<void> =>
    new Promise(resolve => {
      const timer = process.clock.setTimer(RECEIVE_WAIT_MS, resolve)
      listeners.set(box, () => {
        timer.cancel()
        process.deliver(resolve)
      })
    })
  return {
    send: outgoing =>
      connection.query(() => {
        for (const { to, bytes } of outgoing) {
          if (server.ports.random.float() < server.messageLossRate) continue
          messages.set(to, [...(messages.get(to) ?? []), { from: box, bytes: bytes.slice() }])
          listeners.get(to)?.()
        }
      }),
    receive: async () => {
      if (unread().length === 0) await notification()
      received = await connection.query(() => {
        const rest = unread()
        messages.set(box, rest)
        return rest
      })
      return received
    },
    // The simulation is too short for unread messages to matter.
    clear: () => connection.query(() => undefined),
    close: async () => listeners.get(box)?.(),
  }
}
