/**
 * Readiness: whether the mesh takes work through this node, and if not, what is missing for that.
 *
 * It does where this store belongs to the mesh, so many nodes are there that a change can be acknowledged, and somebody can be
 * asked about most ranges. Not about all: ranges change hands at any time, and a call about one of those is asked again by the forwarder.
 * Only at the start calls wait for a while until there is somebody for all: after all nodes were down each takes its ranges when it comes back, and
 * programs schedule first what has ids, in ranges of any of them.
 *
 * The reason is for people who start a mesh: how many nodes are expected, and of each address why nobody was reached there.
 */

import { shortNode } from '../../lib/text.ts'
import { waitUntil } from '../../lib/try-again.ts'
import type { CallAnswers } from '../../model/wire/calls.ts'
import type { Clock } from '../../ports/clock.ts'
import type { DialFailure } from '../../ports/network.ts'

/** Membership, as far as it says who is there. */
export interface Belonging {
  readonly isAdmitted: boolean
  readonly meshId: string | undefined
  readonly quorum: number
  readonly founding: { readonly expect: number; readonly here: number } | undefined
  readonly view: {
    readonly stores: ReadonlyArray<{
      readonly node: string
      readonly state: string
      readonly addresses: readonly string[]
    }>
  }
}

interface ReadinessParts {
  readonly clock: Clock
  readonly membership: Belonging
  readonly ranges: number
  /** Somebody can be asked about the range now. */
  readonly isServed: (range: number) => boolean
  /** Default: by its id. */
  readonly nameOf?: (node: string) => string
  /** Why other members do not take this store for one of theirs. */
  readonly disowned: () => Iterable<string>
  /** Why living members do not let this one in. */
  readonly rejection: () => string | undefined
}

interface ReadinessOptions {
  readonly join: readonly string[]
  /** So long each address has to let nobody in before it counts that nobody will, ms. */
  readonly rejectionMs: number
  /** Other nodes take the places of those that are away. */
  readonly isAdoptable?: boolean | undefined
}

interface NetworkRefusal {
  readonly code: string
  readonly line: string
}

interface Told extends NetworkRefusal {
  readonly byThem: boolean
  readonly at: number
}

/** How often it is looked while somebody waits, ms. */
const LOOK_MS = 25
/** How long calls wait at the start for an owner of each range, once most have one, ms: as long as each call does later. */
const ALL_MS = 10_000
/** Where another node goes on in the place of one that is away, which takes some seconds, and on a busy machine more. */
const ADOPTED_MS = 60_000
/** Most addresses of which it is known why nobody was reached, and most that are named at once. */
const ADDRESSES_MAX = 256
const NAMED_MAX = 10
/** In a mesh of two stores one copy is enough, as one down must not stop the other. */
const PAIR = 2

export class Readiness {
  readonly #parts: ReadinessParts
  readonly #options: ReadinessOptions
  /** By address: how the last dial failed. */
  readonly #failures = new Map<string, DialFailure>()
  /** The latest of each kind. */
  readonly #refusals = new Map<string, Told>()
  /** Since when nobody lets this node in anywhere, monotonic ms. */
  #rejectedSince: number | undefined
  /** Since when most ranges have somebody who can be asked, monotonic ms. */
  #mostSince: number | undefined
  /** All had, or that took too long. */
  #hasBegun = false
  /** One for each call that waits: Node warns of a signal with many listeners. */
  readonly #waits = new Set<AbortController>()
  #isStopped = false

  constructor(parts: ReadinessParts, options: ReadinessOptions) {
    this.#parts = parts
    this.#options = options
  }

  // --- what the network tells

  connected(address: string | undefined): void {
    if (address === undefined) return
    this.#failures.delete(address)
    this.#rejectedSince = undefined
  }

