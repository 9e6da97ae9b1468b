/** A rollback undoes a step that completes after the step or its attempt has timed out. */

import { describe, expect, test, vi } from 'vitest'
import { meshOf } from '../meshes.ts'
import { shop, TIMEOUT, testTimedOutSteps } from './timed-out-steps.ts'

describe.each(['at-least-once', 'exactly-once'])('with the %s guarantee', guarantee =>
  testTimedOutSteps(1, guarantee),
)

test('a step is undone on a node that does not own its task', async () => {
  const mesh = await meshOf({ nodes: 3, handlers: {} })
  const undo = vi.fn()
  mesh.node.handle('order', run => run.step('charge', () => mesh.sleep('5s'), { undo }))
  await mesh.node.schedule([...'abcdef'].map(id => ({ id, name: 'order', retry: false, ...TIMEOUT })))
  await mesh.advance('20s')
  expect(undo.mock.calls.map(([, { signal }]) => signal.aborted)).toEqual(Array(6).fill(false))
})

test.each([
  ['step', {}, TIMEOUT, ['reserve', 'charge']],
  ['attempt', TIMEOUT, {}, []],
])(
  'after a timeout of its %s, an at-most-once run undoes all steps or none',
  async (_, task, options, expected) => {
    const { mesh, undone } = await shop(1, { guarantee: 'at-most-once', ...task }, step =>
      step('reserve').then(() => step('charge', 5000, options)),
    )
    await mesh.advance('20s')
    expect(undone).toEqual(expected)
  },
)

test('a failing compensation is retried, and causes a warning when its worker closes', async () => {
  using warn = vi.spyOn(process, 'emitWarning').mockReturnValue()
  const undo = vi.fn(() => Promise.reject(new Error('unavailable')))
  const { mesh } = await shop(1, {}, step => step('charge', 5000, { ...TIMEOUT, undo }))
  await mesh.advance('1m')
  expect(undo.mock.calls.length).toBeGreaterThan(3)
  expect(warn).toHaveBeenCalledExactlyOnceWith(expect.stringContaining('still pending'), 'CarillonWarning')
  await mesh.close()
  expect(warn).toHaveBeenLastCalledWith(expect.stringContaining('has closed'), 'CarillonWarning')
})

test('a step beyond the limit of pending steps causes a warning', async () => {
  using warn = vi.spyOn(process, 'emitWarning').mockReturnValue()
  const options = { ...TIMEOUT, undo: () => Promise.reject(new Error('unavailable')) }
  const { mesh } = await shop(1, {}, step =>
    Promise.all([...'abcdefghi'].map(name => step(name, 5000, options, name.repeat(4_000_000)))),
  )
  await mesh.advance('5100ms')
  expect(warn).toHaveBeenCalledExactlyOnceWith(expect.stringContaining('Too many'), 'CarillonWarning')
  await mesh.close()
})
