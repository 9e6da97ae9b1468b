/** The progress bar at the top of a task's page. */

import type { JSX } from 'preact'
import { progressSummary } from '../../src/cli/progress-summary.ts'
import type { RunView } from '../../src/model/task/views.ts'

export function RunProgress({ run, now }: { run: RunView; now: number }): JSX.Element | null {
  const summary = progressSummary(run, now)
  if (summary === undefined) return null
  return (
    <section class="card run-progress" aria-label="Progress">
      <p>{summary.text}</p>
      {summary.fraction !== undefined && (
        <progress aria-label="Share of the work done" value={summary.fraction} />
      )}
      {typeof run.progress === 'object' && (
        <details>
          <summary>Reported value</summary>
          <pre>{JSON.stringify(run.progress, null, 2)}</pre>
        </details>
      )}
    </section>
  )
}
