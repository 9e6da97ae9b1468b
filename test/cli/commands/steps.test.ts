/**
 * Tests how commands display runs with steps. The output must make sense to an operator who does not know the workflow.
 */

import { describe, expect, test } from 'vitest'
import type { RunView, StepView, TaskView } from '../../../src/model/task/views.ts'
import { isPosix } from '../../support/platform.ts'
import { carillon, FakeNode, NOW, run } from '../fake-node.ts'

const HOUR = 3_600_000
const charged: StepView = {
  name: 'charge',
  kind: 'step',
  state: 'completed',
  endedAt: NOW - HOUR,
  ms: 1200,
  result: { paid: 12 },
}

function waiting(steps: readonly Partial<StepView>[], fields: Partial<RunView> = {}): RunView {
  const all = steps.map(step => ({
    name: 'x',
    kind: 'wait',
    state: 'waiting',
    endedAt: null,
    until: null,
    ...step,
  }))
  const untils = all.flatMap(({ until }) => until ?? [])
  return run({
    id: `order-17@${NOW - HOUR}`,
    task: 'order-17',
    state: 'waiting',
    startedAt: NOW - HOUR,
    endedAt: null,
    wakeAt: untils.length === 0 ? null : Math.min(...untils),
    steps: [charged, ...all] as StepView[],
    ...fields,
  })
}

async function nodeWith(open: RunView, fields: Partial<TaskView> = {}): Promise<FakeNode> {
  const node = new FakeNode()
  await node.schedule([{ id: 'order-17', name: 'report' }])
  const task = node.tasksById.get('order-17') as TaskView
  node.tasksById.set('order-17', { ...task, state: 'waiting', nextAt: null, open: [open], ...fields })
  node.runsById.set('order-17', [open])
  return node
}

describe('a run that waits for a message', () => {
  const approval = waiting([{ name: 'approved', until: NOW + 24 * HOUR }])

  test('shows the awaited message in ls and runs', async () => {
    const node = await nodeWith(approval)
    expect((await carillon(['ls'], { node })).out).toMatch(/^order-17 +report +waiting +message approved +/m)
    expect((await carillon(['ls', '--state', 'waiting'], { node })).out).toContain('order-17')
    expect((await carillon(['runs', 'order-17'], { node })).out).toContain(
      'waiting for message approved until 2026-11-28 12:00:00',
    )
  })

  test('shows its completed steps, its deadline and the command that resumes it', async () => {
    const { out } = await carillon(['show', 'order-17'], { node: await nodeWith(approval) })
    expect(
      out
        .slice(out.indexOf('\nsteps'))
        .split('\n')
        .map(line => line.trimEnd()),
    ).toEqual([
      '',
      `steps (order-17@${NOW - HOUR}, since 2026-11-27 11:00:00)`,
      'STEP              STATE    WHEN                               RESULT',
      'charge            done     2026-11-27 11:00:00, took 1.2s     {"paid":12}',
      'message approved  waiting  until 2026-11-28 12:00:00 (in 1d)',
      '',
      'to continue',
      '  carillon send order-17 approved VALUE   (VALUE is the JSON value that the handler expects)',
      '  automatically in 1d (2026-11-28 12:00:00), with the error TIMEOUT for approved',
      '',
    ])
  })

  test.runIf(isPosix)(
    'gets hints with the exact run id, a shell-quoted message name and resume if paused',
    async () => {
      const odd = waiting([{ name: "it's\x1b[2J fine#2" }])
      const node = await nodeWith(odd, {
        state: 'paused',
        open: [odd, run({ state: 'running', endedAt: null })],
      })
      const { out } = await carillon(['show', 'order-17'], { node })
      expect(out).toContain('carillon resume order-17 ')
      expect(out).toContain(`carillon send order-17@${NOW - HOUR} 'it'\\''s`)
      expect(out).not.toContain('\x1b')
      expect(out).not.toContain('automatically')
    },
  )
})

