/**
 * Keeps a run from starting until its task's creation is committed. A crash can lose an uncommitted task, and a repeated
 * call or parent run then creates the task again with a later due time. The run's ID contains that time, so the two runs
 * would have different idempotency keys.
 *
 * Invariant, tested by test/engine/runs/creation-gate.test.ts: one crash never gives a task two run IDs.
 *
 * Some tasks need no wait. A generated ID recurs only with its original time. A task from the inbox or from another
 * range's outbox is already stored. A strict run waits for its claim, and a task in a Raft proposal stays hidden
 * until the commit.
 */

import { isStrict } from '../../../model/task/policy/policy.ts'
import type { RunGate } from '../../dispatch/due-run.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'
import type { RunContext } from './host.ts'

/** The tasks that one turn has created in a range. They share one wait. */
interface Creations {
  readonly records: LiveRecord[]
  readonly answers: Array<(isCommitted: boolean) => void>
}

export class CreationGate implements RunGate<LiveRun> {
  readonly #context: RunContext
  /** By task ID. */
  readonly #uncommitted = new Map<string, Creations>()
  /** The creations whose wait begins at the end of this turn, by range. */
  #recent: Map<number, Creations> | undefined

  constructor(context: RunContext) {
    this.#context = context
  }

  /** Call when a task is created or gets a new due time, before its run is queued. */
  add(record: LiveRecord): void {
    const { isGenerated, isFromInbox, recurring, kind, policy } = record.definition
    if (isGenerated || isFromInbox || recurring || kind !== 'task' || isStrict(policy)) return
    if (record.tenure !== undefined) return
    const { ownership, requestTurnEnd } = this.#context
    // A lone survivor must run its follow-ups, although it cannot commit them.
    if (ownership().mayBothSidesDecide && ownership().quorumRejection() !== undefined) return
    const range = ownership().isShared ? record.range : 0
    this.#recent ??= new Map()
    let creations = this.#recent.get(range)
    if (creations === undefined) {
      creations = { records: [], answers: [] }
      this.#recent.set(range, creations)
      requestTurnEnd()
    }
    creations.records.push(record)
    this.#uncommitted.set(record.id, creations)
  }

  /** Called at the end of each turn, before the journal is flushed. */
  flush(): void {
    const recent = this.#recent
    if (recent === undefined) return
    this.#recent = undefined
    for (const creations of recent.values()) this.#awaitCommit(creations)
  }

  #awaitCommit(creations: Creations): void {
    const { commitLog, ownership, store, requestTurnEnd } = this.#context
    const position = commitLog().position()
    for (const record of creations.records) position.add(record)
    commitLog().committed(position, error => {
      if (error?.code === 'STORE_FAILED') return
      for (const record of creations.records) {
        if (this.#uncommitted.get(record.id) !== creations) continue
        this.#uncommitted.delete(record.id)
        if (error !== undefined && ownership().owns(record.range))
          this.add(store.inMemory(record.id) ?? record)
      }
      // A rejected run is queued again, so other runs can use its worker.
      for (const answer of creations.answers) answer(error === undefined)
      if (creations.answers.length > 0) requestTurnEnd()
    })
  }

  appliesTo(run: LiveRun): boolean {
    return this.#uncommitted.size > 0 && this.#uncommitted.has(run.record.id)
  }

  enter(run: LiveRun, answer: (mayStart: boolean) => void): void {
    // Another node may start the run or take its range during the wait.
    const isStillOurs = (): boolean =>
      run.state === 'queued' && this.#context.ownership().ownsTask(run.record)
    this.#uncommitted.get(run.record.id)?.answers.push(isCommitted => answer(isCommitted && isStillOurs()))
  }

  leave(): void {}
}
