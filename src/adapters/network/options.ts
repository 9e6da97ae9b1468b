/** Options and limits of the network, with their defaults. */

import type { NetworkChannel } from '../../ports/network.ts'
import type { DatabaseFinder, LanDiscovery } from './addresses.ts'
import type { UsedTokenStore } from './join-token.ts'
import type { DatabaseLeases } from './lease-check.ts'
import type { MeshAccess } from './mesh-secret.ts'
import type { ConnectionRejection } from './rejection-reporter.ts'

export interface Libp2pNetworkOptions {
  /** The 32-byte seed of the node's private key (see credentials.ts). */
  readonly key: Uint8Array
  /** The mesh name and secrets. Not needed with a join token. */
  readonly mesh?: MeshAccess | undefined
  /** A join token, for a node whose secret is missing or is rejected by the issuer. The caller must still `connect` to the token's addresses. */
  readonly token?: string | undefined
  /**
   * For example '0.0.0.0:7400', '[::]:7400' (includes IPv4) or '127.0.0.1:0' (any port). If omitted, the network makes
   * only outbound connections.
   */
  readonly listen?: string | undefined
  /** Whether to fall back to a free port if the `listen` port is in use. Defaults to false. */
  readonly movesPort?: boolean | undefined
  /** The addresses that peers should dial instead of `listen`, such as a NAT address or a DNS name. */
  readonly advertise?: string | readonly string[] | undefined
  /** An address for `connect` that names this host's well-known port: see rendezvous.ts. */
  readonly local?: string | undefined
  /** Finds members on the LAN, for the address `mdns`. Started and stopped with the network. */
  readonly lan?: LanDiscovery | undefined
  /** Finds the nodes whose stores are in the same database, for the address OTHERS_IN_DATABASE. */
  readonly database?: DatabaseFinder | undefined
  /** Set if the node holds a slot in a database. */
  readonly leases?: DatabaseLeases | undefined
  /** Persists redeemed join tokens. If omitted, a restart makes unexpired tokens redeemable again. */
  readonly usedTokens?: UsedTokenStore | undefined
  /** Called when either side rejects a connection, at most once a minute per address and code. */
  readonly refused?: ((refusal: ConnectionRejection) => void) | undefined
  /** Called with the secrets obtained through a join token. The caller must store them, because the token is spent. */
  readonly gotSecret?: ((mesh: MeshAccess) => void) | undefined
  readonly frameBytesMax?: Readonly<Record<NetworkChannel, number>> | undefined
  readonly creditBytes?: Readonly<Record<NetworkChannel, number>> | undefined
  readonly limits?: Partial<NetworkLimits> | undefined
}

export interface NetworkLimits {
  /**
   * Maximum number of unauthenticated connections. Under a flood, a higher limit uses more memory and a lower limit
   * locks members out sooner.
   */
  readonly strangersMax: number
  /** Maximum number of inbound connections. It must cover all nodes and clients of the mesh. */
  readonly inboundMax: number
  /**
   * Maximum number of concurrent dials. A higher limit connects a large mesh sooner but increases the load at startup.
   */
  readonly dialsMax: number
  /**
   * Timeout for connecting and negotiating encryption. It must allow for distant peers, but a dial to a dead machine
   * takes this long to fail.
   */
  readonly dialMs: number
  /** Timeout for the admission handshake, and for opening a connection's channels. */
  readonly admissionMs: number
  /**
   * A peer that stays silent this long after being sent data is pinged. It is disconnected after the same time again.
   */
  readonly silenceMs: number
  /**
   * How long a peer's old connection may take to answer a ping before a new connection replaces it. It must be well
   * below `admissionMs`. A peer that returns without closing its old connection waits this long.
   */
  readonly probeMs: number
  /** Timeout for flushing pending data when a connection closes. */
  readonly closeMs: number
}

export const NETWORK_LIMITS: NetworkLimits = {
  strangersMax: 64,
  inboundMax: 2048,
  dialsMax: 64,
  dialMs: 5000,
  admissionMs: 5000,
  silenceMs: 10_000,
  probeMs: 2000,
  closeMs: 500,
}

/** Maximum frame size per channel. The simulated network uses the same limits. */
export const FRAME_BYTES_MAX = {
  liveness: 65_536,
  replication: 65_536,
  bulk: 262_144,
  calls: 262_144,
} as const
export const CREDIT_BYTES = {
  liveness: 131_072,
  replication: 1_048_576,
  bulk: 4_194_304,
  calls: 4_194_304,
} as const
/** Bytes that a peer may send before admission. Noise and yamux need about 700 bytes, and admission up to 1 KiB. */
export const UNAUTHENTICATED_BYTES_MAX = 4096
/**
 * Maximum unacknowledged bytes per channel. A larger window is faster on high-latency links, but lets a busy channel
 * delay the others more.
 */
export const WINDOW_BYTES_MAX = 1_048_576
/** TCP's keepalive interval for an idle peer, ms. */
export const KEEP_ALIVE_MS = 10_000
