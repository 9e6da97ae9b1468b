/** Passes each run through the checks that precede its start (`RunGate`). The run has reserved a worker's capacity meanwhile. */

import { InvariantError } from '../../errors.ts'
import type { DueRun, GateDecision, RunGate } from './due-run.ts'
import type { HandlerCredit } from './worker-connection.ts'

export interface GateLists<R extends DueRun> {
  readonly gates: ReadonlyArray<RunGate<R>>
  /** The gates for runs that other engines own. */
  readonly forwardedGates: ReadonlyArray<RunGate<R>>
}

interface RunGatesHost<R extends DueRun> {
  /** Called when every applicable gate has admitted the run. */
  admitted(credit: HandlerCredit<R>, run: R, payloadBytes: number): void
  rejected(run: R): void
  /** Called when a run that a gate has deferred must be queued again. */
  returned(run: R): void
  releasePermit(handle: number): void
}

export class RunGates<R extends DueRun> {
  readonly #lists: GateLists<R>
  readonly #host: RunGatesHost<R>
  /** Runs that a gate has deferred until other runs finish. */
  readonly deferred = new Set<R>()
  /** The number of runs that wait for a gate's decision. */
  awaitingCount = 0

  constructor(lists: GateLists<R>, host: RunGatesHost<R>) {
    this.#lists = lists
    this.#host = host
  }

  /** Passes the run through the gates, starting at index `from`. */
  pass(credit: HandlerCredit<R>, run: R, payloadBytes: number, from: number): void {
    const gates = this.#gatesOf(run)
    for (let at = from; at < gates.length; at++) {
      const gate = gates[at] as RunGate<R>
      if (gate.appliesTo(run)) return this.#consult(gate, credit, run, payloadBytes, at + 1)
    }
    this.#host.admitted(credit, run, payloadBytes)
  }

  /** Call this when a run that has entered a gate becomes idle. */
  leave(run: R): void {
    run.hasEnteredGate = false
    if (this.deferred.size > 0) this.deferred.delete(run)
    for (const gate of this.#gatesOf(run)) gate.leave(run)
  }

  #consult(gate: RunGate<R>, credit: HandlerCredit<R>, run: R, payloadBytes: number, next: number): void {
    const { handle } = run
    let last: GateDecision | undefined
    run.place = 'claiming'
    run.hasEnteredGate = true
    this.awaitingCount++
    const answer = (decision: GateDecision): void => {
      const hasWaited = last === 'later'
      if (!(last === undefined || (hasWaited && decision !== 'later')))
        throw new InvariantError(
          `the check before a run starts decided twice ("${last}", then "${decision}")`,
        )
      last = decision
      // The run may have been withdrawn, or even offered again, while the gate was deciding.
      const isWanted = run.handle === handle
      if (!hasWaited) {
        this.awaitingCount--
        if (isWanted && decision === true) return this.pass(credit, run, payloadBytes, next)
        credit.worker.unreserve(credit, payloadBytes)
        this.#host.releasePermit(handle)
      }
      if (!isWanted) return
      if (decision === false) return this.#host.rejected(run)
      if (decision === 'later') return void this.deferred.add(run)
      this.deferred.delete(run)
      this.#host.returned(run)
    }
    gate.enter(run, answer, credit.worker.isRemote || credit.worker.isClient)
  }

  #gatesOf(run: R): ReadonlyArray<RunGate<R>> {
    return run.isForwarded ? this.#lists.forwardedGates : this.#lists.gates
  }
}
