/**
 * A forwarder fixture with stub clients and nodes. The test controls range ownership and link failures. The nodes share
 * one request log, so a repeated request has no effect.
 */

import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { Forwarder, type ForwarderOptions } from '../../../src/engine/mesh/peers/forwarder.ts'
import type { LinkResponder, PeerLink } from '../../../src/engine/mesh/peers/links.ts'
import { RejectedRounds, type RetryRound } from '../../../src/engine/requests/call-order.ts'
import type { Client, TaskRequest } from '../../../src/engine/requests/request-router.ts'
import type { ScheduleResults } from '../../../src/engine/requests/schedule.ts'
import { CarillonError } from '../../../src/errors.ts'
import type { Definition } from '../../../src/model/task/definition.ts'

export const DEADLINE_MS = 1000
const LATENCY_MS = 5

interface Asked {
  readonly round: RetryRound
  readonly keys: readonly string[]
  readonly isBatch: boolean
  readonly done: (answer: 'lost' | 'NOT_DURABLE' | Array<CarillonError | undefined>) => void
  readonly isWait?: boolean
}

export class StubLink {
  readonly #bed: ForwarderFixture
  readonly node: string
  readonly pending = new Map<number, Asked>()
  isOpen = true
  isFull = false
  forgotten = 0
  resends = 0
  heard: () => void = () => undefined
  #next = 1
  /** The rejection state of the remote session. */
  readonly #refusalEpochs = new RejectedRounds()

  constructor(bed: ForwarderFixture, node: string) {
    this.#bed = bed
    this.node = node
  }

  schedule(definitions: readonly Definition[], _: number, asker: LinkResponder, round: number): void {
    this.#ask(keysOf(definitions), true, false, asker, round)
  }

  call(request: TaskRequest, asker: LinkResponder, round: number): number {
    return this.#ask([keyOf(request)], false, request.method === 'result', asker, round)
  }

  announceResend(): void {
    this.resends++
  }

  forget(number: number): void {
    if (this.pending.delete(number)) this.forgotten++
  }

  lose(): void {
    this.isOpen = false
    const pending = [...this.pending.values()]
    this.pending.clear()
    for (const { done } of pending) done('lost')
  }

  #ask(
    keys: readonly string[],
    isBatch: boolean,
    isWait: boolean,
    asker: LinkResponder,
    round: number,
  ): number {
    const number = this.#next++
    this.pending.set(number, {
      round: this.#refusalEpochs.at(round),
      keys,
      isBatch,
      isWait,
      done: answer => {
        if (answer === 'lost') asker.lost()
        else if (answer === 'NOT_DURABLE') asker.refused(new CarillonError('NOT_DURABLE', 'too few'))
        else if (isBatch) asker.scheduled(answer, 2)
        else if (answer[0] === undefined) asker.answered('{}')
        else asker.refused(answer[0])
      },
    })
    this.#bed.clock.setTimer(LATENCY_MS, () => this.#arrived(number))
    return number
  }

  #arrived(number: number): void {
    const asked = this.pending.get(number)
    if (asked === undefined || this.#bed.isMute(this.node)) return
    this.heard()
    const results = asked.keys.map(key => this.#bed.carryOut(this.node, key, asked.round, asked.isBatch))
    if (asked.isWait === true && results[0] === undefined && !this.#bed.ends) return
    this.#bed.clock.setTimer(LATENCY_MS, () => {
      if (!this.pending.delete(number)) return
      asked.done(results)
    })
  }
}

/** A client that records its responses by call number. */
export class StubClient implements Client {
  readonly answers = new Map<number, Array<ReadonlyArray<CarillonError | undefined>>>()

  scheduled(call: number, results: ScheduleResults, count: number): void {
    const errors = Array.from({ length: count }, (_, i) => {
      const result = results[i]
      return result instanceof CarillonError ? result : undefined
    })
    this.#answered(call, errors)
  }

  answerText(call: number): void {
    this.#answered(call, [undefined])
  }

  refuse(call: number, error: unknown): void {
    this.#answered(call, [error as CarillonError])
  }

  #answered(call: number, results: ReadonlyArray<CarillonError | undefined>): void {
    this.answers.set(call, [...(this.answers.get(call) ?? []), results])
  }
}

