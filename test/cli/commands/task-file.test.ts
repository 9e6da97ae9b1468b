import { expect, test } from 'vitest'
import { parseTaskFile } from '../../../src/cli/commands/schedule.ts'

test.each(['\n', '\r\n', '\r'])('the lines of a task file can end with %j', end => {
  expect(parseTaskFile(['{"name":"a"}', '', '{"name":"b"}', ''].join(end), 'tasks')).toMatchObject({
    tasks: [{ name: 'a' }, { name: 'b' }],
    lines: [1, 3],
  })
})
