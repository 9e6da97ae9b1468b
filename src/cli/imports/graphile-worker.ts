/**
 * Imports a Graphile Worker crontab file and the waiting jobs in its database. The task identifier becomes the handler
 * name.
 */

import { type PostgresReader, readPostgres } from '../../adapters/stores/databases/foreign-data.ts'
import type { TaskOptions } from '../../model/task/options/options.ts'
import { parseGraphileCron } from '../../model/task/schedule/foreign/dialects.ts'
import { clampAttempts, clampPriority, Fields, toHandlerName } from './fields.ts'
import { exactNumber, parseExact } from './json.ts'
import { type Importer, NotImportable, type TaskDraft } from './reading.ts'
import { timeSpan } from './time-span.ts'

type Row = Record<string, unknown>

const CRONTAB_LINE_PATTERN = /^((?:[\d*/,-]+\s+){5})([_a-zA-Z][\w:/-]*)(?:\s+\?(\S+))?(?:\s+(\{.*\}))?$/

export const readGraphileWorker: Importer = async (context, sources, reading) => {
  for (const source of sources) {
    if (source.includes('://')) {
      const schema = context.flags.text('--schema') ?? 'graphile_worker'
      await readPostgres(source, parseExact, async (database, from) => {
        const jobs = await readJobs(database, schema)
        if (jobs === undefined)
          reading.reject(
            { from, name: '' },
            `The schema ${schema} has no jobs table. If graphile-worker uses another schema, pass --schema.`,
          )
        for (const row of jobs ?? []) reading.addDraft({ from, name: String(row.id) }, () => jobToDraft(row))
      })
      continue
    }
    const lines = (await context.read(source, 'the crontab')).split(/\r\n?|\n/).map(line => line.trim())
    for (const [i, line] of lines.entries()) {
      if (line === '' || line.startsWith('#')) continue
      const [, pattern, task = '', query, payload] = CRONTAB_LINE_PATTERN.exec(line) ?? []
      const parameters = new URLSearchParams(query)
      const options = Object.fromEntries(parameters)
      reading.addDraft({ from: `${source}:${i + 1}`, name: options.id ?? task }, () => {
        if (pattern === undefined)
          throw new NotImportable(
            'Expected five cron fields and a task name, optionally followed by ?options and a {payload}.',
          )
        reading.notes.add('Payloads have no _cron field. Use run.scheduledAt instead of _cron.ts.')
        const fields = new Fields({ ...options, task }, '', { isCaseSensitive: true })
        for (const name of parameters.keys())
          if (parameters.getAll(name).length > 1)
            fields.remark(name, 'is given more than once: the last value is used')
        return crontabLineToDraft(pattern, fields, payload)
      })
    }
  }
  if (reading.drafts.length > 0)
    reading.notes.add(
      'Retry delays start at 3 s and double in Carillon, whereas graphile-worker multiplies them by 2.7.',
    )
}

function crontabLineToDraft(pattern: string, fields: Fields, payload: string | undefined): TaskDraft {
  fields.ignore('id')
  const fill = fields.text('fill')
  const fillMs = fill === undefined ? 0 : timeSpan(fill)
  if (fillMs === undefined) throw new NotImportable(`fill is '${fill}'. Expected a duration such as 2d.`)
  if (fillMs > 0)
    fields.remark(
      'fill',
      'is imported as the startWithin option, so a run is also dropped if no worker is free for that long',
    )
  return {
    options: {
      name: toHandlerName(fields, 'task'),
      payload: payload === undefined ? {} : parseJson5(payload),
      ...(fillMs > 0 ? { misfire: { kind: 'all', max: 1000 }, startWithin: fillMs } : { misfire: 'skip' }),
      ...policyOf(fields, 'queue', clampAttempts(fields, 'max', fields.number('max') ?? 25)),
    },
    consumer: fields.text('task'),
    times: [parseGraphileCron(pattern)],
    remarks: fields.remarks(),
  }
}

