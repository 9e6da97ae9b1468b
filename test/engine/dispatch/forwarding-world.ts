/**
 * Two dispatchers joined by a link: `owner` owns the runs, `helper` has workers and takes forwarded runs in. Frames are delivered
 * when the test says so, and looked into on their way: every run that comes over the link is answered at most once, and
 * what is said is said of runs that are there.
 */

import { expect } from 'vitest'
import type { DispatcherHost } from '../../../src/engine/dispatch/due-run.ts'
import {
  ForwardedRuns,
  type ForwardedRunsOptions,
  type LocalDispatcher,
} from '../../../src/engine/dispatch/forwarded-runs.ts'
import type { LinkWorker } from '../../../src/engine/dispatch/forwarding-link.ts'
import type { WorkerConnection } from '../../../src/engine/dispatch/worker-connection.ts'
import { ByteReader, ByteWriter } from '../../../src/lib/bytes.ts'
import { MESSAGE } from '../../../src/model/wire/frame.ts'
import {
  type Hello,
  type OutcomeKind,
  type OutcomeMessage,
  readOutcome,
  readRun,
} from '../../../src/model/wire/worker-protocol.ts'
import { type FakeWorker, TestBed, type TestRun } from './test-bed.ts'

export class ForwardingWorld {
  readonly owner: TestBed
  readonly helper: TestBed
  readonly forwardedRuns: ForwardedRuns
  readonly link: LinkWorker
  /** The owner's side of the link, while it stands there. */
  connection: WorkerConnection<TestRun> | undefined
  /** The helper has not noticed yet that the link is lost. */
  isStale = false
  readonly toOwner: Uint8Array[] = []
  readonly toHelper: Uint8Array[] = []
  readonly ownerWorkers: FakeWorker[] = []
  readonly helperWorkers: FakeWorker[] = []
  /** Runs that reached the helper over the link as it is now, and are not answered. */
  readonly unanswered = new Set<number>()
  /** Of the link as it is now, what reached the owner. */
  readonly hellos: Hello[] = []
  readonly outcomes: OutcomeMessage[] = []
  /** How many of each kind have ever reached the owner. */
  readonly answered = new Map<OutcomeKind, number>()
  stirs = 0

  constructor(
    options: Partial<ForwardedRunsOptions> = {},
    ownerHost: Partial<DispatcherHost<TestRun>> = {},
    { queueMax = 100_000 }: { readonly queueMax?: number } = {},
  ) {
    this.owner = new TestBed({}, ownerHost)
    this.owner.claimsAtOnce = true
    this.forwardedRuns = new ForwardedRuns(
      { windowMax: 256, announceMs: 50, ...options },
      {
        clock: { monotonic: () => this.helper.clock.monotonic(), setTimer: (ms, f) => this.#timer(ms, f) },
        dispatcher: () => this.helper.dispatcher as unknown as LocalDispatcher,
        worker: () => 'helper',
        requestTurnEnd: () => void this.stirs++,
      },
    )
    this.helper = new TestBed(
      { queueMax },
      {},
      { forwarded: this.forwardedRuns as unknown as DispatcherHost<TestRun> },
    )
    this.link = this.forwardedRuns.link('owner')
  }

  #timer(ms: number, callback: () => void): ReturnType<TestBed['clock']['setTimer']> {
    return this.helper.clock.setTimer(ms, () => {
      callback()
      this.helperTurn()
    })
  }

  /** The link is open at both ends. */
  open(): void {
    if (this.isStale) this.notice()
    if (this.connection !== undefined) return
    this.connection = this.owner.dispatcher.attach('owner')
    this.link.opened()
  }

  /** The link is lost, with all that is on its way. The helper notices now, or later. */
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
    this.forwardedRuns.settle()
    this.helper.dispatcher.flush()
    this.forwardedRuns.flush()
    for (const worker of this.helperWorkers) worker.take()
    const out = new ByteWriter()
    this.link.takeOutgoing(out)
    if (out.position > 0 && this.connection !== undefined) this.toOwner.push(out.take())
  }

  /** The next frame arrives; false if there is none. */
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

  /** Turns and frames, until nothing happens any more at this instant. */
  settle(): void {
    for (let isQuiet = false; !isQuiet; ) {
      this.ownerTurn()
      this.helperTurn()
      isQuiet = true
      while (this.deliverToHelper() || this.deliverToOwner()) isQuiet = false
    }
  }

  /** Time passes at both. */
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

  /** The windows that the owner knows of now. */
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