export class ForwarderFixture {
  readonly clock = new VirtualClock()
  readonly links = new Map<string, StubLink>()
  /** The owner of each range. 'here' is the local node. */
  readonly owners: Array<string | undefined>
  /** Nodes that do not answer. */
  readonly mute = new Set<string>()
  /** The live nodes that share a healthy database with the local node. */
  readonly working = new Set<string>()
  /** Nodes that reject new tasks because they are closing. */
  readonly closing = new Set<string>()
  /** Nodes whose stores have no room. */
  readonly full = new Set<string>()
  readonly done: string[] = []
  /** For each answered query, the number of changes executed before it. */
  readonly seen = new Map<string, number>()
  readonly #doneSet = new Set<string>()
  readonly forwarder: Forwarder
  isRebalancing = false
  /** Whether awaited runs have finished. If false, `result` calls stay pending. */
  ends = true
  /** The owner hint that nodes include in a rejection. */
  hint: (range: number) => string | undefined = range => this.owners[range]
  known: (range: number) => string | undefined = range => this.owners[range]
  forgottenHere = 0
  rejection: string | undefined

  constructor(
    ranges: number,
    options: Partial<ForwarderOptions> = {},
    databaseOutage?: () => Error | undefined,
  ) {
    this.owners = new Array<string | undefined>(ranges).fill(undefined)
    this.forwarder = new Forwarder(
      {
        isOwnerBusy: () => false,
        isWorking: node => this.working.has(node),
        isRebalancing: () => this.isRebalancing,
        clock: this.clock,
        self: 'here',
        rangeOf: id => Number(id.split('-')[0]),
        isOpen: range => this.owners[range] === 'here',
        nodeFor: range => this.known(range),
        link: node => this.links.get(node) as unknown as PeerLink | undefined,
        router: {
          scheduleHere: (definitions, _, asker, round) => {
            const results = keysOf(definitions).map(key => this.carryOut('here', key, round, true))
            this.clock.setTimer(LATENCY_MS, () => asker.scheduled(results, 2))
          },
          callHere: (asker, _, request, round) => {
            const result = this.carryOut('here', keyOf(request), round)
            if (result === undefined && request.method === 'result' && !this.ends) return
            this.clock.setTimer(LATENCY_MS, () =>
              result === undefined ? asker.answer(0, {}) : asker.refuse(0, result),
            )
          },
        },
        rejection: () => this.rejection,
        databaseOutage,
        forgetHere: () => {
          this.forgottenHere++
        },
      },
      {
        callDeadlineMs: DEADLINE_MS,
        again: { firstMs: 20, maxMs: 100 },
        callsMax: 1e6,
        bytesMax: 1e9,
        ...options,
      },
    )
  }

  open(node: string): StubLink {
    const link = new StubLink(this, node)
    this.links.set(node, link)
    this.forwarder.retryNow()
    return link
  }

  lose(node: string): void {
    const link = this.links.get(node)
    this.links.delete(node)
    link?.lose()
  }

  isMute(node: string): boolean {
    return this.mute.has(node)
  }

  /**
   * Executes or rejects a call. A key is `range-client-task`, optionally followed by `/request`. Query keys end in `?`.
   */
  carryOut(node: string, key: string, round: RetryRound, isNew = false): CarillonError | undefined {
    const range = Number(key.split('-')[0])
    let own: CarillonError | undefined
    if (this.owners[range] !== node)
      own = new CarillonError('NOT_OWNER', `not ${node}`, { owner: this.hint(range) })
    else if (isNew && this.closing.has(node)) own = new CarillonError('CLOSED', `${node} is closing`)
    else if (isNew && this.full.has(node)) own = new CarillonError('STORE_FULL', `${node} has no room`)
    const refusal = key.endsWith('?') ? round.checkQuery(range, own) : round.checkChange(range, own)
    if (refusal !== undefined) return refusal
    if (key.endsWith('?')) this.seen.set(key, this.done.length)
    else if (!this.#doneSet.has(key)) {
      this.#doneSet.add(key)
      this.done.push(key)
    }
    return undefined
  }
}

export function definition(id: string, request?: string): Definition {
  return { id, request, policy: {}, start: 0, end: id.length } as unknown as Definition
}

function keysOf(definitions: readonly Definition[]): string[] {
  return definitions.map(each => {
    const { request } = each as { readonly request?: string }
    return request === undefined ? each.id : `${each.id}/${request}`
  })
}

function keyOf(request: TaskRequest): string {
  const key = 'n' in request ? `${request.id}/${request.n}` : request.id
  return request.method === 'cancel' ? key : `${key}?`
}
