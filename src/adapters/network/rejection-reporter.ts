/** Reports rejected connections to the operator on both sides. Reports are rate-limited and suggest a remedy. */

import type { ErrorCode } from '../../errors.ts'
import type { Clock } from '../../ports/clock.ts'
import { ADMISSION_VERSION, type RejectionReason } from './admission-messages.ts'

type ConnectionRejectionCode = Extract<
  ErrorCode,
  'SECRET_DIFFERS' | 'OTHER_MESH' | 'OTHER_VERSION' | 'TOKEN_REFUSED' | 'UNREACHABLE' | 'STORE_ROLLED_BACK'
>

export interface ConnectionRejection {
  /** The dialled address, or the remote address of an inbound connection. */
  readonly address: string
  /** The peer's node id; empty if it has sent none. */
  readonly peer: string
  readonly code: ConnectionRejectionCode
  /** The log message, which contains no secrets. */
  readonly line: string
  /** True if the peer rejected this node, and false if this node rejected the peer. */
  readonly byThem: boolean
}

export interface RejectionDetails {
  readonly address: string
  /** The rate-limiting key. It omits the ephemeral port of an inbound connection. */
  readonly host: string
  readonly peer: string
  readonly reason: RejectionReason
  readonly byThem: boolean
  /** The peer's version. */
  readonly version: number
  readonly mesh: string
}

/** Minimum interval between reports with the same address and code. */
const REPORT_INTERVAL_MS = 60_000
/** Maximum number of distinct reports per interval, so that connections from many addresses cannot flood the log. */
const REPORTS_MAX = 256

export class RejectionReporter {
  readonly #clock: Clock
  readonly #report: (rejection: ConnectionRejection) => void
  readonly #reportedAt = new Map<string, number>()

  constructor(clock: Clock, report: (rejection: ConnectionRejection) => void) {
    this.#clock = clock
    this.#report = report
  }

  add(facts: RejectionDetails): void {
    const code = codeOf(facts.reason)
    if (code === undefined) return
    const { address, host, peer, byThem } = facts
    this.#add(host, { address, peer, code, byThem, line: formatRejection(facts) })
  }

  /** Reports that no mesh node was found at the address. `line` explains the remedy. */
  addUnreachable(address: string, line: string): void {
    this.#add(address, { address, peer: '', code: 'UNREACHABLE', byThem: true, line })
  }

  #add(host: string, rejection: ConnectionRejection): void {
    const now = this.#clock.monotonic()
    for (const [key, at] of this.#reportedAt) if (now - at >= REPORT_INTERVAL_MS) this.#reportedAt.delete(key)
    const key = `${rejection.byThem} ${host} ${rejection.code}`
    if (this.#reportedAt.has(key) || this.#reportedAt.size >= REPORTS_MAX) return
    this.#reportedAt.set(key, now)
    this.#report(rejection)
  }
}

/** Returns undefined for a temporary reason, which is not reported. */
function codeOf(reason: RejectionReason): ConnectionRejectionCode | undefined {
  switch (reason) {
    case 'version':
      return 'OTHER_VERSION'
    case 'mesh':
      return 'OTHER_MESH'
    case 'secret':
      return 'SECRET_DIFFERS'
    case 'node in use':
      return 'STORE_ROLLED_BACK'
    // Either node may be the original, so the code must not make a node give up its membership.
    case 'no lease':
      return 'UNREACHABLE'
    case 'not ready':
      return undefined
    default:
      return 'TOKEN_REFUSED'
  }
}

function formatRejection({ address, peer, reason, byThem, version, mesh }: RejectionDetails): string {
  const who = `${address} (node ${peer})`
  const what = byThem ? `${who} rejected this node: ` : `${who} was rejected: `
  switch (reason) {
    case 'version': {
      const [ours, theirs] = [ADMISSION_VERSION, version]
      return `${what}that node uses mesh protocol version ${theirs}, and this node uses version ${ours}. Run the same release of Carillon on both`
    }
    case 'mesh':
      return `${what}that node does not belong to the mesh "${mesh}". Check the address, and mesh.name on both nodes`
    case 'secret':
      return `${what}the secrets for the mesh "${mesh}" differ. Start both nodes with the same secret, or join with a token`
    case 'node in use':
      return `${what}another running node has the same node key, so the data directory is a copy`
    case 'no lease':
      return `${what}the two nodes do not hold slots in the same database. One node has just lost its slot, or runs on a copy of the database. Remove the original's addresses from the \`join\` option of a copy`
    case 'token expired':
      return `${what}the join token has expired. Run \`carillon token\` on a member to create a new token`
    case 'token used':
      return `${what}the single-use join token has already been used. Run \`carillon token\` on a member to create a new token`
    case 'token unknown':
      return `${what}the join token was issued by another node, or before the mesh secret changed. Run \`carillon token\` on a member to create a new token`
    default:
      return what
  }
}
