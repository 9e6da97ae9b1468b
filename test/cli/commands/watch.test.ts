import { expect, test } from 'vitest'
import type { MeshEvent } from '../../../src/model/wire/events.ts'
import { carillon, FakeNode, NOW } from '../fake-node.ts'

const ABOUT = {
  task: 'm',
  name: 'mail',
  run: `m@${NOW}`,
  scheduledAt: NOW,
  attempt: 2,
  at: NOW + 842,
  node: 'n1',
}
const ERROR = { name: 'Error', message: 'no such\n\u001b[31mhost' }

function nodeWith(...events: MeshEvent[]): FakeNode {
  const node = new FakeNode()
  node.events.push(...events)
  return node
}

test('watch prints one line per event and escapes control characters', async () => {
  const node = nodeWith(
    { type: 'scheduled', task: 'm', name: 'mail', nextAt: NOW + 60_000, at: NOW, node: 'n1' },
    { ...ABOUT, type: 'start' },
    { ...ABOUT, type: 'retry', nextAt: NOW + 5000, error: ERROR },
    { ...ABOUT, type: 'run', state: 'completed', startedAt: NOW },
    { ...ABOUT, type: 'run', state: 'failed', startedAt: null, error: ERROR },
    { type: 'member', member: '12D3KooWabcdefgh', store: 's', state: 'away', at: NOW, node: 'n1' },
    { type: 'gap', count: 12, at: NOW, node: '' },
    { type: 'of a later version', at: NOW, node: 'n1' } as never,
  )
  const { code, out } = await carillon(['watch'], { node })
  expect(code).toBe(0)
  const lines = out.trimEnd().split('\n')
  expect(lines).toHaveLength(8)
  expect(out).not.toContain('\u001b')
  expect(lines[0]).toBe('2026-11-27 12:00:00  scheduled  m (mail), in 1m (2026-11-27 12:01:00)')
  expect(lines[1]).toBe(`2026-11-27 12:00:00  start      m@${NOW} (mail), attempt 2`)
  expect(lines[3]).toBe(`2026-11-27 12:00:00  completed  m@${NOW} (mail) in 842ms`)
  expect(lines[5]).toContain('node abcdefgh is away')
  expect(lines[6]).toContain('12 events were dropped')
})

test('watch shows step outcomes and waits', async () => {
  const step = { ...ABOUT, type: 'step', step: 'charge', kind: 'step' } as const
  const node = nodeWith(
    { ...step, state: 'retrying', nextAt: NOW + 5000, error: { name: 'Error', message: 'busy' } },
    { ...step, state: 'completed', ms: 12 },
    { ...ABOUT, type: 'wait', steps: ['approved', 'sleep'], nextAt: NOW + 60_000 },
    { ...ABOUT, type: 'wait', steps: ['approved'], nextAt: null },
    { ...ABOUT, type: 'go-on' },
    { ...step, kind: 'undo', state: 'completed' },
  )
  const { out } = await carillon(['watch'], { node })
  const run = `m@${NOW} (mail)`
  expect(out.trimEnd().split('\n')).toEqual([
    `2026-11-27 12:00:00  step       ${run}: charge will be retried in 5s (2026-11-27 12:00:05): Error: busy`,
    `2026-11-27 12:00:00  step       ${run}: charge completed in 12ms`,
    `2026-11-27 12:00:00  wait       ${run}: approved, sleep, resumes in 1m (2026-11-27 12:01:00)`,
    `2026-11-27 12:00:00  wait       ${run}: approved`,
    `2026-11-27 12:00:00  go-on      ${run}`,
    `2026-11-27 12:00:00  step       ${run}: undo charge completed`,
  ])
})

test('watch forwards its filters and supports --json', async () => {
  const event: MeshEvent = { type: 'no-worker', name: 'mail', waiting: 1, at: NOW, node: 'n1' }
  const node = nodeWith(event, event)
  const { out } = await carillon(['watch', '--type', 'run', '--type', 'no-worker', '--tag', 'eu', '--json'], {
    node,
  })
  expect(
    out
      .trimEnd()
      .split('\n')
      .map(line => JSON.parse(line)),
  ).toEqual([event, event])
  expect(node.calls).toEqual(['watch {"types":["run","no-worker"],"tag":"eu"}'])
})

test('watch rejects an unknown event type', async () => {
  const { code, err } = await carillon(['watch', '--type', 'runs'], { node: new FakeNode() })
  expect([code, err]).toEqual([2, expect.stringContaining('runs')])
})
