/**
 * Simulates members that agree on epochs over faulty disks and a faulty network. It checks that each epoch has one
 * holder, and that the holder learns every commit of earlier epochs.
 */

import { SeededRandom } from '../../../sim/seeded-random.ts'
import { SimulatedDisk, SimulatedStore } from '../../../sim/simulated-store.ts'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { EpochService, type EpochServiceOptions } from '../../../src/protocols/consensus/epoch-service.ts'
import type { CommitWatermarks, EpochResult, EpochStep } from '../../../src/protocols/consensus/epochs.ts'
import { firstVotersOf } from '../../../src/protocols/consensus/voter-selection.ts'

export const OPTIONS: EpochServiceOptions = {
  electionMs: 1500,
  heartbeatMs: 500,
  entriesMax: 100,
  logMax: 20,
  restAfterMs: 5000,
  restMs: 60_000,
  copyMs: 2000,
  askAgainMs: 300,
}

interface Node {
  readonly id: string
  readonly disk: SimulatedDisk
  store: SimulatedStore
  service: EpochService | undefined
  boot: number
}

/** The holder and the committed marks of each epoch of one range. */
interface Truth {
  readonly holders: Map<number, string>
  readonly committed: Array<{ readonly epoch: number; readonly actor: string; readonly n: number }>
}

export class EpochWorld {
  readonly clock = new VirtualClock({ loopEvery: 64 })
  readonly random: SeededRandom
  readonly nodes = new Map<string, Node>()
  readonly cuts = new Set<string>()
  /** The members that have left permanently. */
  readonly gone = new Set<string>()
  lossRate = 0
  /** The share of messages that take up to 500 ms. */
  delayRate = 0.02
  readonly #truth = new Map<number, Truth>()
  readonly #founders: readonly string[]
  answered = 0
  /** The number of messages sent. */
  sent = 0

  constructor(seed: number, count: number) {
    this.random = new SeededRandom(seed)
    this.#founders = Array.from({ length: count }, (_, i) => idOf(i))
    for (const id of this.#founders) this.join(id)
  }

  join(id: string): Node {
    const disk = new SimulatedDisk({ clock: this.clock, random: this.random })
    const node: Node = { id, disk, store: new SimulatedStore(disk), service: undefined, boot: 0 }
    this.nodes.set(id, node)
    return node
  }

  async boot(id: string): Promise<void> {
    const node = this.of(id)
    node.store = new SimulatedStore(node.disk)
    node.boot++
    const boot = node.boot
    await node.store.open()
    const service = new EpochService(
      {
        clock: this.clock,
        random: this.random,
        store: node.store,
        self: id,
        stores: () =>
          [...this.nodes.keys()]
            .filter(each => !this.gone.has(each))
            .map(store => {
              const { service, boot } = this.of(store)
              const isLive = service !== undefined || store === id
              return { store, boot, zone: '', isLive, isConnected: isLive, isGone: false }
            }),
        copies: () => 3,
        hasHealthyDatabase: () => false,
        firstVoters: () => firstVotersOf(this.#founders),
        send: (to, bytes) => this.#send(id, to, bytes),
        forked: () => {
          throw new Error(`the commits of ${id} conflict with the leader's log`)
        },
        failed: error => {
          throw error
        },
      },
      OPTIONS,
    )
    await service.group.open()
    service.group.wake()
    if (node.boot === boot) node.service = service
    for (const each of this.up) each.service?.viewChanged()
  }

  async start(): Promise<void> {
    const all = Promise.all([...this.nodes.keys()].map(id => this.boot(id)))
    await this.clock.advanceBy(100)
    await all
  }

  crash(id: string): void {
    const node = this.of(id)
    node.service?.stop()
    node.service = undefined
    node.boot++
    node.disk.crash()
    for (const each of this.up) each.service?.viewChanged()
  }

  get up(): Node[] {
    return [...this.nodes.values()].filter(({ service }) => service !== undefined)
  }

  get leader(): string | undefined {
    return this.up.find(({ service }) => service?.group.isReadyLeader)?.id
  }

  of(id: string): Node {
    return this.nodes.get(id) as Node
  }

  #send(from: string, to: string, bytes: Uint8Array): void {
    this.sent++
    if (this.cuts.has(`${from}>${to}`) || this.random.float() < this.lossRate) return
    const copy = bytes.slice()
    const boot = this.of(to).boot
    this.clock.setTimer(0.2 + this.random.float() * (this.random.float() < this.delayRate ? 500 : 3), () => {
      const node = this.of(to)
      if (node.boot === boot) node.service?.receive(from, copy)
    })
  }

  ask(id: string, steps: readonly EpochStep[], done: (answers: readonly EpochResult[]) => void): void {
    this.of(id).service?.ask(steps, answers => {
      this.answered++
      for (const [i, answer] of answers.entries()) this.#judge(steps[i] as EpochStep, answer)
      done(answers)
    })
  }

  #judge(step: EpochStep, { ok, epoch, marks, range }: EpochResult): void {
    if (!ok) return
    const truth: Truth = this.#truth.get(range) ?? { holders: new Map(), committed: [] }
    this.#truth.set(range, truth)
    if (step.kind === 'commit') for (const [actor, n] of step.marks) truth.committed.push({ epoch, actor, n })
    if (step.kind !== 'acquire') return
    const holder = truth.holders.get(epoch)
    if (holder !== undefined && holder !== step.holder)
      throw new Error(`epoch ${epoch} of range ${range} has two holders: ${holder} and ${step.holder}`)
    truth.holders.set(epoch, step.holder)
    for (const each of truth.committed)
      if (each.epoch < epoch && (marks.get(each.actor) ?? 0) < each.n)
        throw new Error(`the holder of ${epoch} does not know ${each.actor} ${each.n} of ${each.epoch}`)
  }
}

export function idOf(i: number): string {
  return (i + 1).toString(16).padStart(32, '0')
}

/** Returns the holder and actor ID for one boot of a member. */
export function startOf(id: string, boot: number): string {
  return `${id.slice(-8)}${boot.toString(16).padStart(8, '0')}`
}

export function marksOf(actor: string, n: number): CommitWatermarks {
  return new Map([[actor, n]])
}
