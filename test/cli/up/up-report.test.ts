import { expect, test } from 'vitest'
import { CommandContext } from '../../../src/cli/context.ts'
import { UpReport } from '../../../src/cli/up/up-report.ts'
import { NOW, run, worldOf } from '../fake-node.ts'

test('crontab runs are labelled by command, and other shell runs by id', () => {
  const { world, ran } = worldOf()
  const report = new UpReport(new CommandContext(world, false), {
    quiet: false,
    own: new Set(),
    showsResults: true,
  })
  report.name([
    { id: 'crontab:tab:1', command: '/usr/local/bin/backup --all --to /mnt/far/away' },
    { id: 'crontab:tab:2', command: 'date' },
  ])
  report.flush()
  const ended = { name: 'command', startedAt: NOW + 4, endedAt: NOW + 90_000, attempt: 1 }
  const error = { name: 'CommandFailed', message: 'exit code 3: oops' }
  const result = { stdout: 'Friday\n' }
  for (const each of [
    { task: 'crontab:tab:1', state: 'completed', result: { stdout: '' } } as const,
    { task: 'crontab:tab:1', state: 'failed', error } as const,
    { task: 'crontab:tab:2', state: 'completed', result } as const,
    { task: 'own', state: 'completed', result } as const,
    { task: 'own', name: 'report', state: 'completed', result: 'sent' } as const,
    { task: 'own', name: 'report', state: 'failed', error } as const,
  ])
    report.event({ type: 'run', run: run({ ...ended, scheduledAt: NOW, ...each }) })
  expect(ran.out.split('\n')).toEqual([
    '  2026-11-27 12:00:00  4 ms     $ /usr/local/bin/backup --all --to /mnt/f…  completed',
    '  2026-11-27 12:00:00  4 ms     $ /usr/local/bin/backup --all --to /mnt/f… (crontab:tab:1) failed at 12:01:30 (attempt 1): exit code 3: oops',
    '  2026-11-27 12:00:00  4 ms     $ date  completed: Friday',
    '  2026-11-27 12:00:00  4 ms     command own completed: Friday',
    '  2026-11-27 12:00:00  4 ms     report completed "sent"',
    '  2026-11-27 12:00:00  4 ms     report (own) failed at 12:01:30 (attempt 1): exit code 3: oops',
    '',
  ])
})

test('a log omits results by default, and no line can control a terminal', () => {
  const { world, ran } = worldOf()
  const report = new UpReport(new CommandContext(world, false), { quiet: false, own: new Set() })
  report.flush()
  report.event({ type: 'run', run: run({ name: 'reset', state: 'completed', result: 'a secret link' }) })
  report.print('a\u001b[2J\u009b\r')
  expect(ran.out).toMatch(/ reset completed\na\\u001b\[2J\\u009b\\r\n$/)
})

test('a failed attempt is logged with its task, time and next retry', () => {
  const { world, ran } = worldOf()
  const report = new UpReport(new CommandContext(world, false), { quiet: true, own: new Set() })
  report.flush()
  const failed = { id: 'nightly@1', task: 'nightly', name: 'report', state: 'retrying', attempt: 2 } as const
  const error = { name: 'Error', message: 'no such host' }
  report.event({
    type: 'retry',
    run: run({ ...failed, scheduledAt: NOW - 3_600_000, startedAt: NOW - 5000, endedAt: null, error }),
    nextAt: NOW + 4000,
  })
  expect(ran.out).toBe(
    '  2026-11-27 11:00:00           report (nightly) retrying at 12:00:00 (attempt 2): no such host; attempt 3 at 12:00:04\n',
  )
})

test('a member that drains is logged as leaving, and a member that fails as gone', () => {
  const { world, ran } = worldOf()
  const report = new UpReport(new CommandContext(world, false), { quiet: true, own: new Set() })
  report.flush()
  const members = { drains: ['live', 'gone'], fails: ['live', 'away', 'gone'] } as const
  for (const [name, states] of Object.entries(members))
    for (const state of states)
      report.event({ type: 'member', node: name, store: name, state, addresses: [] })
  expect(ran.out.match(/ is .*/g)).toEqual([' is leaving the mesh', ' is away', ' is gone'])
})
