/**
 * Sends completed steps to the task's owner when an attempt runs at a former owner. The owner may cancel the run before replication has
 * delivered a step, or while a step is executing. The run's clean-up must compensate that step too (clean-ups.ts).
 *
 * A call is used because the former owner may no longer store the range. The handler never waits for the call.
 */

import { CarillonError, isCarillonError } from '../../../errors.ts'
import { ByteReader, tryDecode } from '../../../lib/bytes.ts'
import { Definition } from '../../../model/task/definition.ts'
import { cleanUpIdOf } from '../../../model/task/derived-ids.ts'
import { parseRunId, runIdOf } from '../../../model/task/ids.ts'
import { isRunEnd } from '../../../model/task/states.ts'
import { CALL_KINDS } from '../../../model/task/steps/entries.ts'
import type { CallRequest, CallResponses } from '../../../model/wire/calls.ts'
import { decodeSteps, encodeSteps, type StepsMessage, shiftToClock } from '../../../model/wire/steps.ts'
import type { FeatureLifecycle } from '../lifecycle/feature-lifecycle.ts'
import type { RunContext } from '../lifecycle/host.ts'
import type { LiveRun } from '../live-run.ts'
import {
  CLEANUP_WAIT_MS,
  type CleanUps,
  cleanUpDefinition,
  isBeginEntry,
  isCompleted,
  mayNeedCleanUp,
} from './clean-ups.ts'
import type { LateSteps } from './late-steps.ts'

type Request = CallRequest<'remote-steps'>
type State = CallResponses['remote-steps']['state']

interface RemoteStepsParts extends RunContext {
  readonly lifecycle: Pick<FeatureLifecycle, 'withdrawRun'>
  readonly cleanUps: CleanUps
  readonly late: Pick<LateSteps, 'check'>
  /** Calls back after a short delay. */
  readonly retryLater: (retry: () => void) => void
}

/** How many recent runs are searched for the cancelled run. */
const RUNS_READ_MAX = 100
/** How long the first step is resent. No cleanup is waiting for that step, so it can arrive late. */
const FIRST_STEP_TIMEOUT_MS = 3_600_000

export class RemoteSteps {
  readonly #parts: RemoteStepsParts
  /** The latest delivery of each run. A run's steps are delivered in order. */
  readonly #deliveries = new WeakMap<LiveRun, Promise<void>>()
  #isStopped = false

  constructor(parts: RemoteStepsParts) {
    this.#parts = parts
  }

  stop(): void {
    this.#isStopped = true
  }

  /** Sends the message's completed steps to the owner. `isCancelled`: this node already knows that the run is cancelled. */
  send(run: LiveRun, message: StepsMessage, isCancelled: boolean): void {
    const { store, clock, now, failed } = this.#parts
    if (!store.options.replicated || !mayNeedCleanUp(run)) return
    const entries = message.entries.filter(isCompleted)
    const isFirst = entries.some(isBeginEntry)
    if (!isFirst && !entries.some(({ kind }) => CALL_KINDS.includes(kind))) return
    // An at-most-once or exactly-once attempt already sends its steps through strict/attempt-handover.ts. That path
    // needs a local replica, so send the first step and any steps after a cancellation here too.
    if (run.isFenced && !isCancelled && !isFirst) return
    const { id, life, firstLife } = run.record
    const request: Request = {
      method: 'remote-steps',
      id: runIdOf(id, life, firstLife, run.instant),
      life,
      strict: run.isFenced,
      steps: base64Of(encodeSteps({ ...message, entries, children: [] })),
      cleanUp: isFirst ? base64Of(cleanUpDefinition(run, now())) : undefined,
      isCancelled: this.#parts.cleanUps.isKnownAsCancelled(run),
    }
    const until = clock.monotonic() + (isFirst ? FIRST_STEP_TIMEOUT_MS : CLEANUP_WAIT_MS)
    const previous = this.#deliveries.get(run) ?? Promise.resolve()
    this.#deliveries.set(
      run,
      previous.then(() => this.#deliver(run, request, isCancelled, until)).catch(failed),
    )
  }

  async #deliver(run: LiveRun, request: Request, isCancelled: boolean, until: number): Promise<void> {
    const { clock, host, retryLater, lifecycle, requestTurnEnd } = this.#parts
    while (!this.#isStopped && clock.monotonic() < until) {
      const state = await host.askOwner<'remote-steps'>(request).then(
        response => response.state,
        (): State => 'pending',
      )
      if (this.#isStopped) return
      if (state === 'cancelled' && run.place === 'sent') {
        lifecycle.withdrawRun(run, 'cancelled')
        requestTurnEnd()
      }
      // The cleanup may have begun without these steps.
      if (state === 'over' || state === 'cancelled') this.#parts.late.check(run)
      if (state !== 'pending' && !(state === 'running' && isCancelled)) return
      await new Promise<void>(retryLater)
    }
  }

