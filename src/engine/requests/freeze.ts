/**
 * One node's state of a mesh-wide freeze (model/task/freeze.ts). Each node stores the state on its own disk, because a
 * node that starts during a partition could not read a shared setting. A freeze or thaw is broadcast. The state also
 * travels in clock responses (engine/mesh/peers/clock-skew.ts), so it needs no messages of its own otherwise.
 *
 * Invariant: once `progress` reports `isStill`, no run is dispatched until the freeze ends.
 *
 * - A node syncs a freeze before confirming it, and reads the stored state at startup.
 * - A new member starts no runs until an existing member sends it the state or an operator thaws the mesh.
 * - All nodes are queried twice. A member that the second round misses was admitted after all members knew of the
 *   freeze.
 *
 * Tested by test/testing/freeze.test.ts, test/engine/mesh/freeze.test.ts and the simulator's `freeze` checker.
 */

import { CarillonError, isPassing } from '../../errors.ts'
import { readable, utf8Of } from '../../lib/bytes.ts'
import { openBytes, sealJson } from '../../lib/checksum.ts'
import {
  FREEZE_MS_MAX,
  type FreezeProgress,
  type FreezeState,
  type FreezeView,
  isFreezeState,
  isLaterFreeze,
  type Thawed,
  WHY_LENGTH_MAX,
} from '../../model/task/freeze.ts'
import type { CallAnswers, FreezeCalls, MeshCalls } from '../../model/wire/calls.ts'
import type { Clock } from '../../ports/clock.ts'
import { FREEZE_KEY } from '../store/keys.ts'
import type { SharedStore } from '../store/retrying-store.ts'

type Told = CallAnswers['freeze-state']

interface FreezeParts {
  readonly clock: Pick<Clock, 'now' | 'monotonic' | 'setTimer'>
  readonly store: () => SharedStore
  /** Returns undefined on a standalone node. */
  readonly mesh: () => Pick<MeshCalls, 'nodes' | 'others'> | undefined
  /** Called when dispatching must stop or may resume. */
  readonly changed: (isFrozen: boolean) => void
  readonly work: () => Pick<Told, 'atWorkers' | 'handedOut' | 'runs'>
  readonly failed: (error: unknown) => void
}

/** The result of one exchange with all nodes. */
interface Round {
  /** The responses of the nodes that confirmed the current state, starting with this node. */
  readonly told: readonly Told[]
  readonly silent: readonly string[]
}

export const RUNS_NAMED_MAX = 10
/** The wait for a disk sync. It must be shorter than the querying node's timeout (engine/mesh/peers/fan-out.ts). */
const SYNC_MS = 1500
/** Every new member briefly lacks the freeze state, so only a wait longer than this is reported. */
const UNHEARD_MS = 5000

export class Freeze implements FreezeCalls {
  readonly #parts: FreezeParts
  #state: FreezeState | undefined
  /** Resolves with true once the state is synced, or false if the write failed. */
  #written = Promise.resolve(true)
  /** Whether this node has joined a mesh and has not received its freeze state yet. */
  #isUnheard = false
  /** When this node was admitted, in monotonic ms. */
  #joinedAt = 0
  #isOn = false
  #isShut = false

  constructor(parts: FreezeParts) {
    this.#parts = parts
  }

  /** Loads the stored state. A corrupt state is ignored, because the other nodes will send theirs. */
  async start(): Promise<void> {
    const [bytes] = await this.#parts.store().getMany([FREEZE_KEY])
    const state: unknown = bytes && readable(() => JSON.parse(utf8Of(openBytes(bytes))))
    if (isFreezeState(state)) this.#state = state
    this.look()
  }

  /** The active freeze, or undefined if the mesh is not frozen. */
  get view(): FreezeView | undefined {
    return this.#isOn ? this.latest : undefined
  }

