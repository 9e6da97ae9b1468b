/** Groups the commands by purpose, for the sections of `carillon --help` and the pages of the CLI reference. */

import type { CommandSpec } from './command.ts'
import { COMMANDS } from './commands.ts'

export interface CommandGroup {
  /** File name of the group's reference page, without the extension. */
  readonly id: string
  readonly title: string
  readonly summary: string
  readonly commands: readonly CommandSpec[]
}

/** Every command belongs to exactly one group. */
export const COMMAND_GROUPS: readonly CommandGroup[] = [
  {
    id: 'nodes',
    title: 'Set up and run a node',
    summary: 'Create a project, start a node and check its health.',
    commands: commandsNamed('init', 'up', 'status', 'queues', 'doctor', 'install-service', 'completion'),
  },
  {
    id: 'tasks',
    title: 'Manage tasks',
    summary: 'Schedule, list, pause and cancel tasks.',
    commands: commandsNamed(
      'schedule',
      'ls',
      'show',
      'update',
      'trigger',
      'pause',
      'resume',
      'cancel',
      'bulk',
    ),
  },
  {
    id: 'schedules',
    title: 'Manage recurring schedules',
    summary: 'Preview, skip and backfill occurrences, define calendars and apply schedule files.',
    commands: commandsNamed('preview', 'skip', 'backfill', 'calendar', 'plan', 'apply'),
  },
  {
    id: 'runs',
    title: 'Monitor and retry runs',
    summary: 'Read run history and logs, retry failed runs and configure alerts.',
    commands: commandsNamed('runs', 'logs', 'watch', 'explain', 'failures', 'retry', 'alert', 'audit'),
  },
  {
    id: 'workflows',
    title: 'Manage workflows',
    summary: 'Inspect workflow steps, send messages to runs and check new handler code before a deploy.',
    commands: commandsNamed('steps', 'send', 'check'),
  },
  {
    id: 'mesh',
    title: 'Operate a mesh (cluster)',
    summary: 'Add and remove nodes, manage access keys and suspend all work for maintenance.',
    commands: commandsNamed(
      'peers',
      'ring',
      'token',
      'keys',
      'limit',
      'pause-queue',
      'resume-queue',
      'freeze',
      'thaw',
      'drain',
      'forget',
      'recover',
    ),
  },
  {
    id: 'data',
    title: 'Back up and migrate',
    summary: 'Back up, restore and export tasks, or import them from another scheduler.',
    commands: commandsNamed('backup', 'restore', 'export', 'import'),
  },
]

/** Returns the commands with these names, including their subcommands. */
function commandsNamed(...names: readonly string[]): CommandSpec[] {
  return names.flatMap(first => COMMANDS.filter(({ name }) => name.split(' ')[0] === first))
}
