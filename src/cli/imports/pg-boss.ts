/** Imports schedules and waiting jobs from the pg-boss tables. The queue name becomes the handler name. */

import { readPostgres } from '../../adapters/stores/databases/foreign-data.ts'
import type { TaskOptions } from '../../model/task/options/options.ts'
import { parseCronParserDialect } from '../../model/task/schedule/foreign/dialects.ts'
import { DAY_MS } from '../../model/task/schedule/zone.ts'
import { clampAttempts, clampPriority, Fields, toHandlerName } from './fields.ts'
import { parseExact } from './json.ts'
import { type Importer, NotImportable, type TaskDraft } from './reading.ts'

type Row = Record<string, unknown>

/** Columns that only record a row's history. */
const HISTORY_COLUMN_PATTERN =
  /^(?:(?:created|updated|started|completed|heartbeat|sent)_?on|last_job_id|output|source_\w+|trace_context)$/
/** Columns of a queue that hold statistics or describe its storage. */
const QUEUE_STATE_COLUMN_PATTERN =
  /_(?:count|on|delta|bins)$|^(?:ready_\w+|delta_seconds|warning_queued|singletons_active|partition(?:_name)?|table_name|notify)$/
const RETENTION_DAYS = 14
const RETENTION_DEFAULTS = { retentionSeconds: RETENTION_DAYS * 86_400, deletionSeconds: 7 * 86_400 }

export const readPgBoss: Importer = (context, [url = ''], reading) =>
  readPostgres(url, parseExact, async (database, from) => {
    const { flags } = context
    const schema = flags.text('--schema') ?? 'pgboss'
    const schedules = await database.rows(schema, 'schedule')
    if (schedules === undefined)
      return reading.reject(
        { from, name: '' },
        `The database has no table ${schema}.schedule. If pg-boss uses another schema, pass --schema.`,
      )
    const queues = new Map((await database.rows(schema, 'queue'))?.map(row => [row.name, row]))
    const isWanted = ({ name }: Row): boolean =>
      !String(name).startsWith('__pgboss__') && flags.list('--queue')?.includes(String(name)) !== false
    const isPaused = ({ name }: Row): boolean => Boolean(queues.get(name)?.paused_on)
    for (const row of schedules.filter(isWanted))
      reading.addDraft({ from, name: row.key ? `${row.name}:${row.key}` : String(row.name) }, () => ({
        ...scheduleToDraft(row, queues.get(row.name) ?? {}),
        isPaused: isPaused(row),
      }))
    // Before version 10, pg-boss had no table of queues.
    for (const name of queues.size > 0 ? (flags.list('--queue') ?? []) : [])
      if (!queues.has(name)) reading.reject({ from, name }, 'The queue does not exist. Check --queue.')
    if (flags.has('--schedules-only')) return
    for (const { name, event } of (await database.rows(schema, 'subscription'))?.filter(isWanted) ?? [])
      reading.omissions.add(`The subscription of the queue ${name} to the event ${event} is not imported.`)
    const jobs = await database.rows(schema, 'job', "state::text IN ('created', 'retry', 'active')")
    if (jobs === undefined) reading.reject({ from, name: '' }, `The database has no table ${schema}.job.`)
    for (const row of jobs?.filter(isWanted) ?? [])
      reading.addDraft({ from, name: String(row.id) }, () => ({
        ...jobToDraft(row),
        isPaused: isPaused(row),
      }))
  })

function fieldsOf(row: Row): Fields {
  const fields = new Fields(row)
  fields.ignore(...fields.names().filter(name => HISTORY_COLUMN_PATTERN.test(name)))
  fields.ignoreDefaults(RETENTION_DEFAULTS)
  const policy = fields.text('policy') ?? 'standard'
  if (policy !== 'standard')
    fields.remark(
      'policy',
      `is ${policy}, which is not imported. The pg-boss migration guide lists the equivalent options`,
    )
  return fields
}

