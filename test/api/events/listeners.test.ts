import { expect, test, vi } from 'vitest'
import { Listeners } from '../../../src/api/events/listeners.ts'

const refused = (line: string) => ({ type: 'refused', code: 'OTHER_MESH', line }) as const

test('events emitted during startup are delivered to listeners in order', () => {
  const listeners = new Listeners()
  const heard: string[] = []
  listeners.startBuffering()
  listeners.emit(refused('first'))
  listeners.emit(refused('second'))
  listeners.add('refused', ({ line }) => heard.push(line))
  expect(heard).toEqual([])
  listeners.flushBuffered()
  listeners.emit(refused('third'))
  expect(heard).toEqual(['first', 'second', 'third'])
})

test('the startup event buffer is bounded', () => {
  const listeners = new Listeners()
  let heard = 0
  listeners.startBuffering()
  for (let i = 0; i < 30_000; i++) listeners.emit(refused('again'))
  listeners.add('refused', () => heard++)
  listeners.flushBuffered()
  expect(heard).toBe(10_000)
})

test('events beyond the startup buffer cause a warning if they have a listener', () => {
  using warn = vi.spyOn(process, 'emitWarning').mockReturnValue()
  const listeners = new Listeners()
  const listener = vi.fn()
  listeners.startBuffering()
  for (let i = 0; i < 10_003; i++) listeners.emit({ type: 'run' })
  listeners.emit({ type: 'retry' })
  listeners.add('run', listener)
  listeners.flushBuffered()
  expect(listener).toHaveBeenCalledTimes(10_000)
  expect(warn.mock.calls).toEqual([[expect.stringContaining('missed 3 "run" events'), 'CarillonWarning']])
})
