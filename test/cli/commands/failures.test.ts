import { expect, test } from 'vitest'
import { carillon } from '../fake-node.ts'

test('failures groups failed tasks by error', async () => {
  const { code, out } = await carillon(['failures'])
  expect(code).toBe(0)
  expect(out).toMatch(/COUNT +HANDLER +LATEST +ID +ERROR\n +3 +report +now +f00 +Error: no luck\n/)
})

test.each([
  [['retry'], 'retry needs exactly one of: task or run IDs'],
  [['retry', 'a', '--all'], 'retry needs exactly one of: task or run IDs'],
  [['retry', 'a', '--name', 'x'], '--name and --tag require --all'],
  [['retry', 'a', '--rate', '1/s'], '--rate requires --all'],
  [['retry', '--all', '--wait'], '--wait requires task or run IDs'],
  [['retry', 'a', '--payload', '1', '--merge', '{}'], '--payload cannot be combined with --merge'],
  [['failures', '--since', 'lately'], '--since'],
  [['retry', 'a', '--payload', '{'], '--payload'],
])('%j is rejected', async (argv, message) => {
  const { code, err } = await carillon(argv)
  expect([code, err.includes(message)]).toEqual([2, true])
})