function scheduleToDraft({ cron, timezone, data, options, ...row }: Row, queue: Row): TaskDraft {
  const own = new Fields(options)
  const inherited = Object.entries(queue)
    // In version 10, a queue without a retry limit retries twice.
    .map(
      ([name, value]) =>
        [
          name === 'expire_seconds' ? 'expireInSeconds' : name,
          name === 'retry_limit' ? (value ?? 2) : value,
        ] as const,
    )
    .filter(([name]) => !QUEUE_STATE_COLUMN_PATTERN.test(name) && !own.has(name))
  const fields = fieldsOf({ ...Object.fromEntries(inherited), ...(options as object), ...row })
  fields.ignore('tz', 'key')
  fields.choice('kind', ['cron', 'rrule'])
  const [pattern, tz] = [String(cron), String(timezone || 'UTC')]
  const isRule = pattern.includes('=')
  const isBySecond = fields.choice('precision', ['minute', 'second']) === 'second'
  // pg-boss skips times in a DST gap, and by default sends at most one job per minute.
  const times = isRule ? undefined : parseCronParserDialect(pattern, tz, 'skip')
  return {
    options: {
      name: toHandlerName(fields, 'name'),
      payload: data ?? undefined,
      ...(isRule && { rrule: pattern, tz: /DTSTART;TZID/i.test(pattern) ? undefined : tz }),
      misfire: fields.choice('missed', ['once', 'skip']) ?? 'skip',
      ...policyOf(fields, fields.number('expireInSeconds', 1)),
      tenant: fields.at('group').text('id'),
    },
    times: times && [isBySecond ? times : { ...times, seconds: times.seconds.slice(0, 1) }],
    consumer: fields.text('name'),
    remarks: fields.remarks(),
  }
}

function jobToDraft(row: Row): TaskDraft {
  if (row.state === 'active')
    throw new NotImportable('The job is running. Wait for it to finish, then import again.')
  if (row.blocked === true)
    throw new NotImportable('The job is waiting for other jobs. Let it finish in pg-boss.')
  const fields = fieldsOf(row)
  fields.ignore('id', 'state', 'blocked')
  fields.ignoreDefaults({ blocking: false, pendingDependencies: 0, upsertByKey: false, onComplete: false })
  const at = fields.instant('startAfter')
  // pg-boss discards a job that is still waiting at `keepUntil`. Warn if that time is earlier than the default, because
  // the user probably meant it as a deadline. One day of slack allows for retries, which move the start.
  if (Date.parse(fields.text('keepUntil') ?? '') - (at ?? 0) < (RETENTION_DAYS - 1) * DAY_MS)
    fields.remark('keepUntil', 'not imported: the task does not expire if it is still waiting at that time')
  // pg-boss increments `retryCount` only when the retry starts.
  const attemptsMade = (fields.number('retryCount') ?? 0) + (row.state === 'retry' ? 1 : 0)
  return {
    options: {
      name: toHandlerName(fields, 'name'),
      payload: fields.value('data'),
      at,
      ...policyOf(fields, fields.number('expireSeconds', 1), attemptsMade),
      tenant: fields.text('groupId'),
    },
    isJob: true,
    consumer: fields.text('name'),
    remarks: fields.remarks(),
  }
}

function policyOf(
  fields: Fields,
  seconds: number | undefined,
  attemptsMade = 0,
): Pick<TaskOptions, 'retry' | 'priority' | 'timeout'> {
  const max = clampAttempts(fields, 'retryLimit', (fields.number('retryLimit') ?? 0) + 1 - attemptsMade)
  const isGrowing = fields.flag('retryBackoff') === true
  const delay = Math.max(fields.number('retryDelay') ?? 0, isGrowing ? 1 : 0)
  const maxDelay = `${Math.max(delay, fields.number('retryDelayMax') ?? 86_400)}s`
  if (isGrowing && max > 1)
    fields.remark('retryBackoff', 'becomes a delay that doubles from retryDelay, without random variation')
  const waits = {
    kind: isGrowing ? 'exponential' : 'fixed',
    base: `${delay}s`,
    maxDelay,
    jitter: false,
  } as const
  fields.drop(
    'not imported: runs that fail permanently become dead letters, which `carillon retry` can run again',
    'deadLetter',
  )
  return {
    priority: clampPriority(fields, fields.number('priority', -(2 ** 31)) ?? 0),
    retry: max > 1 && { max, ...(delay === 0 ? { kind: 'immediate' } : waits) },
    timeout: seconds === undefined ? undefined : `${seconds}s`,
  }
}
