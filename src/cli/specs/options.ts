/** Flags and positional arguments that several commands share. */

import type { Schema } from '../../lib/json-schema.ts'
import { TASK_SCHEMA } from '../../model/task/options/options.ts'
import { schemaAt } from '../../model/task/options/schema.ts'
import { longFlag, type OptionSpec } from '../flags.ts'

/**
 * Returns a factory for flags that map to options of the schema. The schema supplies each flag's choices, bounds and
 * repeatability. The option name defaults to the flag in camel case. Pass `option` to override it, as for `tags` or
 * `retry.kind`.
 */
export function createFlagFactory(
  options: Schema,
): (flags: string, text: string, option?: string) => OptionSpec {
  return (flags, text, option) => {
    const camel = longFlag({ flags })
      .slice(2)
      .replace(/-(.)/g, (_, letter: string) => letter.toUpperCase())
    const path = (option ?? camel).split('.')
    const schema = schemaAt(options, path)
    if (schema === undefined) throw new Error(`${flags} stands for no option`)
    const choices = (schema.anyOf?.[0] ?? schema).enum
    return { flags, text, many: schema.type === 'array', ...(choices && { choices }), sets: { path, schema } }
  }
}

export const taskFlag = createFlagFactory(TASK_SCHEMA)

export const JSON_OPTION: OptionSpec = { flags: '--json', text: 'print machine-readable JSON' }
export const DATA_DIR_OPTION: OptionSpec = {
  flags: '--data <dir>',
  text: 'data directory (env: CARILLON_DATA, default: ./carillon-data)',
  completion: 'directory',
}
/** The flags that select the node to connect to, plus `--json`. */
export const CONNECTION_OPTIONS: readonly OptionSpec[] = [
  {
    flags: '--join <address>',
    text: 'connect directly to the mesh: pass a join token, or set CARILLON_SECRET and pass HOST:PORT, local or mdns',
    many: true,
  },
  { flags: '--store <url>', text: 'connect through the database that the nodes share (env: CARILLON_STORE)' },
  { flags: '--mesh <name>', text: 'mesh name for --join (default: carillon) or --store' },
  {
    flags: '--url <url>',
    text: "URL of the node's HTTP API (env: CARILLON_URL, default: found through --data)",
  },
  {
    flags: '--token-file <file>',
    text: 'file containing the API token (or put the token in CARILLON_TOKEN)',
    completion: 'file',
  },
  {
    ...DATA_DIR_OPTION,
    text: 'data directory of a local node (env: CARILLON_DATA, default: ./carillon-data)',
  },
  JSON_OPTION,
]
export const WAIT_OPTIONS: readonly OptionSpec[] = [
  { flags: '--wait', text: 'wait for the run, print its result, and exit with code 1 if it fails' },
  { flags: '--wait-max <duration>', text: 'time limit for --wait (default: 1h)' },
]
export const TZ_OPTION: OptionSpec = { flags: '--tz <zone>', text: 'IANA time zone', completion: 'zone' }
export const CRONTAB_FORMAT_OPTION: OptionSpec = {
  flags: '--form <form>',
  text: 'crontab format: system has a user field, user has none (default: auto-detect)',
  choices: ['auto', 'user', 'system'],
}
export const DST_OPTIONS: readonly OptionSpec[] = [
  taskFlag('--dst-gap <policy>', 'how to handle local times that daylight saving time skips', 'dst.gap'),
  taskFlag(
    '--dst-overlap <policy>',
    'how to handle local times that daylight saving time repeats',
    'dst.overlap',
  ),
]
export const LIMIT_OPTION: OptionSpec = { flags: '-n, --limit <n>', text: 'maximum number of results' }
export const TASK_ID_ARGUMENT = { name: 'id', text: 'task ID', completion: 'task' } as const
export const TASK_OR_RUN_ID_ARGUMENT = { ...TASK_ID_ARGUMENT, text: 'task ID or run ID' } as const
export const TASK_IDS_ARGUMENT = { name: 'ids', text: 'task IDs', completion: 'task', many: true } as const

export const SEARCH_OPTIONS: readonly OptionSpec[] = [
  {
    flags: '--where <field=value>',
    text: 'only if payload.*, meta.*, result.* or error.message equals this value (repeatable)',
    many: true,
  },
  { flags: '--text <text>', text: 'only if the ID, key, payload, meta, result or error contains this text' },
]

export function tenantOption(text: string): OptionSpec {
  return { flags: '--tenant <tenant>', text, once: 'Run the command for each tenant.' }
}