  /** The latest freeze, even if it has ended. Time spent frozen does not count as lateness. */
  get latest(): FreezeView | undefined {
    if (this.#state === undefined) return undefined
    const { since, until, why } = this.#state
    return why === undefined ? { since, until } : { since, until, why }
  }

  /** Re-evaluates whether runs are blocked. Call this after each clock reading, because a freeze expires. */
  look(): void {
    const state = this.#state
    this.#isOn = state !== undefined && state.isThawed !== true && this.#parts.clock.now() < state.until
    const isShut = this.#isOn || this.#isUnheard
    if (isShut === this.#isShut) return
    this.#isShut = isShut
    this.#parts.changed(isShut)
  }

  // --- other nodes

  /** Blocks runs after this node has joined an existing mesh, until the freeze state arrives. */
  joined(): void {
    this.#isUnheard = true
    this.#joinedAt = this.#parts.clock.monotonic()
    this.look()
  }

  get isUnheard(): boolean {
    return this.#isUnheard
  }

  get waitsForWord(): boolean {
    return this.#isUnheard && this.#parts.clock.monotonic() - this.#joinedAt >= UNHEARD_MS
  }

  /** Whether the local state may come from another mesh or from standalone use. Such a state must not spread. */
  get #isStranger(): boolean {
    return this.#isUnheard || this.#parts.mesh()?.nodes.length === 0
  }

  /** The freeze field of this node's clock responses. */
  get word(): Pick<CallAnswers['clock'], 'freeze'> {
    if (this.#isStranger) return { freeze: 'unheard' }
    return this.#state === undefined ? {} : { freeze: this.#state }
  }

  /** Adopts a member's state if it is newer. The first state received after joining always replaces the local state. */
  heard(word: unknown): void {
    if (word === 'unheard') return
    const state = isFreezeState(word) ? word : undefined
    const isNews = this.#isUnheard ? state !== this.#state : state && isLaterFreeze(state, this.#state)
    this.#isUnheard = false
    if (isNews === true) this.#keep(state)
    this.look()
  }

  /** Merges the caller's state, and responds after the resulting state is synced. */
  async exchange(theirs: FreezeState | undefined): Promise<Told> {
    if (theirs !== undefined) this.heard(theirs)
    const state = this.#isStranger ? undefined : this.#state
    const isKept = await this.#keptSoon()
    this.look()
    const nodes = this.#parts.mesh()?.nodes ?? []
    return { state, isKept, isFrozen: this.#isOn, nodes, ...this.#parts.work() }
  }

  /** Waits for the sync with a timeout, so that an unreachable database cannot block the response to a thaw. */
  async #keptSoon(): Promise<boolean> {
    const { promise: late, resolve } = Promise.withResolvers<false>()
    const timer = this.#parts.clock.setTimer(SYNC_MS, () => resolve(false))
    return Promise.race([this.#written, late]).finally(() => timer.cancel())
  }

  // --- API calls

  /** Freezes the mesh. An active freeze is never shortened, because its caller relies on the duration. */
  async freeze(forMs: number, why: string | undefined): Promise<FreezeView> {
    if (!(forMs >= 1 && forMs <= FREEZE_MS_MAX) || (why?.length ?? 0) > WHY_LENGTH_MAX)
      throw new CarillonError(
        'INVALID',
        `Cannot freeze: the duration must be at most 30 days, and the reason at most ${WHY_LENGTH_MAX} characters.`,
      )
    // Another node may know of a longer freeze.
    await this.#round()
    const now = Math.floor(this.#parts.clock.now())
    const before = this.view
    const made = { since: before?.since ?? now, until: now + forMs, why: why ?? before?.why }
    if (before !== undefined && before.until >= made.until) return before
    this.#change(made)
    const view = this.latest as FreezeView
    await this.#round()
    return view
  }

  /** Ends the freeze. The thaw is stored even if no freeze is known, because an unreachable node may be frozen. */
  async thaw(): Promise<Thawed> {
    await this.#round()
    const thawed = this.#isOn || this.#isUnheard
    const { since = 0, until = 0, why } = this.#state ?? {}
    this.#change({ since, until: Math.min(until, Math.floor(this.#parts.clock.now())), why, isThawed: true })
    return { thawed, silent: (await this.#round()).silent }
  }

  async progress(): Promise<FreezeProgress> {
    const first = await this.#round()
    const state = this.#state
    const isQuiet = this.#isOn && first.silent.length === 0 && runningIn(first) === 0
    const last = isQuiet ? await this.#round() : first
    const { silent } = last
    const running = runningIn(last)
    const isSame = this.#state === state && last.told.length === first.told.length
    return {
      freeze: this.view ?? null,
      isStill: isQuiet && isSame && this.#isOn && silent.length + running === 0,
      running,
      runs: last.told.flatMap(({ runs }) => runs).slice(0, RUNS_NAMED_MAX),
      silent,
    }
  }

  #change(state: Omit<FreezeState, 'stamp'>): void {
    const stamp = Math.max(Math.floor(this.#parts.clock.now()), (this.#state?.stamp ?? 0) + 1)
    this.#isUnheard = false
    this.#keep({ stamp, ...state })
    this.look()
  }

  /** The state takes effect before it is synced, so that no run starts while the write is pending. */
  #keep(state: FreezeState | undefined): void {
    const { store, failed } = this.#parts
    this.#state = state
    const write = (): Promise<void> =>
      store().write([{ type: 'put', key: FREEZE_KEY, value: sealJson(state ?? null) }], { sync: true })
    this.#written = this.#written.then(write).then(
      () => true,
      (error: unknown) => {
        if (!isPassing(error)) failed(error)
        return false
      },
    )
  }

  /** Sends the local state to all nodes and merges their states. */
  async #round(): Promise<Round> {
    const mesh = this.#parts.mesh()
    if (mesh?.nodes.length === 0)
      throw new CarillonError(
        'NOT_OWNER',
        'This node has not joined a mesh yet. Try again, or use another node.',
      )
    const sent = this.#isStranger ? undefined : this.#state
    const [own, others] = await Promise.all([this.exchange(undefined), mesh?.others.freezes(sent)])
    const { answers = new Map<string, Told>(), self = '' } = others ?? {}
    for (const { state } of answers.values()) if (state !== undefined) this.heard(state)
    const all = new Map([[self, own], ...answers])
    const hasIt = ({ state, isKept, isFrozen }: Told): boolean =>
      isKept &&
      isFrozen === this.#isOn &&
      state?.stamp === this.#state?.stamp &&
      state?.until === this.#state?.until
    const told = new Map([...all].filter(([, each]) => hasIt(each)))
    const named = new Set([self, ...[...all.values()].flatMap(({ nodes }) => nodes)])
    const silent = [...named].filter(node => !told.has(node))
    return { told: [...told.values()], silent }
  }
}

/**
 * Counts running attempts from both sides. The owner counts a run from dispatch, and the worker counts it until the
 * handler returns, even after an abort.
 */
function runningIn({ told }: Round): number {
  const sum = (of: (each: Told) => number): number => told.reduce((total, each) => total + of(each), 0)
  return Math.max(
    sum(({ atWorkers }) => atWorkers),
    sum(({ handedOut }) => handedOut),
  )
}
