/** The outcome per host of a run with the `on` option. */

import type { JSX } from 'preact'
import { type HostReport, type HostResult, hostSummary } from '../../src/model/task/hosts/host-report.ts'
import { dateText, resultText } from '../parts/format.ts'
import { OutcomeIcon } from '../parts/marks.tsx'
import { hrefOf } from '../route.ts'

const OUTCOME_BY_STATE = { completed: 'ok', failed: 'failed', absent: 'missed' } as const

export function HostResults({ report, now }: { report: HostReport; now: number }): JSX.Element {
  return (
    <>
      <h3>Hosts</h3>
      <ol class="steps hosts">
        {report.hosts.map(each => (
          <Host key={each.host} result={each} now={now} />
        ))}
      </ol>
      {report.omittedHosts !== undefined && <p class="soft">{hostSummary(report)}</p>}
    </>
  )
}

function Host({ result: outcome, now }: { result: HostResult; now: number }): JSX.Element {
  const { host, state, task, result, error, absentSince } = outcome
  const { stdout } = (result ?? {}) as { stdout?: unknown }
  return (
    <li class="step">
      <OutcomeIcon outcome={OUTCOME_BY_STATE[state]} word="" />
      <span>
        {task === undefined ? host : <a href={hrefOf('tasks', task)}>{host}</a>}{' '}
        <span class="soft">
          {state}
          {absentSince !== undefined && ` since ${dateText(absentSince, now)}`}
        </span>
        <code>{error ?? (typeof stdout === 'string' ? stdout.trim() : resultText({ result }))}</code>
      </span>
    </li>
  )
}
