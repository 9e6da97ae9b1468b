/** Journals changes to runs, and tracks which attempts the journal already contains. */

import type { RequestDedupEntry, Update } from '../../../model/task/change.ts'
import { epochOf, meshFence } from '../../../model/task/versions.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'
import type { RunContext } from './host.ts'

export class RunWriter {
  readonly context: RunContext

  constructor(context: RunContext) {
    this.context = context
  }

  journal(record: LiveRecord, update: Update<LiveRun>, request?: RequestDedupEntry): void {
    for (const run of update.runs ?? []) {
      run.journaledAttempts = run.attempt
      run.hasUnwrittenLoss = false
    }
    this.context.store.updated(record, request === undefined ? update : { ...update, request })
  }

  /** Journals the run together with the task's position in its schedule. */
  writeRunAndTimes(run: LiveRun): void {
    this.journal(run.record, { times: true, runs: [run] })
  }

  /** Journals the run's state and its new steps. */
  writeRun(run: LiveRun): void {
    if (this.isAttemptSuperseded(run)) {
      // A stored run without steps has nothing to write.
      if (run.n === 0 || run.steps !== undefined) this.writeIncomingEntries(run)
      return
    }
    // The first write of a run must also record that its occurrence was reached.
    if (run.n === 0 || run.state === 'waiting') this.writeRunAndTimes(run)
    else this.journal(run.record, { runs: [run] })
  }

  /** Journals the start of each attempt that is still running, unless the journal has it. */
  writeRunning(started: readonly LiveRun[]): void {
    for (const run of started) {
      const { record } = run
      if (run.state !== 'running' || run.journaledAttempts === run.attempt || record.gone) continue
      if (record.isOpen(run) && !this.isAttemptSuperseded(run)) this.writeRunAndTimes(run)
    }
  }

  /**
   * Returns true if the local attempt has lost a merge to a concurrent attempt. Other replicas would ignore its
   * `running` state, so only its steps are written.
   */
  isAttemptSuperseded({ record, place, state, isFenced, actor, n, dispatchedN }: LiveRun): boolean {
    if (n === dispatchedN || actor < 0 || isFenced || place !== 'sent' || state !== 'running') return false
    const { store } = this.context
    const own = store.actorOf(record)
    return actor !== own && store.identity.startIds.compare(actor, own) > 0
  }

  /** Journals the messages and child results that have arrived for the run. */
  writeIncomingEntries(run: LiveRun): void {
    this.journal(run.record, this.incomingUpdateOf(run))
  }

  /**
   * Builds the update for `writeIncomingEntries`. It omits the state of a stored run, because another node may be running the
   * attempt.
   */
  incomingUpdateOf(run: LiveRun): Update<LiveRun> {
    return run.n === 0 ? { times: true, runs: [run] } : { news: [run] }
  }

  /** Creates the follow-up tasks atomically with the changes that `write` journals. */
  writeWithFollowUps(
    { record }: Pick<LiveRun, 'record'>,
    followUps: readonly Uint8Array[],
    write: () => void,
  ): void {
    const { commitLog, host } = this.context
    const waiting: LiveRecord[] = []
    commitLog().atomically(record, () => {
      for (const definition of followUps) {
        const made = host.followUps.followUp(definition, record.range)
        if (made !== undefined) waiting.push(made)
      }
      write()
    })
    if (followUps.length > 0) host.followUpBackpressure.created(record.definition.name)
    if (waiting.length > 0) commitLog().deliverFollowUps(record, waiting)
  }

  /** Returns a fencing token that is greater than every earlier token in the record's range. */
  nextFence({ range, tenure }: LiveRecord): number {
    const { store } = this.context
    const drafts = tenure && store.mesh.drafts.in(range)
    return drafts === undefined ? store.journal.nextN(range) : meshFence(drafts.epoch, drafts.nextN)
  }

  /**
   * Raises an ending run's fencing token to the current ownership term (epoch). The outcome then wins a merge against
   * uncommitted states that an older release stored (model/task/merge.ts).
   */
  stampEpoch(run: LiveRun): void {
    if (run.record.tenure === undefined) return
    const fence = this.nextFence(run.record)
    if (epochOf(fence) > epochOf(run.fence)) run.fence = fence
  }
}
