import { expect, test } from 'vitest'
import { installDeterministicStacks } from '../../sim/stack-traces.ts'
import { VirtualClock } from '../../sim/virtual-clock.ts'
import { CarillonError } from '../../src/errors.ts'

test('installDeterministicStacks omits directories and clock frames, and can be undone', async () => {
  const before = { ...Error }
  const restore = installDeterministicStacks()
  const clock = new VirtualClock()
  let stack = ''
  clock.setTimer(1, function due() {
    stack = String(new Error('why').stack)
  })
  await clock.advanceBy(2)
  restore()
  expect(stack).toMatch(/^Error: why\n {4}at \S*due \(stack-traces\.test\.ts:\d+\)$/)
  expect({ ...Error }).toEqual(before)
})

test('a CarillonError has no stack frames, so simulations do not depend on line numbers', () => {
  const restore = installDeterministicStacks()
  const { stack } = new CarillonError('NOT_FOUND', 'no such task')
  restore()
  expect(stack).toBe('CarillonError: no such task')
})
