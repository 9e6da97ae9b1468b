/** The list of all CLI commands, including their help text. See command.ts for the format. */

import { BULK_COMMANDS } from './bulk.ts'
import { CALENDAR_COMMANDS } from './calendars.ts'
import type { CommandSpec } from './command.ts'
import { DEPLOY_COMMANDS } from './deploy.ts'
import { IMPORT_COMMANDS } from './imports.ts'
import { MESH_COMMANDS } from './mesh.ts'
import { NODE_COMMANDS } from './node.ts'
import { RUN_COMMANDS } from './runs.ts'
import { SCHEDULES_COMMANDS } from './schedules.ts'
import { TASK_COMMANDS } from './tasks.ts'
import { UP_COMMANDS } from './up.ts'

export const COMMANDS: readonly CommandSpec[] = [
  ...UP_COMMANDS,
  ...TASK_COMMANDS,
  ...IMPORT_COMMANDS,
  ...SCHEDULES_COMMANDS,
  ...CALENDAR_COMMANDS,
  ...RUN_COMMANDS,
  ...BULK_COMMANDS,
  ...NODE_COMMANDS,
  ...MESH_COMMANDS,
  ...DEPLOY_COMMANDS,
]

const GROUP_DESCRIPTIONS: Readonly<Record<string, string>> = {
  import: 'import from another scheduler',
  calendar: 'manage holidays and office hours',
  bulk: 'follow and stop bulk operations',
  keys: 'manage access keys to the HTTP API',
  alert: 'manage alert notifications',
}

/** Describes a command group, such as `import`, and names all of its subcommands. */
export function groupSummary(group: string): string {
  const names = COMMANDS.flatMap(({ name }) =>
    name.startsWith(`${group} `) ? name.slice(group.length + 1) : [],
  )
  return `${GROUP_DESCRIPTIONS[group] ?? 'subcommands'}: ${names.join(', ')}`
}
