/**
 * Two dispatchers joined by a link: `owner` owns the runs, and `helper` executes forwarded runs. The test controls
 * frame delivery. Delivery checks that each run gets at most one outcome and that messages refer only to runs in
 * flight.
 */

import { expect } from 'vitest'
import type { DispatcherHost } from '../../../../src/engine/dispatch/due-run.ts'
import {
  ForwardedRuns,
  type ForwardedRunsOptions,
  type LocalDispatcher,
} from '../../../../src/engine/dispatch/remote/forwarded-runs.ts'
import type { LinkWorker } from '../../../../src/engine/dispatch/remote/forwarding-link.ts'
import type { WorkerConnection } from '../../../../src/engine/dispatch/worker-connection.ts'
import { ByteReader, ByteWriter } from '../../../../src/lib/bytes.ts'
import { readAttemptQuery, readAttemptReport } from '../../../../src/model/wire/attempt-reconciliation.ts'
import { MESSAGE } from '../../../../src/model/wire/frame.ts'
import {
  type Hello,
  type OutcomeKind,
  type OutcomeMessage,
  readOutcome,
  readRun,
} from '../../../../src/model/wire/worker-protocol.ts'
import { DispatcherFixture, type FakeWorker, type TestRun } from '../fixture.ts'

export class ForwardingWorld {
  readonly owner: DispatcherFixture
  readonly helper: DispatcherFixture
  readonly forwardedRuns: ForwardedRuns
  readonly link: LinkWorker
  /** The owner's end of the link, or undefined while disconnected. */
  connection: WorkerConnection<TestRun> | undefined
  /** The helper has not noticed yet that the link is lost. */
  isStale = false
  readonly toOwner: Uint8Array[] = []
  readonly toHelper: Uint8Array[] = []
  readonly ownerWorkers: FakeWorker[] = []
  readonly helperWorkers: FakeWorker[] = []
  /** Runs that reached the helper over the current connection and have no outcome yet. */
  readonly unanswered = new Set<number>()
  /** The hellos that the owner received over the current connection. */
  readonly hellos: Hello[] = []
  readonly outcomes: OutcomeMessage[] = []
  /** The number of outcomes that the owner has received, by kind. */
  readonly answered = new Map<OutcomeKind, number>()
  stirs = 0
  afterTimer = (): void => this.helperTurn()
  /** Answers the helper's queries about its detached attempts. */
  askOwner: (request: { method: string }) => unknown = () => undefined

  constructor(
    options: Partial<ForwardedRunsOptions> = {},
    ownerHost: Partial<DispatcherHost<TestRun>> = {},
    { queueMax = 100_000 }: { readonly queueMax?: number } = {},
  ) {
    this.owner = new DispatcherFixture({}, ownerHost)
    this.owner.claimsAtOnce = true
    this.forwardedRuns = new ForwardedRuns(
      { windowMax: 256, announceMs: 50, ...options },
      {
        clock: {
          monotonic: () => this.helper.clock.monotonic(),
          setTimer: (ms, f) => this.#timer(ms, f),
          defer: f => void this.#timer(0, f),
        },
        node: () => 'helper',
        askOwner: (request, then) => then(this.askOwner(request)),
        dispatcher: () => this.helper.dispatcher as unknown as LocalDispatcher,
        worker: () => 'helper',
        requestTurnEnd: () => void this.stirs++,
      },
    )
    this.helper = new DispatcherFixture(
      { queueMax },
      {},
      { forwarded: this.forwardedRuns as unknown as DispatcherHost<TestRun> },
    )
    this.link = this.forwardedRuns.link('owner')
  }

