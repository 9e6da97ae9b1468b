import { describe, expect, test, vi } from 'vitest'
import { candidatesOf } from '../../src/cli/complete.ts'
import { Flags } from '../../src/cli/flags.ts'
import { COMMANDS } from '../../src/cli/specs/commands.ts'
import { carillon, FakeNode } from './fake-node.ts'

describe.each([
  ['retry', '--as-it-is', '--ignore-step-changes'],
  ['schedule', '--anyway', '--force'],
  ['apply', '--anyway', '--force'],
  ['import crontab', '--anyway', '--force'],
  ['freeze', '--why', '--reason'],
  ['alert set', '--again', '--repeat-interval'],
] as const)('%s %s, now %s', (command, old, current) => {
  test('either spelling sets the value, and the current spelling wins', () => {
    const { options } = COMMANDS.find(({ name }) => name === command)!
    const read = (...given: string[]) =>
      new Flags(options, Object.fromEntries(given.map(flag => [flag.slice(2), flag]))).value(current)
    expect([read(), read(old), read(current), read(current, old)]).toEqual([undefined, old, current, current])
  })

  test('the help marks the old spelling as deprecated, and completion omits it', async () => {
    const { out } = await carillon([...command.split(' '), '--help'])
    expect(out).toMatch(new RegExp(`\n  ${old} .*deprecated: use ${current}\n`))
    const { values } = await candidatesOf([...command.split(' '), '--'], async () => [])
    expect(values.map(([flag]) => flag).filter(flag => flag === old || flag === current)).toEqual([current])
  })
})

test.each(['--as-it-is', '--ignore-step-changes'])('retry %s ignores step changes', async flag => {
  const retry = vi.fn(async () => 'order@1')
  await carillon(['retry', 'order', flag], { node: Object.assign(new FakeNode(), { retry }) })
  expect(retry).toHaveBeenCalledWith('order', { ignoreStepChanges: true })
})

test.each(['--anyway', '--force'])('schedule --file %s accepts a task without a handler', async flag => {
  const node = new FakeNode()
  const { code } = await carillon(['schedule', '--file', '-', flag], {
    node,
    stdin: '{"id":"a","name":"unknown"}',
  })
  expect([code, node.tasksById.has('a')]).toEqual([0, true])
})
