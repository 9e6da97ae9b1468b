/** Deploys of workflows whose file cannot be read, because Vitest transforms this file. */

import { Session } from 'node:inspector'
import { expect, onTestFinished, test, vi } from 'vitest'
import type { Run } from '../../../src/index.ts'
import { meshOf } from '../meshes.ts'

type Work = (run: Run) => Promise<unknown>

const wrap =
  (work: Work): Work =>
  run =>
    work(run)
const whole: Work = run => run.sleep('30d')
const split: Work = run => run.sleep('27d').then(() => run.sleep('3d'))
let serial = 0
const numbered: Work = run => run.all([{ name: 'part', payload: serial++ }])

test.each<[string, Work, Work, boolean, string]>([
  ['a split sleep blocks the run', whole, split, false, 'may belong to another call'],
  ['a split sleep in a helper causes a warning', wrap(whole), wrap(split), true, '1 with a warning'],
])('%s, without the debugger', async (_, before, after, ok, text) => {
  const connect = vi.spyOn(Session.prototype, 'connect')
  onTestFinished(() => connect.mockRestore())
  const mesh = await meshOf({ handlers: { work: before } })
  await mesh.node.schedule({ name: 'work' })
  await mesh.advance('5s')
  expect(await mesh.check({ work: after })).toMatchObject({ ok, text: expect.stringContaining(text) })
  expect(connect).not.toHaveBeenCalled()
})

test.each<[string, Work, boolean]>([
  ['a replaced child in a helper blocks the run', run => run.all([{ name: 'part' }]), true],
  ['an unchanged helper can compute another payload', numbered, false],
])('%s', async (_, after, isHeld) => {
  const mesh = await meshOf()
  mesh.node.handle('work', wrap(numbered))
  await mesh.node.schedule({ id: 'a', name: 'work' })
  await mesh.advance('5s')
  mesh.crash(0)
  const node = await mesh.restart(0)
  node.handle('work', wrap(after))
  node.handle('part', () => 1)
  await mesh.advance('10s')
  expect(await node.runs('a')).toMatchObject([isHeld ? { held: { why: 'tasks' } } : { state: 'completed' }])
})
