/** Earlier releases stored no identity for child tasks, so their children are matched by position. */

import { expect, test } from 'vitest'
import { ChildGroups, parseChildrenOptions } from '../../../src/api/steps/child-groups.ts'
import { STEP_ENTRY_DEFAULTS, type StepEntry } from '../../../src/model/task/steps/entries.ts'
import { Steps } from '../../../src/model/task/steps/steps.ts'

const host = { id: 'a@1', fingerprint: 'me', child: () => new Uint8Array(0) }
const wanted = Buffer.from(JSON.stringify({ count: 2, prefix: 'a@1/c0.1.', mode: 'all' }))
const tasksOf = (...payloads: string[]) => payloads.map(payload => ({ name: 'ship', payload }))
const ended = (n: number, state: 'done' | 'failed'): StepEntry => ({
  ...STEP_ENTRY_DEFAULTS,
  kind: 'child',
  key: `all/${n}`,
  state,
  order: n,
  body: Buffer.from(state === 'done' ? `${n}` : '{"name":"Error","message":"no"}'),
})

function groupsOf(state: StepEntry['state'], ...ends: readonly StepEntry[]): ChildGroups {
  const steps = new Steps()
  const body = state === 'open' ? wanted : STEP_ENTRY_DEFAULTS.body
  for (const entry of [{ ...STEP_ENTRY_DEFAULTS, kind: 'all', key: 'all', state, body } as const, ...ends])
    steps.take(entry)
  return new ChildGroups(host, steps)
}

test.each([
  ['under way', groupsOf('open', ended(2, 'done'))],
  ['done', groupsOf('done', ended(1, 'done'), ended(2, 'done'))],
  ['done with a failure', groupsOf('done', ended(2, 'failed'))],
])('a legacy group that is %s is reused, and an additional task starts a new group', (_, groups) => {
  const plan = parseChildrenOptions([], undefined)
  const found = groups.find('all', tasksOf('tea', 'cups'), plan)
  expect(found).toMatchObject({ newCount: 0, groups: [{ key: 'all' }] })
  const next = groups.find('all#2', tasksOf('pots'), plan)
  expect(next).toMatchObject({ newCount: 1, groups: [] })
  expect(groups.begin(next, tasksOf('pots'), plan).pages[0].entries.map(({ key }) => key)).toEqual([
    'all#2',
    'all#2',
  ])
})

test('a failed legacy group keeps only its completed children', () => {
  const groups = groupsOf('failed', ended(1, 'done'))
  const plan = parseChildrenOptions([], undefined)
  const found = groups.find('all', tasksOf('tea', 'cups'), plan)
  expect(found.children).toEqual([{ all: 'all', n: 1 }, undefined])
  const { requested: asked } = groups.begin(found, tasksOf('tea', 'cups'), plan)
  expect(asked.children).toEqual([
    { all: 'all', n: 1 },
    { all: 'all#10001', n: 1 },
  ])
})
