import { expect, test } from 'vitest'
import { COMMANDS } from '../../src/cli/specs/commands.ts'
import { COMMAND_GROUPS } from '../../src/cli/specs/groups.ts'
import { carillon } from './fake-node.ts'

test('the main help names every subcommand beside its group', async () => {
  const lines = (await carillon(['--help'])).out.replace(/\n {4,}/g, ' ').split('\n')
  for (const [group, command] of COMMANDS.map(({ name }) => name.split(' ')))
    if (command !== undefined)
      expect(lines.find(line => line.startsWith(`  ${group} `))?.split(/,? +/)).toContain(command)
})

test('the help of --profile names the weaker guarantee of economy', async () => {
  expect((await carillon(['up', '--help'])).out).toMatch(/economy\s+is\s+at-most-once/)
})

test('every command belongs to exactly one group', () => {
  const grouped = COMMAND_GROUPS.flatMap(({ commands }) => commands.map(({ name }) => name))
  expect(grouped.sort()).toEqual(COMMANDS.map(({ name }) => name).sort())
})

test('the main help lists each command under the title of its group', async () => {
  const sections = (await carillon(['--help'])).out.split('\n\n')
  for (const { title, commands } of COMMAND_GROUPS) {
    const section = sections.find(text => text.startsWith(`${title}:\n`))
    expect(section?.match(/(?<=^ {2})\S+/gm)).toEqual([
      ...new Set(commands.map(({ name }) => name.split(' ')[0])),
    ])
  }
})
