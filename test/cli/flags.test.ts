import { expect, test } from 'vitest'
import { Flags } from '../../src/cli/flags.ts'
import { COMMANDS } from '../../src/cli/specs/commands.ts'
import { taskFlag } from '../../src/cli/specs/options.ts'
import { TASK_SCHEMA } from '../../src/model/task/options/options.ts'

const specsOf = (command: string) => COMMANDS.find(({ name }) => name === command)?.options ?? []

test('flags that stand for options are read by their schemas, and put in their places', () => {
  const values = {
    priority: '-3',
    startWithin: '5m',
    retryKind: 'fixed',
    retryBase: '2s',
    tag: ['a'],
    at: 'noon',
    wait: true,
  }
  expect(new Flags(specsOf('schedule'), values).options(flag => `the instant of ${flag}`)).toEqual({
    priority: -3,
    startWithin: 300_000,
    retry: { kind: 'fixed', base: 2000 },
    tags: ['a'],
    at: 'the instant of --at',
  })
})

test('a number is refused by the limits of its option, with the name of the flag', () => {
  expect(() => new Flags(specsOf('up'), { expect: '49' }).options()).toThrow(
    "--expect is '49'. Expected an integer from 1 to 48",
  )
})

test('a flag has the choices of its option, and may be given again if that is a list', () => {
  expect(taskFlag('--misfire <policy>', '')).toMatchObject({ choices: ['once', 'all', 'skip'], many: false })
  expect(taskFlag('--tag <tag>', '', 'tags').many).toBe(true)
})

test('a flag that is not described, or stands for no option, is a fault also if nobody gives it', () => {
  expect(() => new Flags(specsOf('ls')).text('--tags')).toThrow('the command has no flag --tags')
  expect(() => taskFlag('--urgency <n>', '')).toThrow('stands for no option')
})

test('each option of a task has a flag, but for those that are named here', () => {
  const set = new Set(specsOf('schedule').map(({ sets }) => sets?.path[0]))
  const readByHand = ['name', 'payload', 'every', 'when', 'tz', 'jitter']
  const onlyInFiles = ['keep']
  expect(Object.keys(TASK_SCHEMA.properties).filter(option => !set.has(option))).toEqual([
    ...readByHand,
    ...onlyInFiles,
  ])
})