  /** Runs at the owner. Receiving the same steps twice has no further effect. */
  async receive(request: Request): Promise<State> {
    const { store, now, ownership, cleanUps } = this.#parts
    const { id, life, strict } = request
    const { taskId = id, instant = 0 } = parseRunId(id) ?? {}
    const cleanUpId = cleanUpIdOf(taskId, id)
    const message = tryDecode(() => decodeSteps(Buffer.from(request.steps, 'base64')))
    if (message === undefined) throw new CarillonError('INVALID', `The steps of run ${id} are malformed.`)
    const definition = parseCleanUpDefinition(request, cleanUpId)
    const wasCancelled = definition !== undefined && (await this.#wasCancelled(id, life, request.isCancelled))
    await store.loadForEngine([taskId, cleanUpId])
    const subject = store.changeTargetIn(store.rangeOf(taskId), strict)
    if (this.#isStopped || !ownership().ownsTask(subject)) return 'pending'

    const { generation } = message
    const entries = message.entries.map(entry => shiftToClock(entry, message.now, now()))
    const record = store.inMemory(taskId)
    const run = record?.life === life && !record.gone ? record.findRun(instant) : undefined
    if (run?.record.isOpen(run) === true) {
      if (run.isFenced) return (run.steps?.version ?? 0) === 0 ? 'pending' : 'running'
      cleanUps.expect(run, generation, entries)
      return 'running'
    }
    if (wasCancelled && store.inMemory(cleanUpId) === undefined)
      cleanUps.createLate(subject, definition, generation, entries.filter(isBeginEntry))
    const [cleanUp] = store.inMemory(cleanUpId)?.runs ?? []
    if (cleanUp?.record.definition.extras?.cleansUp?.life !== life) {
      if (definition === undefined || wasCancelled) return 'over'
      // The cancel may have happened during the reads above.
      return (await this.#wasCancelled(id, life)) === false ? 'over' : 'pending'
    }
    if (!ownership().ownsTask(cleanUp.record)) return 'pending'
    if (cleanUp.state === 'waiting') cleanUps.addSteps(cleanUp, generation, entries)
    return (await cleanUps.isCommitted(cleanUp.record)) ? 'cancelled' : 'pending'
  }

  /** Resolves to true if the run's cancellation is committed. Waits for a stalled commit or an unreachable database. */
  async confirmCancelled(taskId: string, runId: string, life: number): Promise<boolean> {
    const { store, retryLater } = this.#parts
    while (!this.#isStopped) {
      try {
        if ((await store.whenCommitDecided(taskId)) !== 'stalled')
          return (await this.#wasCancelled(runId, life)) === true
      } catch (error) {
        if (!this.#isStopped && !isCarillonError(error, 'STORE_UNREACHABLE')) throw error
      }
      if (!this.#isStopped) await new Promise<void>(retryLater)
    }
    return false
  }

  /** Resolves to undefined if only an unreachable replica may know. `senderSaysSo` counts if no replica knows the run. */
  async #wasCancelled(runId: string, life: number, senderSaysSo = false): Promise<boolean | undefined> {
    const { store } = this.#parts
    const { taskId = runId, instant = 0 } = parseRunId(runId) ?? {}
    await store.whenCommitDecided(taskId)
    const [record] = await store.loadStored([taskId])
    const ended = await store.endedRuns(taskId, record, RUNS_READ_MAX)
    const ends = ended.filter(each => each.life === life && each.run.instant === instant)
    const isKnown = ends.length > 0 || (record?.life === life && record.findRun(instant) !== undefined)
    return isKnown
      ? ends.some(({ run }) => run.state === 'cancelled')
      : this.#needsCleanUpAtReplicas(taskId, runId, senderSaysSo)
  }

  /**
   * Whether the other replicas know the run as cancelled, and know of no finished clean-up. A copy of a range omits
   * finished tasks, so an owner that received the range after the cancel has to ask.
   */
  async #needsCleanUpAtReplicas(
    taskId: string,
    runId: string,
    senderSaysSo: boolean,
  ): Promise<boolean | undefined> {
    const { host } = this.#parts
    const { runs, isWhole } = await host.runsAtReplicas(taskId)
    const ends = runs.filter(({ id, state }) => id === runId && isRunEnd(state))
    if (ends.length === 0 && !senderSaysSo) return isWhole ? false : undefined
    if (ends.some(({ state }) => state !== 'cancelled')) return false
    const cleanUps = await host.runsAtReplicas(cleanUpIdOf(taskId, runId))
    return !cleanUps.runs.some(({ state }) => isRunEnd(state))
  }
}

function parseCleanUpDefinition({ id, cleanUp }: Request, cleanUpId: string): Uint8Array | undefined {
  if (cleanUp === undefined) return undefined
  const bytes = new Uint8Array(Buffer.from(cleanUp, 'base64'))
  const definition = tryDecode(() => new Definition(new ByteReader(bytes), bytes.length))
  if (definition?.id === cleanUpId && definition.extras?.cleansUp !== undefined) return bytes
  throw new CarillonError('INVALID', `The clean-up task of run ${id} is malformed or belongs to another run.`)
}

function base64Of(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('base64')
}
