import { expect, test } from 'vitest'
import { Block, TICK_MS } from '../../../src/adapters/watchdog/block.ts'
import type { Culprit } from '../../../src/adapters/watchdog/messages.ts'

const inHandler = (handler: string, ticks: number): Culprit[] =>
  Array(ticks).fill({ handler, run: `${handler}@1`, location: 'parse (report.js:9)' })

function blockOf(samples: readonly Culprit[], cpuMsPerTick = TICK_MS): Block {
  const block = new Block(2000, { cpuMs: 0, isSleeping: false })
  for (const [i, sample] of samples.entries()) {
    block.tick(TICK_MS, { cpuMs: (i + 1) * cpuMsPerTick, isSleeping: false })
    block.addSample(sample)
  }
  return block
}

test('a handler is charged only for its share of a block, at its original location', () => {
  const block = blockOf([...inHandler('mail', 2), ...inHandler('report', 32)])
  expect(block.isLong).toBe(true)
  expect(block.describe(8500, true, new Map([['parse (report.js:9)', 'parse (report.ts:31)']]))).toEqual({
    ms: 8500,
    handler: 'report',
    runs: ['report@1'],
    text: 'Handler report blocked the event loop for 8.0 s at parse (report.ts:31)',
  })
})

test('no handler is named if each did only a small part of the work', () => {
  const block = blockOf(['a', 'b', 'c', 'd'].flatMap(name => inHandler(name, 3)))
  expect(block.describe(3000, true).text).toBe('Unidentified code blocked the event loop for 3.0 s')
})

test('a thread that gets almost no CPU for a minute is not blocked', () => {
  expect(blockOf(inHandler('report', 240), 2).isLong).toBe(false)
})

test('a suspension neither causes nor lengthens a block', () => {
  const short = blockOf([])
  short.tick(60_000, { cpuMs: 0, isSleeping: true })
  expect(short.isLong).toBe(false)
  const long = blockOf(inHandler('report', 12))
  long.tick(60_000, { cpuMs: 3000, isSleeping: false })
  expect(long.describe(63_000, true).ms).toBe(3000 + TICK_MS)
})
