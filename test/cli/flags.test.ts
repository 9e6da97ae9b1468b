import { expect, test } from 'vitest'
import { Flags } from '../../src/cli/flags.ts'
import { COMMANDS } from '../../src/cli/specs/commands.ts'
import { taskFlag } from '../../src/cli/specs/options.ts'
import { TASK_SCHEMA } from '../../src/model/task/options/options.ts'

const specsOf = (command: string) => COMMANDS.find(({ name }) => name === command)?.options ?? []

test('flags are parsed by their option schemas into nested options', () => {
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

test('the placeholder in the help text does not affect parsing', () => {
  const specs = ['--done-by <time>', '--debounce <wait>', '--end <date>'].map(flags => taskFlag(flags, ''))
  const flags = new Flags(specs, { doneBy: '06:00', debounce: '2s', end: 'noon' })
  expect(flags.options(() => 12)).toEqual({ doneBy: '06:00', debounce: 2000, end: 12 })
})

test('an out-of-range number is rejected with the flag name', () => {
  expect(() => new Flags(specsOf('up'), { expect: '49' }).options()).toThrow(
    "--expect is '49'. Expected an integer from 1 to 48",
  )
})

test("a flag inherits its option's choices and is repeatable for list options", () => {
  expect(taskFlag('--misfire <policy>', '')).toMatchObject({ choices: ['once', 'all', 'skip'], many: false })
  expect(taskFlag('--tag <tag>', '', 'tags').many).toBe(true)
})

test('reading an undeclared flag or declaring a flag without an option throws', () => {
  expect(() => new Flags(specsOf('ls')).text('--tags')).toThrow('the command has no flag --tags')
  expect(() => taskFlag('--urgency <n>', '')).toThrow('stands for no option')
})

test('every task option has a flag, except the listed options', () => {
  const set = new Set(specsOf('schedule').map(({ sets }) => sets?.path[0]))
  const readByHand = ['name', 'payload', 'every', 'when', 'tz', 'jitter', 'meta']
  const onlyInFiles = ['keep']
  expect(Object.keys(TASK_SCHEMA.properties).filter(option => !set.has(option))).toEqual([
    ...readByHand,
    ...onlyInFiles,
  ])
})
