/** Observes the attempts that a worker executes. A client's run events describe the runs of its gateway instead. */

import type { Middleware } from '../../api/handlers/handler-types.ts'
import type { HandlerRun } from '../../api/handlers/run.ts'
import { utf8Of } from '../../lib/bytes.ts'
import { resultErrorOf } from '../../model/task/run-result.ts'
import type { RunView } from '../../model/task/views.ts'
import { splitRetryHint } from '../../model/wire/retry-hint.ts'
import type { OutcomeKind } from '../../model/wire/worker-protocol.ts'

export class OwnAttempts {
  readonly #report: (attempt: RunView) => void
  /** The number of attempts in flight. */
  running = 0

  /** `report` receives each attempt that ends, except for a suspended workflow. The task's owner decides about a retry. */
  constructor(report: (attempt: RunView) => void) {
    this.#report = report
  }

  readonly middleware: Middleware = (given, next) => {
    const run = given as unknown as HandlerRun
    const { onEnd } = run
    this.running++
    // The promise of `next()` cannot tell a suspended workflow from a completed one.
    run.onEnd = (kind, body) => {
      onEnd?.(kind, body)
      this.running--
      if (kind !== undefined && kind !== 'waiting' && kind !== 'unstarted')
        this.#report(attemptView(run, kind, body))
    }
    return next()
  }
}

function attemptView(run: HandlerRun, kind: OutcomeKind, body: string | undefined): RunView {
  const { id, taskId: task, name, scheduledAt, attempt, startedAt, attemptSignal } = run
  const common = {
    id,
    task,
    name,
    scheduledAt,
    attempt,
    startedAt,
    endedAt: Date.now(),
    manual: false,
    retryAt: null,
  }
  // The outcome of an aborted attempt does not count, even if the handler has returned a result.
  if (attemptSignal.aborted) {
    const { name, message } = attemptSignal.reason as Error
    return { ...common, state: 'failed', error: { name, message } }
  }
  if (kind === 'completed') {
    const resultError = resultErrorOf(Buffer.from(body ?? ''))
    if (resultError !== undefined) return { ...common, state: 'completed', resultError }
    return { ...common, state: 'completed', result: body ? JSON.parse(body) : undefined }
  }
  if (kind === 'lost') return { ...common, state: 'unknown', error: { name: 'Error', message: body ?? '' } }
  const { error } = splitRetryHint(Buffer.from(body ?? ''))
  return { ...common, state: 'failed', error: JSON.parse(utf8Of(error)) }
}
