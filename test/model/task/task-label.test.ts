import { expect, test } from 'vitest'
import { taskLabel } from '../../../src/model/task/task-label.ts'

const HASH = '4de2051a02c23ca27a4b4943b5974dea9d1c81e4'
const MADE = '0mwzfgccv000_0005ewlky'

test("a task's label is its user-supplied ID, else its command, else its handler name", () => {
  const labels = (name: string, payload?: unknown) =>
    ['key-west', `key-${HASH}`, `req-${HASH}`, 'crontab:root:0a1b', MADE].map(id =>
      taskLabel({ id, name, payload }),
    )
  const command = 'backup --all'
  expect(labels('command', { command })).toEqual(['key-west', command, command, command, command])
  expect(labels('mail', { to: 'ann' })).toEqual(['key-west', 'mail', 'mail', 'mail', 'mail'])
  const [, long] = labels('command', { command: 'x'.repeat(500) })
  expect(long).toHaveLength(120)
})
