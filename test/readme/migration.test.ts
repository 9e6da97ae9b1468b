import { expect, test } from 'vitest'
import { optionHint } from '../../src/task/options/hints.ts'
import { textOf } from './pages.ts'

/** Task options of others, and ours, as the page has them side by side. */
const rows = [...textOf('docs/coming-from.md').matchAll(/^\| (`[^|]+) \| `(\w+)` \|/gm)].flatMap(
  ([, theirs = '', ours = '']) =>
    [...theirs.matchAll(/`([\w.]+)`/g)].map(([, word = '']) => ({ word, ours })),
)
const answered = rows.filter(({ word, ours }) => word !== ours && optionHint(word, 5) !== undefined)

test('the page has the words that errors know', () => {
  expect(answered.length).toBeGreaterThan(15)
})

test.each(answered)('the page and the error about $word lead to the same option', ({ word, ours }) => {
  // What ends goes by itself, so the error asks for no option; a rate is one of the limits of the handler.
  const said = { keep: 'after the retention period', limit: 'set it on the handler' }[ours]
  expect(optionHint(word, 5)).toContain(said ?? ours)
})
