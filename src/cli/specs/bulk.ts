/** Specs of the commands that follow and stop bulk operations, and the flags that start an operation. */

import { QUEUE_STATES } from '../../model/task/controls/queues.ts'
import type { OptionSpec } from '../flags.ts'
import type { CommandSpec } from './command.ts'
import { CONNECTION_OPTIONS, SEARCH_OPTIONS } from './options.ts'

export const QUEUE_STATE_OPTION: OptionSpec = {
  flags: '--queue-state <state>',
  text: 'only tasks that are counted under this state of their queue',
  choices: QUEUE_STATES,
}
export const FAILURE_OPTION: OptionSpec = {
  flags: '--failure <id>',
  text: 'only dead tasks in this error group from `carillon failures`',
  once: 'Run the command for each group.',
}
export const BULK_START_OPTIONS: readonly OptionSpec[] = [
  QUEUE_STATE_OPTION,
  ...SEARCH_OPTIONS,
  { flags: '--rate <rate>', text: 'change the matching tasks at this rate at most, like 100/s' },
  { flags: '--detach', text: 'print the ID of the bulk operation instead of waiting for its end' },
]

const OPERATION_ID_ARGUMENT = { name: 'id', text: 'operation ID from `carillon bulk ls`' }

export const BULK_COMMANDS: readonly CommandSpec[] = [
  {
    name: 'bulk ls',
    also: ['bulk list'],
    summary: 'list recent bulk operations and their progress',
    details: 'To start an operation, pass --all to retry, cancel, pause or resume.',
    words: [],
    options: CONNECTION_OPTIONS,
    examples: ['carillon bulk ls', 'carillon bulk ls --json'],
    load: async () => (await import('../commands/bulk.ts')).ls,
  },
  {
    name: 'bulk wait',
    summary: 'wait for a bulk operation and print its result',
    words: [OPERATION_ID_ARGUMENT],
    options: CONNECTION_OPTIONS,
    examples: ['carillon bulk wait bulk-5d0c1b7e9a44f2c1'],
    load: async () => (await import('../commands/bulk.ts')).wait,
  },
  {
    name: 'bulk stop',
    summary: 'stop a bulk operation after its current batch',
    words: [OPERATION_ID_ARGUMENT],
    options: CONNECTION_OPTIONS,
    examples: ['carillon bulk stop bulk-5d0c1b7e9a44f2c1'],
    load: async () => (await import('../commands/bulk.ts')).stop,
  },
]