  #timer(ms: number, callback: () => void): ReturnType<DispatcherFixture['clock']['setTimer']> {
    return this.helper.clock.setTimer(ms, () => {
      callback()
      this.afterTimer()
    })
  }

  /** Opens the link at both ends. */
  open(): void {
    if (this.isStale) this.notice()
    if (this.connection !== undefined) return
    this.connection = this.owner.dispatcher.attach('owner')
    this.link.opened(responded => responded())
  }

  /** Drops the link and all frames in transit. Unless `isNoticed` is set, the helper detects the loss later. */
  cut(isNoticed = true): void {
    if (this.connection === undefined) return
    this.connection.closed()
    this.connection = undefined
    this.toOwner.length = 0
    this.toHelper.length = 0
    this.unanswered.clear()
    this.hellos.length = 0
    this.outcomes.length = 0
    this.isStale = true
    if (isNoticed) this.notice()
  }

  notice(): void {
    this.isStale = false
    this.link.closed()
  }

  ownerTurn(): void {
    this.owner.dispatcher.flush()
    for (const worker of this.ownerWorkers) worker.take()
    const out = new ByteWriter()
    this.connection?.takeOutgoing(out)
    if (out.position > 0) this.toHelper.push(out.take())
  }

  helperTurn(): void {
    this.forwardedRuns.returnUnservedRuns()
    this.helper.dispatcher.flush()
    this.forwardedRuns.flush()
    for (const worker of this.helperWorkers) worker.take()
    const out = new ByteWriter()
    this.link.takeOutgoing(out)
    if (out.position > 0 && this.connection !== undefined) this.toOwner.push(out.take())
  }

  /** Delivers the next frame. Returns false if there is none. */
  deliverToOwner(): boolean {
    const frame = this.toOwner.shift()
    if (frame === undefined || this.connection === undefined) return false
    this.#lookAtAnswers(new ByteReader(frame))
    const reader = new ByteReader(frame)
    while (reader.remaining > 0) expect(this.connection.handleMessage(reader.u8(), reader)).toBe(true)
    return true
  }

  deliverToHelper(): boolean {
    const frame = this.toHelper.shift()
    if (frame === undefined) return false
    this.#lookAtRuns(new ByteReader(frame))
    const reader = new ByteReader(frame)
    while (reader.remaining > 0) expect(this.link.handleMessage(reader.u8(), reader)).toBe(true)
    return true
  }

  /** Runs turns and delivers frames until both engines are idle, without advancing time. */
  settle(): void {
    for (let isQuiet = false; !isQuiet; ) {
      this.ownerTurn()
      this.helperTurn()
      isQuiet = true
      while (this.deliverToHelper() || this.deliverToOwner()) isQuiet = false
    }
  }

  /** Advances both clocks. */
  advance(ms: number): void {
    this.owner.clock.advance(ms)
    this.helper.clock.advance(ms)
    this.settle()
  }

  ownerWorker(windows: Readonly<Record<string, number>>, window = 1000): FakeWorker {
    const worker = this.owner.worker(windows, window)
    this.ownerWorkers.push(worker)
    return worker
  }

  helperWorker(windows: Readonly<Record<string, number>>, window = 1000, remote = false): FakeWorker {
    const worker = this.helper.worker(windows, window, remote)
    this.helperWorkers.push(worker)
    return worker
  }

  /** The latest windows that the owner has received. */
  get windows(): Record<string, number | 'gone'> {
    const handlers = this.hellos.at(-1)?.handlers ?? []
    return Object.fromEntries(
      handlers.map(({ name, window, gone }) => [name, gone === true ? 'gone' : window]),
    )
  }

  #lookAtRuns(reader: ByteReader): void {
    while (reader.remaining > 0) {
      const type = reader.u8()
      if (type === MESSAGE.abort) {
        reader.varuint()
        reader.u8()
        continue
      }
      if (type === MESSAGE.rollCall) {
        readAttemptQuery(reader)
        continue
      }
      expect(type).toBe(MESSAGE.runs)
      for (let left = reader.varuint(); left > 0; left--) {
        const { handle } = readRun(reader)
        expect(this.unanswered.has(handle), 'sent once').toBe(false)
        this.unanswered.add(handle)
      }
    }
  }

  #lookAtAnswers(reader: ByteReader): void {
    while (reader.remaining > 0) {
      const type = reader.u8()
      if (type === MESSAGE.hello) this.hellos.push(JSON.parse(reader.utf8(1e6)) as Hello)
      else if (type === MESSAGE.kept) readAttemptReport(reader)
      else if (type === MESSAGE.outcomes) {
        for (let left = reader.varuint(); left > 0; left--) {
          const outcome = readOutcome(reader)
          this.outcomes.push(outcome)
          this.answered.set(outcome.kind, (this.answered.get(outcome.kind) ?? 0) + 1)
          expect(this.unanswered.delete(outcome.handle), 'answered once').toBe(true)
        }
      } else {
        expect(this.unanswered.has(reader.varuint()), 'said before the answer').toBe(true)
        if (type === MESSAGE.started) reader.f64()
        else reader.utf8(1e6)
      }
    }
  }
}
