/** Cron patterns as the users of Quartz, Spring and NestJS write them. */

import { expect, test } from 'vitest'
import { importedTask } from '../../../../src/api/scheduling/imports.ts'
import { offlineTaskDefaults } from '../../../../src/cli/task-plans.ts'
import { occurrences } from '../../../../src/index.ts'
import { defineTask } from '../../../../src/model/task/options/validate.ts'

const from = Date.parse('2031-10-25T21:59:59Z')

test.each(['0 0-23/1 * * *', '0 0 0/1 * * ?'])('%s runs in both copies of a repeated hour', cron => {
  const times = (cron: string) => occurrences({ cron, tz: 'Europe/Berlin' }, { from, count: 30 })
  expect(times(cron)).toEqual(times('0 * * * *'))
})

test('weekday numbers beside ? are rejected in a new task, and kept in an exported task', () => {
  const task = { id: 'a', name: 'report', cron: '0 0 9 ? * 2-6' }
  const defaults = offlineTaskDefaults(from)
  expect(() => defineTask(task, defaults)).toThrow(/write '0 9 \* \* 1-5'.* write '0 0 9 \* \* 2-6'/)
  expect(importedTask(task, defaults, '').input.schedule).toMatchObject({ pattern: task.cron })
})
