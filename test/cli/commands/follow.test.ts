import fc from 'fast-check'
import { expect, test, vi } from 'vitest'
import { progressLine } from '../../../src/cli/commands/follow.ts'
import { carillon, FakeNode, NOW, run } from '../fake-node.ts'

test.each([
  [0.5, '[############------------] 50%'],
  [25, '[######------------------] 25%'],
  [{ percent: 99.9, message: 'upload' }, '[########################] 99%, upload'],
  [{ loop: 'users', done: 3 }, '3 done, users'],
  [{ done: 0, total: 0 }, '0 of 0'],
  [{ rows: 7 }, '{"rows":7}'],
  [5000, '5000'],
])('the progress value %j is shown as %s', (progress, line) => {
  expect(progressLine(run({ state: 'running', progress }), NOW)).toBe(line)
})

test('any progress value is safe to print', () => {
  const value = fc.oneof(fc.jsonValue(), fc.constant('\x1b[2J'))
  const fields = fc.record({ done: value, total: value, percent: value, message: value })
  fc.assert(
    fc.property(fc.oneof(value, fields), progress => {
      expect(progressLine(run({ state: 'running', progress }), NOW)).not.toContain('\x1b')
    }),
  )
})

test.each([
  [false, '', '\n'],
  [true, '\r\x1b[K', '\r\x1b[K'],
])('show --follow draws the bar until the run finishes (terminal: %s)', async (tty, before, after) => {
  const node = new FakeNode()
  await node.schedule([{ id: 't', name: 'report', every: '1h' }])
  const task = await node.task('t')
  const reports = [1, 1, 2]
  vi.spyOn(node, 'task').mockImplementation(async () => {
    const open = reports
      .slice(0, 1)
      .map(done => run({ state: 'running', progress: { done, total: 4 }, estimatedEndAt: NOW + 180_000 }))
    return task && { ...task, open }
  })
  const { out, code } = await carillon(['show', 't', '--follow'], {
    node,
    tty,
    sleep: async () => void reports.shift(),
  })
  expect(code).toBe(0)
  expect(out.match(/25%/g)).toHaveLength(tty ? 2 : 1)
  expect(out).toContain(`${before}[############------------] 50%, about 3m left, 2 of 4${after}id `)
})
