/**
 * Turns inbound and outbound encrypted links into admitted peer connections. An unauthenticated peer may open only the
 * admission stream, with limits on time and size. Any violation aborts the link.
 */

import type { Clock } from '../../ports/clock.ts'
import type { NetworkChannel } from '../../ports/network.ts'
import type { Random } from '../../ports/random.ts'
import { type Endpoint, endpointText } from './addresses.ts'
import { type AdmissionContext, type AdmissionOutcome, admitAsDialler, admitAsListener } from './admission.ts'
import type { ConnectionHello, RejectionReason, TokenClaim } from './admission-messages.ts'
import type { DialResult } from './dialler.ts'
import type { JoinToken } from './join-token.ts'
import type { ByteStream, EncryptedLink, LinkCloseReason, LinkTransport } from './libp2p.ts'
import type { MeshKeys } from './mesh-secret.ts'
import type { PeerConnection } from './peer-connection.ts'
import { CHANNELS_BY_PRIORITY } from './peer-connection.ts'
import type { RejectionDetails } from './rejection-reporter.ts'

export const ADMISSION_PROTOCOL = '/carillon/admit/1'

export function protocolOf(channel: NetworkChannel): string {
  return `/carillon/${channel}/1`
}

interface ConnectorHost {
  readonly self: string
  keys(): MeshKeys | undefined
  token(): JoinToken | undefined
  useToken(claim: TokenClaim, peer: string): Promise<RejectionReason | undefined>
  /** Called with the mesh secrets after this node has redeemed a join token. */
  gotSecrets(secrets: readonly string[]): Promise<void>
  /** Creates the connection once the peer has proved that it knows the secret. */
  proven(link: EncryptedLink, id: string, address: string | undefined): PeerConnection
  hello(peer: string): ConnectionHello
  checkUnique(peer: string, theirs: ConnectionHello | undefined): Promise<RejectionReason | undefined>
  expectsHello(theirs: ConnectionHello): boolean
  decide(connection: PeerConnection, theirs: ConnectionHello): boolean
  /** Makes this the active connection to the peer, after either side has chosen it. */
  activate(connection: PeerConnection): void
  /** Closes a connection that was not chosen. */
  discard(connection: PeerConnection): void
  isConnected(peer: string): boolean
  onRejected(facts: Omit<RejectionDetails, 'mesh'>): void
}

interface ConnectorOptions {
  readonly dialMs: number
  readonly admissionMs: number
}

export class Connector {
  readonly #ports: { readonly clock: Clock; readonly random: Random }
  readonly #options: ConnectorOptions
  readonly #host: ConnectorHost

  constructor(ports: { clock: Clock; random: Random }, options: ConnectorOptions, host: ConnectorHost) {
    this.#ports = ports
    this.#options = options
    this.#host = host
  }

  /**
   * Dials the endpoint and runs the admission handshake. Never rejects. If the issuer of an unexpired join token rejects
   * this node's secrets, a second dial redeems the token. The secrets stay in use unless that succeeds.
   */
  async dial(
    wire: LinkTransport,
    endpoint: Endpoint,
    address: string,
    signal: AbortSignal,
    prefersToken = false,
  ): Promise<DialResult> {
    const dialling = this.#createTimeoutSignal(this.#options.dialMs, signal)
    const link = await wire.dial(endpoint, dialling.signal)
    dialling.clear()
    if (link === 'self') return { kind: 'self' }
    if (typeof link === 'string') return { kind: 'failed', why: link }
    if (signal.aborted) {
      link.abort()
      return { kind: 'later' }
    }
    const pending = new PendingLink(link)
    // Only the dialler opens streams, so a stream from the listener is a protocol violation.
    link.listen({ stream: () => link.abort(), closed: why => pending.ended(why) })
    const token = this.#host.token()
    const keys = prefersToken && token !== undefined ? undefined : this.#host.keys()
    if (keys === undefined && token?.issuer !== link.peer) {
      void link.close()
      return { kind: 'failed', why: 'rejected' }
    }
    const admitting = this.#createTimeoutSignal(this.#options.admissionMs, signal)
    admitting.signal.addEventListener('abort', () => {
      if (pending.connection?.state !== 'up') link.abort()
    })
    const context = { ...this.#createAdmissionContext(pending, address), keys }
    const outcome = await this.#requestAdmission(link, context, admitting.signal)
    const hasOtherSecrets = outcome.kind === 'refused' && ['secret', 'mesh'].includes(outcome.reason)
    const canRedeem = token?.issuer === link.peer && token.expiresAt > this.#ports.clock.now()
    if (hasOtherSecrets && canRedeem && keys !== undefined) {
      admitting.clear()
      void link.close()
      return this.dial(wire, endpoint, address, signal, true)
    }
    const result = await this.#finishDial(outcome, pending, address, admitting.signal)
    admitting.clear()
    return result
  }

  /** Handles an inbound link. */
  accept(link: EncryptedLink): void {
    const pending = new PendingLink(link)
    const timer = this.#ports.clock.setTimer(this.#options.admissionMs, () => link.abort())
    let hasAdmissionStream = false
    link.listen({
      stream: (protocol, stream) => {
        const channel = CHANNELS_BY_PRIORITY.find(each => protocolOf(each) === protocol)
        if (channel !== undefined && pending.connection !== undefined) {
          pending.attach(channel, stream)
        } else if (protocol === ADMISSION_PROTOCOL && !hasAdmissionStream) {
          hasAdmissionStream = true
          void this.#handleAdmission(pending, stream).finally(() => timer.cancel())
        } else {
          link.abort()
        }
      },
      closed: why => {
        timer.cancel()
        pending.ended(why)
      },
    })
  }

  async #requestAdmission(
    link: EncryptedLink,
    context: AdmissionContext,
    signal: AbortSignal,
  ): Promise<AdmissionOutcome> {
    let stream: ByteStream
    try {
      stream = await link.open(ADMISSION_PROTOCOL, signal)
    } catch {
      return { kind: 'broken' }
    }
    return admitAsDialler(context, stream)
  }