test.each([
  [
    { kind: 'sleep', name: 'sleep', until: NOW + HOUR },
    /sleeping, resumes in 1h \(/,
    /automatically in 1h \(2026-11-27 13:00:00\)$/m,
  ],
  [
    {
      kind: 'step',
      name: 'call bank',
      until: NOW + HOUR,
      attempt: 3,
      error: { name: 'Error', message: 'busy' },
    },
    /retrying step call bank in 1h \(.*\): 3 attempts, busy/,
    /^call bank +retrying +until .* 3 attempts, busy$/m,
  ],
  [
    { kind: 'all', name: 'all', tasks: { count: 3, ended: 1, failed: 1, open: ['a', 'b'] } },
    /waiting for 2 of 3 tasks, 1 failed/,
    /carillon show a .*\n.*carillon show b /,
  ],
] as const)('runs and show describe a wait for %o', async (step, inRuns, inShow) => {
  const node = await nodeWith(waiting([step]))
  expect((await carillon(['runs', 'order-17'], { node })).out).toMatch(inRuns)
  expect((await carillon(['show', 'order-17'], { node })).out).toMatch(inShow)
})

test('show mentions a task timeout that precedes the end of the wait', async () => {
  const run = waiting([{ name: 'approved', until: NOW + 24 * HOUR }], { wakeAt: NOW + HOUR })
  const { out } = await carillon(['show', 'order-17'], { node: await nodeWith(run) })
  expect(out).toContain('automatically in 1h (2026-11-27 13:00:00), when the task times out')
})

test('a failed run shows its completed and compensated steps', async () => {
  const undo: StepView = { name: 'charge', kind: 'undo', state: 'completed', endedAt: NOW }
  const error = { name: 'Error', message: 'no flight' }
  const failed = run({
    id: `order-17@${NOW}`,
    task: 'order-17',
    state: 'failed',
    error,
    steps: [charged, undo],
  })
  const { out } = await carillon(['show', 'order-17'], {
    node: await nodeWith(failed, { state: 'dead', open: [] }),
  })
  expect(out).toMatch(/^undo charge +done /m)
  expect(out).toContain(`carillon retry order-17@${NOW}`)
})

test('a run without steps has no steps section', async () => {
  const plain = run({ id: `order-17@${NOW}`, task: 'order-17' })
  expect(
    (await carillon(['show', 'order-17'], { node: await nodeWith(plain, { open: [] }) })).out,
  ).not.toMatch(/steps|to continue/)
})

describe('send', () => {
  test('delivers the message with a JSON value or null', async () => {
    const node = await nodeWith(waiting([{ name: 'approved' }]))
    const { code, out } = await carillon(['send', 'order-17', 'approved', '{"by":"ann"}'], { node })
    expect([code, out]).toEqual([
      0,
      `sent approved to run order-17@${NOW} (check progress with \`carillon show order-17\`)\n`,
    ])
    const json = await carillon(['send', 'order-17', 'approved', '--json'], { node })
    expect(JSON.parse(json.out)).toEqual({ id: 'order-17', run: `order-17@${NOW}` })
    expect(node.calls.slice(1)).toEqual([
      'send order-17 approved {"by":"ann"}',
      'send order-17 approved undefined',
    ])
  })

  test.each([
    [
      'payed',
      'carillon: The run is waiting for the message paid or cancelled. The message payed is stored until the handler asks for it.\n',
    ],
    ['paid', ''],
    ['cancelled', ''],
  ])('checks the message name %s against the awaited names and warns: %j', async (name, warning) => {
    const waits = waiting([{ name: 'paid#2' }, { name: 'cancelled' }, { kind: 'sleep', name: 'sleep' }])
    const node = await nodeWith({ ...waits, id: `order-17@${NOW}` })
    const { send } = node
    node.send = (...message) => {
      // The run resumes immediately and waits for another message.
      const next = waiting([{ name: 'shipped' }], { id: `order-17@${NOW}` })
      node.tasksById.set('order-17', { ...(node.tasksById.get('order-17') as TaskView), open: [next] })
      return send.apply(node, message)
    }
    const { code, err } = await carillon(['send', 'order-17', name], { node })
    expect([code, err]).toEqual([0, warning])
  })

  test('rejects invalid JSON with a hint', async () => {
    const node = await nodeWith(waiting([{ name: 'approved' }]))
    const { code, err } = await carillon(['send', 'order-17', 'approved', 'ann'], { node })
    expect([code, err]).toEqual([2, expect.stringMatching(/a JSON string needs its own double quotes/)])
    expect((await carillon(['send', 'order-17'], { node })).code).toBe(2)
    expect((await carillon(['send', 'nobody', 'approved'], { node })).code).toBe(1)
    expect(node.calls).toHaveLength(1)
  })
})
