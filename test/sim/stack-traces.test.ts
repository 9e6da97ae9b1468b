import { expect, test } from 'vitest'
import { portableStacks } from '../../sim/stack-traces.ts'
import { VirtualClock } from '../../sim/virtual-clock.ts'
import { CarillonError } from '../../src/errors.ts'

test('portableStacks omits directories and clock frames, and can be undone', async () => {
  const before = { ...Error }
  const restore = portableStacks()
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
  const restore = portableStacks()
  const { stack } = new CarillonError('NOT_FOUND', 'no such task')
  restore()
  expect(stack).toBe('CarillonError: no such task')
})