  async #finishDial(
    outcome: AdmissionOutcome,
    pending: PendingLink,
    address: string,
    signal: AbortSignal,
  ): Promise<DialResult> {
    const { link, connection } = pending
    const host = this.#host
    switch (outcome.kind) {
      case 'taken':
        if (connection === undefined || connection.state === 'over') return { kind: 'later' }
        host.activate(connection)
        await this.#openChannels(connection, signal)
        return host.isConnected(link.peer) ? { kind: 'attached', peer: link.peer } : { kind: 'later' }
      case 'duplicate':
        if (connection !== undefined) host.discard(connection)
        return host.isConnected(link.peer) ? { kind: 'attached', peer: link.peer } : { kind: 'later' }
      case 'refused': {
        const { reason, byThem, version } = outcome
        host.onRejected({ address, host: address, peer: link.peer, reason, byThem, version })
        void link.close()
        return { kind: 'failed', why: 'rejected', isReported: true }
      }
      case 'secrets':
        void link.close()
        await host.gotSecrets(outcome.secrets)
        return { kind: 'again' }
      default: {
        if (connection !== undefined) host.discard(connection)
        link.abort()
        return { kind: 'failed', why: signal.aborted ? 'timeout' : 'rejected' }
      }
    }
  }

  async #openChannels(connection: PeerConnection, signal: AbortSignal): Promise<void> {
    const open = async (channel: NetworkChannel): Promise<void> => {
      connection.attach(channel, await connection.link.open(protocolOf(channel), signal))
    }
    try {
      // The order in which channels are opened determines their write priority.
      await Promise.all(CHANNELS_BY_PRIORITY.map(open))
    } catch {
      connection.fail('reset')
    }
  }

  async #handleAdmission(pending: PendingLink, stream: ByteStream): Promise<void> {
    const { link } = pending
    const outcome = await admitAsListener(this.#createAdmissionContext(pending, undefined), stream)
    const { connection } = pending
    switch (outcome.kind) {
      case 'taken':
        if (connection === undefined) return
        this.#host.activate(connection)
        pending.release()
        return
      case 'refused': {
        const { reason, byThem, version } = outcome
        const address = endpointText(link.remote)
        this.#host.onRejected({ address, host: link.remote.host, peer: link.peer, reason, byThem, version })
        void link.close()
        return
      }
      case 'duplicate':
        if (connection !== undefined) this.#host.discard(connection)
        return
      case 'broken':
        if (connection !== undefined) this.#host.discard(connection)
        link.abort()
        return
      default:
        void link.close()
    }
  }

  #createAdmissionContext(pending: PendingLink, address: string | undefined): AdmissionContext {
    const host = this.#host
    const { link } = pending
    return {
      random: this.#ports.random,
      self: host.self,
      peer: link.peer,
      keys: host.keys(),
      token: host.token(),
      proven: id => {
        pending.connection = host.proven(link, id, address)
      },
      hello: () => host.hello(link.peer),
      checkUnique: theirs => host.checkUnique(link.peer, theirs),
      expectsHello: theirs => host.expectsHello(theirs),
      decide: (_, theirs) => pending.connection !== undefined && host.decide(pending.connection, theirs),
      useToken: claim => host.useToken(claim, link.peer),
    }
  }

  #createTimeoutSignal(ms: number, outer: AbortSignal): { signal: AbortSignal; clear: () => void } {
    const controller = new AbortController()
    const abort = (): void => controller.abort()
    const timer = this.#ports.clock.setTimer(ms, abort)
    outer.addEventListener('abort', abort)
    if (outer.aborted) abort()
    const clear = (): void => {
      timer.cancel()
      outer.removeEventListener('abort', abort)
    }
    return { signal: controller.signal, clear }
  }
}

/** A link whose admission handshake has not finished. */
class PendingLink {
  readonly link: EncryptedLink
  connection: PeerConnection | undefined
  /**
   * Buffers channel streams that arrive before the last message of the admission handshake. This can happen because
   * separate streams are not ordered.
   */
  #earlyStreams: { readonly channel: NetworkChannel; readonly stream: ByteStream }[] | undefined = []

  constructor(link: EncryptedLink) {
    this.link = link
  }

  attach(channel: NetworkChannel, stream: ByteStream): void {
    if (this.#earlyStreams === undefined) this.connection?.attach(channel, stream)
    else this.#earlyStreams.push({ channel, stream })
  }

  /** Attaches the buffered streams after the connection is admitted. */
  release(): void {
    const held = this.#earlyStreams ?? []
    this.#earlyStreams = undefined
    for (const { channel, stream } of held) this.connection?.attach(channel, stream)
  }

  ended(why: LinkCloseReason): void {
    this.connection?.linkEnded(why)
  }
}
