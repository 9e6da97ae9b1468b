import { expect, test } from 'vitest'
import { helpOf } from '../../src/cli/program.ts'
import { COMMANDS } from '../../src/cli/specs/commands.ts'

test('the main help names every subcommand beside its group', () => {
  const lines = helpOf('')
    .replace(/\n {4,}/g, ' ')
    .split('\n')
  for (const [group, command] of COMMANDS.map(({ name }) => name.split(' ')))
    if (command !== undefined)
      expect(lines.find(line => line.startsWith(`  ${group} `))?.split(/,? +/)).toContain(command)
})

test('the help of --profile names the weaker guarantee of economy', () => {
  expect(helpOf('up')).toMatch(/economy\s+is\s+at-most-once/)
})
