/** `carillon trigger` on a one-shot task that has not ended. */

import { expect, test, vi } from 'vitest'
import { runProgram } from '../../../src/cli/program.ts'
import { FakeNode, worldOf } from '../fake-node.ts'

test.each([
  { line: 'once', isTTY: true, stdin: 'y\n', asks: true, runs: 1 },
  { line: 'daily once', isTTY: true, stdin: '\n', asks: true, runs: 0 },
  { line: 'once --yes', isTTY: true, stdin: '', asks: false, runs: 1 },
  { line: 'once --json', isTTY: true, stdin: '', asks: false, runs: 1 },
  { line: 'once', isTTY: false, stdin: '', asks: false, runs: 1 },
  { line: 'daily', isTTY: true, stdin: '', asks: false, runs: 1 },
])('trigger $line (terminal: $isTTY) starts $runs runs', async ({ line, isTTY, stdin, asks, runs }) => {
  const node = new FakeNode()
  await node.scheduleTasks([
    { id: 'once', name: 'mail', after: '1d' },
    { id: 'daily', name: 'mail', cron: '@daily' },
  ])
  const trigger = vi.spyOn(node, 'trigger')
  const { world, ran } = worldOf({ node, tty: true, stdin })
  Object.assign(world.stdin, { isTTY })
  expect(await runProgram(['trigger', ...line.split(' ')], world)).toBe(runs === 0 ? 1 : 0)
  expect(ran.err.includes('[y/N]')).toBe(asks)
  expect(ran.err.includes('once is a one-shot task')).toBe(asks || !isTTY)
  expect(trigger).toHaveBeenCalledTimes(runs)
})
