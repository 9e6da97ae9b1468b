/**
 * An instance's connections to other instances. Standbys and clients dial the schedulers. Each side sends its state
 * when the state changes, and repeats it as a heartbeat. The heartbeat also reveals a message that the database has lost.
 */

import { CarillonError } from '../../errors.ts'
import { printable } from '../../lib/text.ts'
import { unsupportedVersionText } from '../../model/wire/capabilities.ts'
import {
  type ClockReading,
  decodeInstanceState,
  type InstanceState,
  isSupportedInstance,
} from '../../model/wire/instances.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Network, NetworkEvents } from '../../ports/network.ts'
import type { WorkerChannel } from '../../ports/worker-channel.ts'
import type { WorkerContact } from '../dispatch/worker-connection.ts'
import { PeerChannels, type SessionKind } from '../mesh/peers/channels.ts'

interface InstancePeersHost {
  opened(kind: SessionKind, channel: WorkerChannel, contact: WorkerContact | undefined): void
  /** Called when a late peer has sent a message. */
  recovered(): void
  /** Called when a peer has sent a new state or has disconnected. */
  changed(): void
  disconnected(state: InstanceState): void
}

interface Peer extends WorkerContact {
  /** The number of heartbeat intervals since the peer's last message. */
  silentBeats: number
  hasCurrentState: boolean
  /** When the peer's messages last resumed after a stall, in monotonic ms. */
  stallEndedAt?: number
  /** How far the peer's clock is at least ahead and at least behind, in ms. Undefined until it has sent its time. */
  skew?: { readonly aheadMs: number; readonly behindMs: number }
}

export const HEARTBEAT_MS = 2000
/** A longer gap between a peer's messages is a stall. The peer gives up on this instance only after a longer silence. */
const STALL_MS = 2 * HEARTBEAT_MS
/** Silence is counted in this process's own heartbeats, so a stall of this process does not count against its peers. */
const SILENT_BEATS_MAX = 4
/** Loading the engine's code blocks a successor's thread, for seconds on a throttled machine. */
const LOADING_BEATS_MAX = 15
/** A failed session with a peer is opened again after this time. */
const REOPEN_MS = 200
/** Each handler thread, handler process and HTTP worker of a standby has its own session. */
const SESSIONS_MAX = 100_000

export class InstancePeers {
  /** The states of the connected instances, by ID. */
  readonly states = new Map<string, InstanceState>()
  readonly #clock: Clock
  readonly #network: Network
  readonly #host: InstancePeersHost
  readonly #channels: PeerChannels
  readonly #peers = new Map<string, Peer>()
  readonly #failed = new Set<string>()
  #dialled: readonly string[] = []
  #ownState: InstanceState | undefined

