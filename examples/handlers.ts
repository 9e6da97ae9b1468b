/** The handlers that every node of the example mesh registers. They have no external side effects. */

import type { Run } from '../src/index.ts'

function heartbeat(run: Run<{ of: string }>): string {
  return run.payload.of
}

/** Simulates sending an email. Every third email fails on its first attempt, to demonstrate a retry. */
async function sendEmail(run: Run<{ to: string; n: number }>): Promise<{ sentTo: string }> {
  await new Promise(resolve => setTimeout(resolve, 30))
  run.log('connected for', run.payload.to)
  if (run.payload.n % 3 === 0 && run.attempt === 1) throw new Error('421 the mail server is busy, try again')
  return { sentTo: run.payload.to }
}

/** Builds a report. The follow-up email is scheduled atomically with the completion of this run. */
async function buildReport(run: Run<{ n: number }>): Promise<{ rows: number }> {
  for (const percent of [25, 50, 75, 100]) {
    if (run.signal.aborted) throw run.signal.reason
    run.progress({ percent })
    await new Promise(resolve => setTimeout(resolve, 20))
  }
  run.schedule({ name: 'email.send', payload: { to: 'team@example.com', n: run.payload.n } })
  return { rows: 1000 + run.payload.n }
}

export const handlers = { heartbeat, 'email.send': sendEmail, 'report.build': buildReport }