/**
 * Reads the underlying tables, because the `jobs` view has omitted payloads since version 0.16. Before 0.14, the table
 * stored names instead of numeric IDs.
 */
async function readJobs(database: PostgresReader, schema: string): Promise<Row[] | undefined> {
  const either = async (table: string): Promise<Row[] | undefined> =>
    (await database.rows(schema, `_private_${table}`)) ?? (await database.rows(schema, table))
  const tasks = new Map((await either('tasks'))?.map(row => [row.id, row.identifier]))
  const queues = new Map((await either('job_queues'))?.map(row => [row.id, row.queue_name]))
  return (await either('jobs'))?.map(row => ({
    task_identifier: tasks.get(row.task_id),
    queue_name: row.job_queue_id === undefined ? undefined : queues.get(row.job_queue_id),
    ...row,
  }))
}

function jobToDraft(row: Row): TaskDraft {
  const left = Number(row.max_attempts) - Number(row.attempts)
  if (row.locked_at) throw new NotImportable('The job is running. Wait for it to finish, then import again.')
  if (left <= 0) throw new NotImportable('The job has failed permanently.')
  const fields = new Fields(row)
  fields.ignore('id', 'task_id', 'job_queue_id', 'attempts', 'max_attempts', 'is_available')
  fields.ignore('created_at', 'updated_at', 'last_error', 'revision', 'locked_by')
  return {
    options: {
      name: toHandlerName(fields, 'task_identifier'),
      payload: fields.value('payload'),
      at: fields.instant('run_at'),
      ...policyOf(fields, 'queue_name', clampAttempts(fields, 'max_attempts', left)),
    },
    isJob: true,
    consumer: fields.text('task_identifier'),
    remarks: fields.remarks(),
  }
}

/** `queue` is the field that holds the queue name. */
function policyOf(
  fields: Fields,
  queue: string,
  max: number,
): Pick<TaskOptions, 'retry' | 'priority' | 'tenant'> {
  fields.drop(
    "is imported as the task's tenant option. To run a queue's jobs one at a time, give the handler limit: { concurrency: 1, per: 'tenant' }",
    queue,
  )
  return {
    priority: clampPriority(fields, -(fields.number('priority', -(2 ** 31)) ?? 0)),
    // Approximates Graphile Worker's delays of e, e², … seconds, which are capped at six hours.
    retry: max > 1 && { max, base: '3s', maxDelay: '6h', jitter: false },
    tenant: fields.text(queue),
  }
}

const JSON5_TOKEN =
  /"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|\/\*.*?\*\/|,(?=\s*[}\]])|[\p{L}_$][\p{L}\w$]*(?=\s*:)|[-+]?(?:0x[\da-f]+|(?:\d+\.?\d*|\.\d+)(?:e[-+]?\d+)?)/giu

/** Parses JSON5 by rewriting its unquoted keys, single quotes, number formats, comments and trailing commas as JSON. */
function parseJson5(text: string): unknown {
  const escaped = (token: string, hex?: string, letter = '"'): string => {
    if (hex !== undefined) return `\\u00${hex}`
    if (token === '"' || '"\\bfnrtu'.includes(letter)) return `\\${letter}`
    return { v: '\\u000b', 0: '\\u0000' }[letter] ?? letter
  }
  const json = text.replace(JSON5_TOKEN, token => {
    if (/^["']/.test(token)) return `"${token.slice(1, -1).replace(/\\x(..)|\\(.)|"/g, escaped)}"`
    if (/^[/,]/.test(token)) return ''
    return /^[-+.\d]/.test(token)
      ? `${token.startsWith('-') ? '-' : ''}${exactNumber(token.replace(/^[-+]/, ''))}`
      : `"${token}"`
  })
  try {
    return parseExact(json)
  } catch {
    throw new NotImportable('The payload is not valid JSON5, or contains a value that JSON cannot represent.')
  }
}