  constructor(
    { clock, network }: { readonly clock: Clock; readonly network: Network },
    host: InstancePeersHost,
  ) {
    this.#clock = clock
    this.#network = network
    this.#host = host
    this.#channels = new PeerChannels(network, {
      opened: (id, kind, channel) => host.opened(kind, channel, this.#peers.get(id)),
      sessionsMax: SESSIONS_MAX,
    })
  }

  readonly events: NetworkEvents = {
    connected: id => {
      this.#peers.set(id, {
        silentBeats: 0,
        hasCurrentState: false,
        state: 'responsive',
        heardAt: this.#clock.monotonic(),
      })
      this.#channels.connected(id)
      this.#sendState()
    },
    disconnected: id => {
      const state = this.states.get(id)
      this.#peers.delete(id)
      this.states.delete(id)
      this.#channels.disconnected(id)
      if (state !== undefined) this.#host.disconnected(state)
      this.#host.changed()
    },
    dialFailed: () => undefined,
    frame: (id, channel, frame) => {
      const peer = this.#peers.get(id)
      if (peer === undefined) return
      peer.silentBeats = 0
      const now = this.#clock.monotonic()
      if (now - peer.heardAt > STALL_MS) peer.stallEndedAt = now
      peer.heardAt = now
      if (peer.state === 'late') this.#host.recovered()
      peer.state = 'responsive'
      if (channel === 'calls') return this.#channels.frame(id, frame)
      const message = decodeInstanceState(frame)
      if (message === undefined) return this.#network.disconnect(id)
      const { clock, ...state } = message
      // A message's delay only makes its sender look slower. Each side therefore measures how far the other is ahead.
      if (clock !== undefined)
        peer.skew = {
          aheadMs: Math.max(0, Math.round(clock.now - this.#clock.now())),
          behindMs: clock.leadMs,
        }
      if (JSON.stringify(state) === JSON.stringify(this.states.get(id))) return
      this.states.set(id, state)
      this.#host.changed()
    },
    drained: (id, channel) => (channel === 'calls' ? this.#channels.drained(id) : this.#sendState()),
  }

  /** The IDs of the instances that accept new sessions. */
  get schedulers(): string[] {
    return [...this.states].flatMap(([id, state]) =>
      state.role === 'scheduler' && isSupportedInstance(state) && !this.#failed.has(id) ? id : [],
    )
  }

  /** Undefined unless a connected scheduler runs an unsupported version. */
  get versionError(): CarillonError | undefined {
    const old = [...this.states.values()].find(
      state => state.role === 'scheduler' && !isSupportedInstance(state),
    )
    return (
      old &&
      new CarillonError('OTHER_VERSION', `${unsupportedVersionText(`The scheduler ${printable(old.name)}`)}.`)
    )
  }

  /** Returns the minimum by which the peer's clock is ahead (negative if behind) in ms, or null if that is unknown. */
  skewOf(id: string): number | null {
    const skew = this.#peers.get(id)?.skew
    return skew === undefined ? null : skew.aheadMs - skew.behindMs
  }

  stallEndedAt(id: string): number {
    return this.#peers.get(id)?.stallEndedAt ?? Number.NEGATIVE_INFINITY
  }

  open(id: string, kind: SessionKind): WorkerChannel | undefined {
    return this.#channels.open(id, kind)
  }

  sessionFailed(id: string): void {
    if (this.#failed.has(id)) return
    this.#failed.add(id)
    this.#clock.setTimer(REOPEN_MS, () => {
      this.#failed.delete(id)
      this.#host.changed()
    })
  }

  isHandingOver(id: string): boolean {
    const { role, isClosing, successor } = this.states.get(id) ?? {}
    return role === 'leaving' && isClosing === true && successor !== undefined
  }

  hasJustFailed(id: string): boolean {
    return this.#failed.has(id)
  }

  declareDead(contact: WorkerContact): void {
    contact.state = 'dead'
    for (const [id, peer] of [...this.#peers]) if (peer === contact) this.#network.disconnect(id)
  }

  /** Disconnects a peer whose engine has lost its slot. A leaving engine may deliver its last messages, unless it has stalled. */
  dropReplaced(id: string): void {
    const role = this.states.get(id)?.role
    const silentMs = this.#clock.monotonic() - (this.#peers.get(id)?.heardAt ?? 0)
    if (role === 'scheduler' || (role === 'leaving' && silentMs > HEARTBEAT_MS)) this.#network.disconnect(id)
  }

  /** Sets the instances to dial. Existing connections stay open. */
  dial(ids: readonly string[]): void {
    for (const id of this.#dialled) if (!ids.includes(id)) this.#network.forget(id)
    for (const id of ids) this.#network.connect(id)
    this.#dialled = ids
  }

  announce(state: InstanceState): void {
    if (JSON.stringify(state) === JSON.stringify(this.#ownState)) return
    this.#ownState = state
    this.#resendState()
  }

  /** Sends the heartbeat, and disconnects silent peers. A dialled peer holds a slot, so only its lease decides. */
  heartbeat(countsSilence: boolean, successor?: string): void {
    for (const [id, peer] of [...this.#peers]) {
      peer.silentBeats = countsSilence && !this.#dialled.includes(id) ? peer.silentBeats + 1 : 0
      const isLoading = id === successor && this.states.get(id)?.isPrepared === false
      if (peer.silentBeats > (isLoading ? LOADING_BEATS_MAX : SILENT_BEATS_MAX)) this.#network.disconnect(id)
    }
    this.#resendState()
  }

  #resendState(): void {
    for (const peer of this.#peers.values()) peer.hasCurrentState = false
    this.#sendState()
  }

  #sendState(): void {
    for (const [id, peer] of this.#peers) {
      if (peer.hasCurrentState) continue
      const clock: ClockReading = { now: this.#clock.now(), leadMs: peer.skew?.aheadMs ?? 0 }
      const message = JSON.stringify({ ...this.#ownState, clock })
      peer.hasCurrentState = this.#network.send(id, 'bulk', Buffer.from(message))
    }
  }
}
