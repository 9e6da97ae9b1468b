/**
 * Remote attempts: what comes for a run from outside, a message or the end of a child task, while its handler is at this node and another one
 * owns its task. It is written there, so this node asks, and tells the handler.
 *
 * A handler that only waits leaves its worker, and begins again where its task is; this is for one that may still be at work, and is not
 * left so soon (api/steps/waits.ts).
 */

import type { Steps } from '../../model/task/steps.ts'
import { decodeNews, encodeNews } from '../../model/wire/steps.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import type { LiveRun } from './live-run.ts'

interface RemoteStepParts {
  readonly clock: Clock
  /** Runs whose handlers were entered here. */
  readonly running: () => readonly LiveRun[]
  readonly owns: (range: number) => boolean
  readonly runId: (run: LiveRun) => string
  /** Asks the owner for the news of a run, in base64, if it has more than so many; null: it has not. */
  readonly ask: (id: string, known: number) => Promise<string | null>
  /** Tells the handler. */
  readonly tell: (run: LiveRun, bytes: Uint8Array) => void
}

/** So often the owners are asked, ms. More: such handlers go on later. */
const ASK_MS = 1000
/** So many questions at a time. */
const ASKS_MAX = 100

export class RemoteStepUpdates {
  readonly #parts: RemoteStepParts
  readonly #asked = new Set<LiveRun>()
  /** How many entries the handler was told of. */
  readonly #told = new WeakMap<LiveRun, number>()
  #timer: Timer | undefined
  /** Where the next look begins. */
  #next = 0

  constructor(parts: RemoteStepParts) {
    this.#parts = parts
  }

  /** Others own ranges that this node had. */
  released(): void {
    this.#timer ??= this.#parts.clock.setTimer(ASK_MS, () => this.#look())
  }

  stop(): void {
    this.#timer?.cancel()
  }

  #look(): void {
    this.#timer = undefined
    const { running, owns } = this.#parts
    // Strict attempts receive their news from strict/attempt-handover.ts.
    const runs = running().filter(({ record, isFenced }) => !isFenced && !owns(record.range))
    if (runs.length > 0) this.released()
    const from = this.#next % Math.max(1, runs.length)
    for (const run of [...runs.slice(from), ...runs.slice(0, from)]) {
      if (this.#asked.size >= ASKS_MAX) return
      this.#next++
      // One without steps may begin some yet.
      if (run.steps !== undefined && !this.#asked.has(run)) this.#ask(run, run.steps)
    }
  }

  #ask(run: LiveRun, steps: Steps): void {
    const { ask, runId } = this.#parts
    // Where this node still keeps the task, changes of the owner bring them.
    this.#tell(run, steps)
    this.#asked.add(run)
    ask(runId(run), steps.cameCount)
      .then(
        news => {
          if (news === null || run.place !== 'sent' || run.steps !== steps) return
          for (const entry of decodeNews(Buffer.from(news, 'base64')).entries) steps.take(entry)
          this.#tell(run, steps)
        },
        // It is asked again, or the run is over. An owner of an earlier version does not know the question.
        () => undefined,
      )
      .finally(() => this.#asked.delete(run))
  }

  #tell(run: LiveRun, steps: Steps): void {
    const count = steps.cameCount
    if (count <= (this.#told.get(run) ?? 0)) return
    this.#told.set(run, count)
    this.#parts.tell(run, encodeNews({ committed: 0, entries: [...steps.came()] }))
  }
}
