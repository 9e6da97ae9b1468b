import { expect, test } from 'vitest'
import { CommandContext } from '../../../src/cli/context.ts'
import { UpLog } from '../../../src/cli/up/up-log.ts'
import { UpReport } from '../../../src/cli/up/up-report.ts'
import { NOW, run, worldOf } from '../fake-node.ts'

function reportTo(lines: string[], quiet = false): UpReport {
  const { world } = worldOf()
  const log = new UpLog({ quiet, write: line => void lines.push(line) })
  return new UpReport(new CommandContext(world, false), { quiet, own: new Set(), log })
}

const parsed = (lines: readonly string[]) => lines.map(line => JSON.parse(line) as Record<string, unknown>)

test('each event is a line of JSON with its level, and names the run', () => {
  const lines: string[] = []
  const report = reportTo(lines)
  report.printJson('started', { pid: 7 })
  const failed = { name: 'Error', message: 'no such\nhost', code: 'ENOTFOUND' }
  const ended = { startedAt: NOW + 4, endedAt: NOW + 10, scheduledAt: NOW, attempt: 1 }
  report.event({ type: 'run', run: run({ ...ended, state: 'completed', result: 'secret' }) })
  report.event({ type: 'run', run: run({ ...ended, state: 'failed', error: failed }) })
  report.event({ type: 'store-full', full: true, freeBytes: 0 })
  report.event({ type: 'no-worker', name: 'mail', waiting: 3 })
  report.print('for people only')
  expect(lines.every(line => line.endsWith('\n') && line.indexOf('\n') === line.length - 1)).toBe(true)
  expect(parsed(lines)).toMatchObject([
    { level: 'info', type: 'started' },
    { level: 'info', type: 'run', state: 'completed', lateMs: 4, tookMs: 6 },
    { level: 'error', type: 'run', state: 'failed', err: { message: 'no such\nhost', code: 'ENOTFOUND' } },
    { level: 'error', type: 'store-full', msg: expect.stringContaining('not accepting new tasks') },
    { level: 'warn', type: 'no-worker', name: 'mail', waiting: 3 },
  ])
  expect(lines.join('')).not.toContain('secret')
})

test('--quiet omits successful runs', () => {
  const lines: string[] = []
  const report = reportTo(lines, true)
  report.event({ type: 'run', run: run({ state: 'completed' }) })
  report.event({ type: 'run', run: run({ state: 'failed' }) })
  expect(parsed(lines)).toMatchObject([{ state: 'failed' }])
})

test('a fatal error is logged as a JSON line', () => {
  const lines: string[] = []
  expect(reportTo(lines).fail(new Error('broken'))).toBe(1)
  expect(parsed(lines)).toMatchObject([{ level: 'fatal', code: 'INTERNAL' }])
})
