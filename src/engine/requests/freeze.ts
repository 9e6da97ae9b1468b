/**
 * The freeze of a mesh, as one node has it (model/task/freeze.ts). It is no shared setting, as a node that starts behind a cut could not ask for that:
 * each node keeps it on its own disk. Whoever freezes or thaws tells all nodes at once, and they tell each other with their clocks, which are
 * compared whenever two meet, and before anything begins (engine/mesh/peers/clock-skew.ts). So a mesh that never freezes says nothing more for it.
 *
 * Invariant: once `progress` has said that the mesh is still, no run is handed out before the freeze ends. So
 * - a node confirms a freeze only after it has synced it, and reads it before it starts;
 * - a store that joins starts nothing until a member has told it how things are, or, where none of those lives, an operator has thawed;
 * - all nodes are asked twice: a store that the second round does not name was admitted when each member knew of the freeze.
 *
 * Noticed by: test/testing/freeze.test.ts, test/engine/mesh/freeze.test.ts, and the judge `freeze` of the simulator.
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
  /** Undefined: the node is alone. */
  readonly mesh: () => Pick<MeshCalls, 'nodes' | 'others'> | undefined
  /** Nothing is to be handed out from now on, or again. */
  readonly changed: (isFrozen: boolean) => void
  readonly work: () => Pick<Told, 'atWorkers' | 'handedOut' | 'runs'>
  readonly failed: (error: unknown) => void
}

/** What all nodes said to one state. */
interface Round {
  /** Of those that have it, this node first. */
  readonly told: readonly Told[]
  readonly silent: readonly string[]
}

export const RUNS_NAMED_MAX = 10
/** Less than other nodes wait for the answer (engine/mesh/peers/fan-out.ts), ms. */
const SYNC_MS = 1500
/** Each store that joins is unheard for a moment: only a longer wait is told of, ms. */
const UNHEARD_MS = 5000

export class Freeze implements FreezeCalls {
  readonly #parts: FreezeParts
  #state: FreezeState | undefined
  /** The state is synced, once this has resolved with true. */
  #written = Promise.resolve(true)
  /** This store has joined a mesh, and no member has told it yet. */
  #isUnheard = false
  /** Monotonic ms. */
  #joinedAt = 0
  #isOn = false
  #isShut = false

  constructor(parts: FreezeParts) {
    this.#parts = parts
  }

  /** One that can't be read counts as none: the other nodes have it. */
  async start(): Promise<void> {
    const [bytes] = await this.#parts.store().getMany([FREEZE_KEY])
    const state: unknown = bytes && readable(() => JSON.parse(utf8Of(openBytes(bytes))))
    if (isFreezeState(state)) this.#state = state
    this.look()
  }

  /** Undefined: the mesh is not frozen now. */
  get view(): FreezeView | undefined {
    return this.#isOn ? this.latest : undefined
  }

  /** Also one that is over: nothing is late for the time that it took. */
  get latest(): FreezeView | undefined {
    if (this.#state === undefined) return undefined
    const { since, until, why } = this.#state
    return why === undefined ? { since, until } : { since, until, why }
  }

  /** To be called whenever the clock was read anew. */
  look(): void {
    const state = this.#state
    this.#isOn = state !== undefined && state.isThawed !== true && this.#parts.clock.now() < state.until
    const isShut = this.#isOn || this.#isUnheard
    if (isShut === this.#isShut) return
    this.#isShut = isShut
    this.#parts.changed(isShut)
  }

  // --- other nodes

  /** This store was admitted to a mesh that others have founded. */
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

  /** What it has may be of another mesh, or of its time alone: nobody is to take that. */
  get #isStranger(): boolean {
    return this.#isUnheard || this.#parts.mesh()?.nodes.length === 0
  }

  /** What this node says with its clock. */
  get word(): Pick<CallAnswers['clock'], 'freeze'> {
    if (this.#isStranger) return { freeze: 'unheard' }
    return this.#state === undefined ? {} : { freeze: this.#state }
  }

  /** What a member has said. Its first word takes the place of what a store knew before it joined. */
  heard(word: unknown): void {
    if (word === 'unheard') return
    const state = isFreezeState(word) ? word : undefined
    const isNews = this.#isUnheard ? state !== this.#state : state && isLaterFreeze(state, this.#state)
    this.#isUnheard = false
    if (isNews === true) this.#keep(state)
    this.look()
  }

  /** Takes the state of the node that asks, and answers when what it has then is on the disk. */
  async exchange(theirs: FreezeState | undefined): Promise<Told> {
    if (theirs !== undefined) this.heard(theirs)
    const state = this.#isStranger ? undefined : this.#state
    const isKept = await this.#keptSoon()
    this.look()
    const nodes = this.#parts.mesh()?.nodes ?? []
    return { state, isKept, isFrozen: this.#isOn, nodes, ...this.#parts.work() }
  }

  /** A database that is away must not keep a thaw from being answered. */
  async #keptSoon(): Promise<boolean> {
    const { promise: late, resolve } = Promise.withResolvers<false>()
    const timer = this.#parts.clock.setTimer(SYNC_MS, () => resolve(false))
    return Promise.race([this.#written, late]).finally(() => timer.cancel())
  }

  // --- users

  /** A freeze that lasts longer stays as it is: whoever asked for it relies on it. */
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

  /** It is written also where nothing is frozen: a node that is silent may be. */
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

  /** It counts at once: a store that waits for its database must not start runs meanwhile. */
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

  /** Tells all nodes the state, and takes what they have. */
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

/** A run of another node counts at its owner from when it is sent, and at its worker until the handler has ended, also after an abort. */
function runningIn({ told }: Round): number {
  const sum = (of: (each: Told) => number): number => told.reduce((total, each) => total + of(each), 0)
  return Math.max(
    sum(({ atWorkers }) => atWorkers),
    sum(({ handedOut }) => handedOut),
  )
}