  dialFailed(address: string, why: DialFailure): void {
    if (this.#failures.size < ADDRESSES_MAX || this.#failures.has(address)) this.#failures.set(address, why)
    if (!this.#isShutOut) this.#rejectedSince = undefined
    else this.#rejectedSince ??= this.#parts.clock.monotonic()
  }

  /** This node was not let in there (`byThem`), or another one here. */
  refused(code: string, line: string, byThem: boolean): void {
    this.#refusals.set(`${byThem} ${code}`, { code, line, byThem, at: this.#parts.clock.monotonic() })
  }

  /** Why somebody was not let in, as long as that goes on. */
  get refusals(): readonly NetworkRefusal[] {
    const since = this.#parts.clock.monotonic() - TOLD_MS
    for (const [key, { at }] of this.#refusals) if (at < since) this.#refusals.delete(key)
    const isMember = this.#parts.membership.isAdmitted && this.#parts.rejection() === undefined
    return [...this.#refusals.values()]
      .filter(({ byThem }) => !byThem || !isMember)
      .map(({ code, line }) => ({ code, line }))
  }

  // --- what it comes to

  /** What is missing; undefined: the mesh takes work. */
  get missing(): string | undefined {
    const { membership, ranges } = this.#parts
    const { isAdmitted, quorum, view, founding } = membership
    if (!isAdmitted) {
      return `${entryText(membership, founding)}${this.#reasons(this.#options.join)}`
    }
    const rejection = this.#parts.rejection()
    if (rejection !== undefined)
      return `this node starts no runs because it cannot join the other members: ${rejection}`
    const { stores } = view
    const away = stores.filter(({ state }) => state !== 'live')
    const live = stores.length - away.length
    const needed = stores.length === PAIR ? 1 : quorum
    if (live < needed) {
      const names = away.slice(0, NAMED_MAX).map(({ node }) => (this.#parts.nameOf ?? shortNode)(node))
      const addresses = away.flatMap(each => each.addresses)
      return `only ${live} of ${stores.length} nodes ${isOrAre(live)} reachable, but ${needed} ${isOrAre(needed)} required. Unreachable: ${names.join(', ')}${this.#reasons(addresses)}`
    }
    const unserved = this.#unserved
    return 2 * unserved < ranges ? undefined : unservedText(unserved, ranges)
  }

  get #unserved(): number {
    const { ranges, isServed } = this.#parts
    let unserved = 0
    for (let range = 0; range < ranges; range++) if (!isServed(range)) unserved++
    return unserved
  }

  /** What calls wait for. */
  get #missingToBegin(): string | undefined {
    const { missing } = this
    if (this.#hasBegun || missing !== undefined) return missing
    const { clock, ranges } = this.#parts
    const unserved = this.#unserved
    this.#mostSince ??= clock.monotonic()
    const patienceMs = this.#options.isAdoptable === true ? ADOPTED_MS : ALL_MS
    this.#hasBegun = unserved === 0 || clock.monotonic() - this.#mostSince >= patienceMs
    return this.#hasBegun ? undefined : unservedText(unserved, ranges)
  }

  /** Answers as soon as the mesh takes work, or nobody lets this node in; at the latest after `waitMs`. */
  async when(waitMs: number): Promise<CallAnswers['ready']> {
    const isOver = (): boolean => this.#missingToBegin === undefined || this.#isRefusedForGood
    const wait = new AbortController()
    this.#waits.add(wait)
    const forMs = this.#isStopped ? 0 : waitMs
    await waitUntil(this.#parts.clock, isOver, { pauseMs: LOOK_MS, forMs, signal: wait.signal })
    this.#waits.delete(wait)
    const missing = this.#missingToBegin ?? null
    return { ready: missing === null, missing, isShutOut: this.#isRefusedForGood }
  }

  /** Nobody waits any longer. */
  stop(): void {
    this.#isStopped = true
    for (const wait of this.#waits) wait.abort()
  }

  /** Everywhere somebody is who does not let this node in, and has said why: that does not pass by itself. */
  get #isShutOut(): boolean {
    const { join } = this.#options
    if (this.#parts.rejection() !== undefined) return true
    if (this.#parts.membership.meshId !== undefined || join.length === 0) return false
    return join.every(address => this.#failures.get(address) === 'rejected')
  }

  get #isRefusedForGood(): boolean {
    if (this.#rejectedSince === undefined || !this.#isShutOut) return false
    if (this.refusals.length === 0) return false
    return this.#parts.clock.monotonic() - this.#rejectedSince >= this.#options.rejectionMs
  }

  /** Of each address why nobody was reached there, and what those said who let nobody in. */
  #reasons(addresses: readonly string[]): string {
    const texts = [...new Set(addresses)].flatMap(address => {
      const why = this.#failures.get(address)
      return why === undefined || why === 'rejected' ? [] : [`${address}: ${FAILED[why]}`]
    })
    const named = texts.slice(0, NAMED_MAX)
    if (texts.length > named.length) named.push(`and ${texts.length - named.length} more`)
    // Mostly both sides refuse each other, for one reason.
    for (const { line } of new Map(this.refusals.map(each => [each.code, each])).values()) named.push(line)
    if (!this.#parts.membership.isAdmitted) named.push(...this.#parts.disowned())
    return named.length === 0 ? '' : `; ${named.join('; ')}`
  }
}

const FAILED: Readonly<Record<DialFailure, string>> = {
  refused: 'connection refused',
  unreachable: 'host unreachable',
  timeout: 'connection timed out',
  rejected: 'the remote node rejected the connection',
}

function entryText({ meshId }: Belonging, founding: Belonging['founding']): string {
  if (meshId !== undefined) return 'the other nodes have not accepted this node back into the mesh'
  if (founding === undefined)
    return 'this node has not joined a mesh yet (to bootstrap a new mesh, set `expect` to the number of nodes on every node)'
  const { expect, here } = founding
  return `waiting to bootstrap the mesh: ${here} of ${expect} expected nodes ${isOrAre(here)} connected`
}

function unservedText(count: number, ranges: number): string {
  return `the nodes are connected, but are still dividing up the tasks (${count} of ${ranges} hash ranges are unassigned)`
}

function isOrAre(count: number): string {
  return count === 1 ? 'is' : 'are'
}

// --- Cut off, or rejected: a member that reaches no other goes on alone, as they may all be dead. One that living members do not
// let in, for its secret or the mesh's name, knows that they own its tasks, and begins nothing.
//
// Members refuse each other, so each has to see which of them is out: the one with fewer members on its side than refuse it. Of
// as many, it is the one that has not been connected with the other since it started, as a secret changes with a start only.

interface MeshRejectionParts {
  readonly clock: Clock
  readonly self: string
  /** Members rejected for their version, with the reason. They cannot stand down, so they win a tie. */
  readonly unsupported?: ReadonlyMap<string, string>
  readonly membership: {
    readonly meshId: string | undefined
    readonly view: { readonly stores: ReadonlyArray<{ readonly node: string }> }
  }
}

interface Refusal {
  readonly line: string
  readonly at: number
}

const CODES: ReadonlySet<string> = new Set(['SECRET_DIFFERS', 'OTHER_MESH'])
/** The network tells of a refusal again each minute, as long as it goes on. */
export const TOLD_MS = 150_000
/** Most nodes whose refusals are kept: they may be no members. */
const KEPT_MAX = 256

export class MeshRejection {
  readonly #parts: MeshRejectionParts
  readonly #connected = new Set<string>()
  /** Members that were connected since this process started, and are not now. */
  readonly #met = new Set<string>()
  /** By node: the latest, here or there. */
  readonly #refusals = new Map<string, Refusal>()
  #last: string | undefined

  constructor(parts: MeshRejectionParts) {
    this.#parts = parts
  }

  connected(node: string): void {
    this.#connected.add(node)
    this.#refusals.delete(node)
  }

  disconnected(node: string): void {
    this.#connected.delete(node)
    if (this.#parts.membership.view.stores.some(each => each.node === node)) this.#met.add(node)
  }

  /** Somebody did not let this node in, whoever it is. */
  told(line: string): void {
    this.#last = line
  }

  /** This node and that one are not connected, as one of them does not let the other in. */
  refused(code: string, line: string, byThem: boolean, node: string): void {
    if (byThem) this.told(line)
    if (!CODES.has(code) || this.#connected.has(node)) return
    if (this.#refusals.size < KEPT_MAX || this.#refusals.has(node))
      this.#refusals.set(node, { line, at: this.#parts.clock.monotonic() })
  }

  /** Why this node is in no mesh now; undefined: it is in one, or nobody has said why not. */
  get why(): string | undefined {
    return this.#parts.membership.meshId === undefined ? this.#last : this.asMember
  }

  /** Why living members of its mesh shut this one out; undefined: they do not. */
  get asMember(): string | undefined {
    const { clock, self, membership, unsupported } = this.#parts
    const since = clock.monotonic() - TOLD_MS
    for (const [node, { at }] of this.#refusals) if (at < since) this.#refusals.delete(node)
    if (this.#refusals.size + (unsupported?.size ?? 0) === 0) return undefined
    let more = 0
    let losesTie = false
    let line: string | undefined
    for (const { node } of membership.view.stores) {
      const refusal = this.#refusals.get(node)
      if (unsupported?.has(node) === true) {
        more++
        losesTie = true
        line = unsupported.get(node)
      } else if (node === self || this.#connected.has(node)) more--
      else if (refusal !== undefined) {
        more++
        losesTie ||= !this.#met.has(node)
        line = refusal.line
      }
    }
    return more > 0 || (more === 0 && losesTie) ? line : undefined
  }
}
