/**
 * One node's state of a mesh-wide freeze (model/task/controls/freeze.ts). Each node stores the state on its own disk, because a
 * node that starts during a partition could not read a shared setting. A freeze or thaw is broadcast. The state also
 * travels in clock responses (engine/mesh/peers/peer-status.ts), so it needs no messages of its own otherwise.
 *
 * Invariant: once `progress` reports `isStill`, no run is dispatched until the freeze ends.
 *
 * - A node syncs a freeze before confirming it, and reads the stored state at startup.
 * - A new member starts no runs until an existing member sends it the state or an operator thaws the mesh.
 *   That wait is stored atomically with the admission, so it survives a crash.
 * - All nodes are queried twice. A member that the second round misses was admitted after all members knew of the
 *   freeze.
 *
 * Tested by test/testing/operations/freeze.long.test.ts, test/engine/mesh/freeze.test.ts and the simulator's `freeze` checker.
 */

import { CarillonError, isTransientStoreError } from '../../../errors.ts'
import { toChecksummedJson, tryParseChecksummedJson } from '../../../lib/checksum.ts'
import {
  FREEZE_MS_MAX,
  FREEZE_REASON_LENGTH_MAX,
  type FreezeProgress,
  type FreezeState,
  type FreezeView,
  isFreezeState,
  isLaterFreeze,
  type Thawed,
} from '../../../model/task/controls/freeze.ts'
import type { FreezeCalls, MeshCalls } from '../../../model/wire/calls/mesh-calls.ts'
import type { CallResponses } from '../../../model/wire/calls.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { StoreOp } from '../../../ports/store.ts'
import { FREEZE_KEY } from '../../store/keys.ts'
import type { SharedStore } from '../../store/retrying-store.ts'

type FreezeReport = CallResponses['freeze-state']

interface FreezeParts {
  readonly startupFreeze?: FreezeView | undefined
  readonly clock: Pick<Clock, 'now' | 'monotonic' | 'setTimer'>
  readonly store: () => SharedStore
  /** Returns undefined on a standalone node. */
  readonly mesh: () => Pick<MeshCalls, 'nodes' | 'others'> | undefined
  /** Called when dispatching must stop or may resume. */
  readonly changed: (isFrozen: boolean) => void
  readonly work: () => Pick<FreezeReport, 'atWorkers' | 'handedOut' | 'runs'>
  readonly failed: (error: unknown) => void
}

/** The result of one exchange with all nodes. */
interface ExchangeResult {
  /** The responses of the nodes that confirmed the current state, starting with this node. */
  readonly confirmed: readonly FreezeReport[]
  /** The nodes that did not confirm the current state. */
  readonly silent: readonly string[]
}

export const RUN_IDS_LISTED_MAX = 10
/** The wait for a disk sync. It must be shorter than the querying node's timeout (engine/mesh/peers/fan-out.ts). */
const DISK_SYNC_TIMEOUT_MS = 1500
/** Every new member briefly lacks the freeze state, so only a wait longer than this is reported. */
const STATE_WAIT_WARNING_MS = 5000

/** Stored instead of a state while a new member waits for the mesh's state. */
const UNKNOWN_STATE = 'unknown'

export class Freeze implements FreezeCalls {
  readonly #parts: FreezeParts
  #state: FreezeState | undefined
  /** Resolves with true once the state is synced, or false if the write failed. */
  #lastWrite = Promise.resolve(true)
  /** Whether this node has joined a mesh and has not received its freeze state yet. */
  #awaitsMeshState = false
  /** When this node was admitted, in monotonic ms. */
  #joinedAt = 0
  #isFrozen = false
  #blocksRuns = false

  constructor(parts: FreezeParts) {
    this.#parts = parts
  }

  /** Applies the stored state. A corrupt state is ignored, because the other nodes will send theirs. */
  start(bytes: Uint8Array | undefined): void {
    const state = tryParseChecksummedJson(bytes)
    if (isFreezeState(state)) this.#state = state
    if (state === UNKNOWN_STATE) this.#awaitMeshState()
    this.#applyStartupFreeze()
    this.refresh()
  }

