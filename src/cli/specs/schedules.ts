/** Specs of the commands that work with schedule files. */

import type { CommandSpec } from './command.ts'
import { CONNECTION_OPTIONS } from './options.ts'

const SCHEDULE_FILE_ARGUMENT = {
  name: 'file',
  text: 'schedule file in YAML, JSON, TypeScript or JavaScript (- for stdin)',
  completion: 'file',
} as const
const ADOPT_OPTION = {
  flags: '--adopt',
  text: 'take over existing tasks with the same IDs that this file did not create',
}

export const SCHEDULES_COMMANDS: readonly CommandSpec[] = [
  {
    name: 'plan',
    summary: 'preview the changes that a schedule file would make',
    details: `A schedule file has a \`name\` and a \`tasks\` list of recurring tasks, each with
an \`id\`. A TypeScript or JavaScript file is executed to obtain them. The exit
code is 1 if the file cannot be applied.`,
    words: [SCHEDULE_FILE_ARGUMENT],
    options: [
      { flags: '--check', text: 'also exit with code 1 if anything would change' },
      ADOPT_OPTION,
      ...CONNECTION_OPTIONS,
    ],
    examples: ['carillon plan schedules.yaml', 'carillon plan schedules.ts --check'],
    load: async () => (await import('../schedules/apply.ts')).plan,
  },
  {
    name: 'apply',
    summary: 'create, update and cancel tasks to match a schedule file',
    details: `Each task is tagged schedules:NAME, using the name in the file. Tasks with
that tag that are no longer in the file are cancelled. Other tasks are not
affected. Pauses and skips are preserved. If the plan contains an error,
nothing is changed.`,
    words: [SCHEDULE_FILE_ARGUMENT],
    options: [
      ADOPT_OPTION,
      {
        flags: '--force',
        text: "apply even if more than half of the file's tasks would be cancelled",
      },
      ...CONNECTION_OPTIONS,
    ],
    examples: ['carillon apply schedules.yaml'],
    load: async () => (await import('../schedules/apply.ts')).apply,
  },
]
