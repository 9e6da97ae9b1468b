import { expect, test } from 'vitest'
import { optionHint } from '../../src/model/task/options/hints.ts'
import { carillon } from '../cli/fake-node.ts'
import { filesOf } from '../cli/imports/dry-run.ts'
import { PAGES, textOf } from './pages.ts'

const text = PAGES.filter(page => page.startsWith('docs/migration/'))
  .map(page => textOf(page))
  .join('\n')

/** Other schedulers' options and their Carillon equivalents, from the tables of the migration pages. */
const rows = [...text.matchAll(/^\| (`[^|]+) \| `(\w+)` \|/gm)].flatMap(([, theirs = '', ours = '']) =>
  [...theirs.matchAll(/`([\w.]+)`/g)].map(([, word = '']) => ({ word, ours })),
)
const answered = rows.filter(({ word, ours }) => word !== ours && optionHint(word, 5) !== undefined)

test('the migration pages cover more than 15 options that have error hints', () => {
  expect(answered.length).toBeGreaterThan(15)
})

test.each(answered)(
  'the migration page and the error hint for $word suggest the same option',
  ({ word, ours }) => {
    // These two hints name no task option. Finished tasks expire automatically, and rate limits are set on the handler.
    const said = { keep: 'after the retention period', limit: 'set it on the handler' }[ours]
    expect(optionHint(word, 5)).toContain(said ?? ours)
  },
)

test.each(['kubernetes', 'eventbridge', 'systemd'])(
  'the %s example imports the documented task',
  async source => {
    const page = textOf(`docs/migration/${source}.md`)
    const files = [...page.matchAll(/^```\w+\n(# (\S+)\n[^`]+)```$/gm)]
    const paths = filesOf(Object.fromEntries(files.map(([, content, name]) => [name, content])))
    const words = /^carillon (.+)$/m.exec(page)?.[1]?.split(' ') ?? []
    const { out, code } = await carillon(
      words.map(word => paths.find(path => path.replaceAll('\\', '/').endsWith(`/${word}`)) ?? word),
    )
    const options: unknown = JSON.parse(/^```json\n([^`]+)```$/m.exec(page)?.[1] ?? '')
    expect(code).toBe(0)
    expect(JSON.parse(out).tasks).toMatchObject([{ options }])
  },
)