  /** The freeze is stamped with the start of the process, so a later engine of that process does not undo a thaw. */
  #applyStartupFreeze(): void {
    const { startupFreeze: wanted } = this.#parts
    if (wanted === undefined) return
    const { stamp = 0, until = 0, isThawed = false } = this.#state ?? {}
    if (isThawed ? stamp >= wanted.since : until >= wanted.until) return
    this.#persist({ ...wanted, stamp: Math.max(wanted.since, stamp + 1) })
  }

  /** The active freeze, or undefined if the mesh is not frozen. */
  get view(): FreezeView | undefined {
    return this.#isFrozen ? this.latest : undefined
  }

  /** The latest freeze, even if it has ended. Time spent frozen does not count as lateness. */
  get latest(): FreezeView | undefined {
    if (this.#state === undefined) return undefined
    const { since, until, why } = this.#state
    return why === undefined ? { since, until } : { since, until, why }
  }

  /** Re-evaluates whether runs are blocked. Call this after each clock reading, because a freeze expires. */
  refresh(): void {
    const state = this.#state
    this.#isFrozen = state !== undefined && state.isThawed !== true && this.#parts.clock.now() < state.until
    const blocksRuns = this.#isFrozen || this.#awaitsMeshState
    if (blocksRuns === this.#blocksRuns) return
    this.#blocksRuns = blocksRuns
    this.#parts.changed(blocksRuns)
  }

  // --- other nodes

  /** The write that makes a restarted node wait for the mesh's state. */
  get admissionWrite(): StoreOp {
    return { type: 'put', key: FREEZE_KEY, value: toChecksummedJson(UNKNOWN_STATE) }
  }

  /** Blocks runs after this node has joined an existing mesh, until the freeze state arrives. */
  joined(): void {
    this.#awaitMeshState()
    // A write of the earlier state may have followed the admission's batch.
    this.#persist(this.#state)
    this.refresh()
  }

  #awaitMeshState(): void {
    this.#awaitsMeshState = true
    this.#joinedAt = this.#parts.clock.monotonic()
  }

  get awaitsMeshState(): boolean {
    return this.#awaitsMeshState
  }

  /** Whether this node has waited long enough for the mesh's freeze state that users should be warned. */
  get waitsForWord(): boolean {
    return this.#awaitsMeshState && this.#parts.clock.monotonic() - this.#joinedAt >= STATE_WAIT_WARNING_MS
  }

  /** Whether the local state may come from another mesh or from standalone use. Such a state must not spread. */
  get #isStateForeign(): boolean {
    return this.#awaitsMeshState || this.#parts.mesh()?.nodes.length === 0
  }

  /**
   * This node's freeze state, in the form that is attached to its responses to clock queries. `unheard` means that the
   * node does not know the mesh's state yet.
   */
  get word(): Pick<CallResponses['clock'], 'freeze'> {
    if (this.#isStateForeign) return { freeze: 'unheard' }
    return this.#state === undefined ? {} : { freeze: this.#state }
  }

  /** Adopts a member's state if it is newer. The first state received after joining always replaces the local state. */
  receiveState(received: unknown): void {
    if (received === 'unheard') return
    const state = isFreezeState(received) ? received : undefined
    const isNewer = this.#awaitsMeshState || (state && isLaterFreeze(state, this.#state))
    this.#awaitsMeshState = false
    if (isNewer === true) {
      this.#persist(state)
      this.#applyStartupFreeze()
    }
    this.refresh()
  }

  /** Merges the caller's state, and responds after the resulting state is synced. */
  async exchange(theirs: FreezeState | undefined): Promise<FreezeReport> {
    if (theirs !== undefined) this.receiveState(theirs)
    const state = this.#isStateForeign ? undefined : this.#state
    const isKept = await this.#awaitSync()
    this.refresh()
    const nodes = this.#parts.mesh()?.nodes ?? []
    return { state, isKept, isFrozen: this.#isFrozen, nodes, ...this.#parts.work() }
  }

  /** Waits for the sync with a timeout, so that an unreachable database cannot block the response to a thaw. */
  async #awaitSync(): Promise<boolean> {
    const { promise: late, resolve } = Promise.withResolvers<false>()
    const timer = this.#parts.clock.setTimer(DISK_SYNC_TIMEOUT_MS, () => resolve(false))
    return Promise.race([this.#lastWrite, late]).finally(() => timer.cancel())
  }

  // --- API calls

  /** Freezes the mesh. An active freeze is never shortened, because its caller relies on the duration. */
  async freeze(forMs: number, why: string | undefined): Promise<FreezeView> {
    if (!(forMs >= 1 && forMs <= FREEZE_MS_MAX) || (why?.length ?? 0) > FREEZE_REASON_LENGTH_MAX)
      throw new CarillonError(
        'INVALID',
        `Cannot freeze: the duration must be at most 30 days, and the reason at most ${FREEZE_REASON_LENGTH_MAX} characters.`,
      )
    // Another node may know of a longer freeze.
    await this.#exchangeWithAll()
    const now = Math.floor(this.#parts.clock.now())
    const before = this.view
    const made = { since: before?.since ?? now, until: now + forMs, why: why ?? before?.why }
    if (before !== undefined && before.until >= made.until) return before
    this.#change(made)
    const view = this.latest as FreezeView
    await this.#exchangeWithAll()
    return view
  }

  /** Ends the freeze. The thaw is stored even if no freeze is known, because an unreachable node may be frozen. */
  async thaw(requestId?: string): Promise<Thawed> {
    await this.#exchangeWithAll()
    const isRepeated = requestId !== undefined && this.#state?.endedBy === requestId
    const thawed = this.#isFrozen || this.#awaitsMeshState || isRepeated
    const { since = 0, until = 0, why } = this.#state ?? {}
    const endedAt = Math.min(until, Math.floor(this.#parts.clock.now()))
    this.#change({ since, until: endedAt, why, isThawed: true, endedBy: thawed ? requestId : undefined })
    return { thawed, silent: (await this.#exchangeWithAll()).silent }
  }

  async progress(): Promise<FreezeProgress> {
    const first = await this.#exchangeWithAll()
    const state = this.#state
    const isQuiet = this.#isFrozen && first.silent.length === 0 && countRunningAttempts(first) === 0
    const last = isQuiet ? await this.#exchangeWithAll() : first
    const { silent } = last
    const running = countRunningAttempts(last)
    const isSame = this.#state === state && last.confirmed.length === first.confirmed.length
    return {
      freeze: this.view ?? null,
      isStill: isQuiet && isSame && this.#isFrozen && silent.length + running === 0,
      running,
      runs: last.confirmed.flatMap(({ runs }) => runs).slice(0, RUN_IDS_LISTED_MAX),
      silent,
    }
  }

  #change(state: Omit<FreezeState, 'stamp'>): void {
    const stamp = Math.max(Math.floor(this.#parts.clock.now()), (this.#state?.stamp ?? 0) + 1)
    this.#awaitsMeshState = false
    this.#persist({ stamp, ...state })
    this.refresh()
  }

  /** The state takes effect before it is synced, so that no run starts while the write is pending. */
  #persist(state: FreezeState | undefined): void {
    const { store, failed } = this.#parts
    this.#state = state
    const value = toChecksummedJson(this.#awaitsMeshState ? UNKNOWN_STATE : (state ?? null))
    const write = (): Promise<void> =>
      store().write([{ type: 'put', key: FREEZE_KEY, value }], { sync: true })
    this.#lastWrite = this.#lastWrite.then(write).then(
      () => true,
      (error: unknown) => {
        if (!isTransientStoreError(error)) failed(error)
        return false
      },
    )
  }

  /** Sends the local state to all nodes and merges their states. */
  async #exchangeWithAll(): Promise<ExchangeResult> {
    const mesh = this.#parts.mesh()
    if (mesh?.nodes.length === 0)
      throw new CarillonError(
        'NOT_OWNER',
        'This node has not joined a mesh yet. Try again, or use another node.',
      )
    const sent = this.#isStateForeign ? undefined : this.#state
    const [own, others] = await Promise.all([this.exchange(undefined), mesh?.others.freezes(sent)])
    const { answers = new Map<string, FreezeReport>(), self = '' } = others ?? {}
    for (const { state } of answers.values()) if (state !== undefined) this.receiveState(state)
    const all = new Map([[self, own], ...answers])
    const confirmsState = ({ state, isKept, isFrozen }: FreezeReport): boolean =>
      isKept &&
      isFrozen === this.#isFrozen &&
      state?.stamp === this.#state?.stamp &&
      state?.until === this.#state?.until
    const confirmed = new Map([...all].filter(([, each]) => confirmsState(each)))
    const named = new Set([self, ...[...all.values()].flatMap(({ nodes }) => nodes)])
    const silent = [...named].filter(node => !confirmed.has(node))
    return { confirmed: [...confirmed.values()], silent }
  }
}

/**
 * Returns the number of running attempts in the mesh, as the larger of two totals. Owners count a run from its
 * dispatch. Workers count it until the handler returns, even after an abort.
 */
function countRunningAttempts({ confirmed }: ExchangeResult): number {
  const sum = (of: (each: FreezeReport) => number): number =>
    confirmed.reduce((total, each) => total + of(each), 0)
  return Math.max(
    sum(({ atWorkers }) => atWorkers),
    sum(({ handedOut }) => handedOut),
  )
}
