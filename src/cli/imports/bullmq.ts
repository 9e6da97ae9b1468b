/**
 * Imports BullMQ job schedulers, repeatable jobs and waiting jobs. Redis is read directly, because BullMQ's listing
 * calls also modify data. The job name becomes the handler name.
 */

import { type RedisReader, readRedis } from '../../adapters/stores/databases/foreign-data.ts'
import { isObject } from '../../lib/json.ts'
import type { TaskOptions } from '../../model/task/options/options.ts'
import { parseCronParserDialect } from '../../model/task/schedule/foreign/dialects.ts'
import { DAY_MS } from '../../model/task/schedule/zone.ts'
import { clampAttempts, clampPriority, Fields, toHandlerName } from './fields.ts'
import { parseExact } from './json.ts'
import {
  type ImportCollector,
  type Importer,
  NotImportable,
  type SourceLocation,
  type TaskDraft,
} from './reading.ts'

type RedisHash = Readonly<Record<string, string>>

interface Job {
  readonly id: string
  readonly hash: RedisHash
  readonly at: number
}

/** A delayed job's score is its due time, followed by 12 bits that order jobs within a millisecond. */
const SCORES_PER_MS = 4096
/** The abbreviated option names that BullMQ stores in Redis. */
const OPTION_BY_ABBREVIATION: RedisHash = {
  de: 'deduplication',
  kl: 'keepLogs',
  tm: 'telemetry',
  fpof: 'failParentOnFailure',
  cpof: 'continueParentOnFailure',
  idof: 'ignoreDependencyOnFailure',
  rdof: 'removeDependencyOnFailure',
}
/** Job fields that record history or duplicate an option. */
const IGNORED_JOB_FIELDS =
  'timestamp delay progress processedOn finishedOn failedReason stacktrace returnvalue ats stc pb rjk nrjid parent'.split(
    ' ',
  )

export const readBullmq: Importer = (context, [url = ''], reading) =>
  readRedis(url, async (redis, from) => {
    const { flags } = context
    const prefix = `${flags.text('--prefix') ?? 'bull'}:`
    const wanted = flags.list('--queue')
    const isShard = await redis.isShard()
    if (isShard && wanted === undefined)
      return reading.reject(
        { from, name: '' },
        'The server is one shard of a Redis Cluster and lists only its own queues. Import each queue with --queue, from the shard that holds it.',
      )
    const namesWith = async (suffix: string): Promise<string[]> =>
      (await redis.keys(`${prefix.replace(/[*?[\]\\]/g, '\\$&')}*${suffix}`)).map(key =>
        key.slice(prefix.length, -suffix.length),
      )
    const metas = await namesWith(':meta')
    const known = metas.filter(name => !name.includes(':'))
    const all = new Set(metas)
    for (const suffix of [':id', ':delayed', ':repeat', ':wait'])
      for (const name of await namesWith(suffix)) all.add(name)
    if (wanted === undefined && known.length === 0)
      reading.reject(
        { from, name: '' },
        `The server has no queue with the prefix ${prefix} in its keys. If BullMQ uses another prefix, pass --prefix.`,
      )
    for (const name of wanted === undefined ? [...all].filter(each => !known.includes(each)) : [])
      reading.omissions.add(
        metas.includes(name)
          ? `${prefix}${name} is not imported, because part of its name may be a different BullMQ key prefix. Select it with --queue or --prefix.`
          : `${prefix}${name} is not imported. It has no meta key, so it may be a queue of Bull instead of BullMQ.`,
      )
    for (const queue of wanted ?? known.sort()) {
      if (!metas.includes(queue)) {
        reading.reject(
          { from, name: queue },
          `The queue does not exist${isShard ? ' on this shard of the Redis Cluster' : ''}. Check --queue.`,
        )
        continue
      }
      const base = `${prefix}${queue}:`
      const meta = new Fields(await redis.hash(`${base}meta`), 'queue')
      const isPaused = meta.value('paused') !== undefined
      meta.ignore('version', 'opts.maxLenEvents')
      meta.drop(
        'not imported: set the limit option on the handlers of this queue',
        'concurrency',
        'max',
        'duration',
      )
      const inQueue = (draft: TaskDraft): TaskDraft => ({
        ...draft,
        queue,
        consumer: `${draft.consumer} in ${queue}`,
        isPaused,
        remarks: [...draft.remarks, ...meta.remarks()],
      })
      const jobs = await waitingJobs(redis, base)
      const repeats = await redis.scores(`${base}repeat`)
      const jobsByScheduler = Map.groupBy(jobs, job => job.hash.rjk)
      for (const { value: key, score } of repeats) {
        const hash = await redis.hash(`${base}repeat:${key}`)
        const next = jobsByScheduler.get(key)?.[0]
        const zoneOr = (tz: string | undefined): string =>
          reading.resolveTimeZone(tz, context, 'the machine that runs the workers')
        reading.addDraft({ from, name: `${queue}:${key}` }, () =>
          inQueue(
            schedulerToDraft(
              Object.keys(hash).length > 0 ? hash : parseLegacyRepeatKey(key),
              score,
              next,
              zoneOr,
            ),
          ),
        )
      }
      if (flags.has('--schedules-only')) continue
      const scores = new Map<string | undefined, number>(repeats.map(({ value, score }) => [value, score]))
      for (const job of jobs) {
        // Skip a scheduler's next job, because the imported recurring task covers that run.
        if (scores.has(job.hash.rjk) && job.id.endsWith(`:${scores.get(job.hash.rjk)}`)) continue
        // Include the timestamp, because job IDs restart after a queue is obliterated.
        const name = `${queue}:${job.id}:${job.hash.timestamp}`
        reading.addDraft({ from, name }, () => inQueue(jobToDraft(job)))
      }
      await reportOtherJobs(redis, base, { from, name: queue }, reading)
    }
  })

/** Reports the jobs of a queue that cannot be imported. */
async function reportOtherJobs(
  redis: RedisReader,
  base: string,
  { from, name }: SourceLocation,
  reading: ImportCollector,
): Promise<void> {
  for (const id of await redis.list(`${base}active`))
    reading.reject(
      { from, name: `${name}:${id}` },
      'The job is running. Wait for it to finish, then import again.',
    )
  for (const { value } of await redis.scores(`${base}waiting-children`))
    reading.reject(
      { from, name: `${name}:${value}` },
      'The job is waiting for the children of its flow. Let the flow finish in BullMQ.',
    )
  if ((await redis.count(`${base}groups`)) > 0)
    reading.reject({ from, name }, 'Jobs in BullMQ Pro groups cannot be read. Let them finish in BullMQ.')
  const failed = await redis.count(`${base}failed`)
  if (failed > 0) reading.notes.add(`Failed jobs in the queue ${name} that were not imported: ${failed}`)
}

async function waitingJobs(redis: RedisReader, base: string): Promise<Job[]> {
  const instants = new Map<string, number | undefined>()
  // Jobs move from delayed to waiting, so reading in that order cannot miss a job in transit.
  for (const { value, score } of await redis.scores(`${base}delayed`))
    instants.set(value, Math.floor(score / SCORES_PER_MS))
  for (const { value } of await redis.scores(`${base}prioritized`)) instants.set(value, undefined)
  for (const list of ['wait', 'paused'])
    for (const id of await redis.list(base + list)) instants.set(id, undefined)
  const jobs = await Promise.all(
    [...instants].map(async ([id, at]) => {
      const hash = await redis.hash(base + id)
      return { id, hash, at: at ?? Number(hash.timestamp) }
    }),
  )
  // Drop the entries without job data. BullMQ also puts internal markers in these lists, which are not jobs.
  return jobs.filter(({ hash }) => Object.keys(hash).length > 0).sort((a, b) => a.at - b.at)
}

/** Before BullMQ 5.10, all settings were encoded in the key as `name:id:endDate:tz:pattern`. */
function parseLegacyRepeatKey(key: string): RedisHash {
  const [, name, endDate = '', tz = '', when = ''] = /^(.*):[^:]*:(\d*):([^:]*):([^:]+)$/.exec(key) ?? []
  if (name === undefined) throw new NotImportable("The job scheduler's settings are missing from Redis.")
  return { name, endDate, tz, [/^\d+$/.test(when) ? 'every' : 'pattern']: when }
}

/**
 * Converts a BullMQ job scheduler to a recurring task. `next` is the job queued for the scheduler's next occurrence.
 * Older repeatable jobs store their data and options only in that job.
 */
function schedulerToDraft(
  hash: RedisHash,
  nextAt: number,
  next: Job | undefined,
  zoneOr: (tz: string | undefined) => string,
): TaskDraft {
  const nextOptions = jsonOf(next?.hash.opts)
  const repeat = new Fields(nextOptions).at('repeat')
  const fields = new Fields({ ...hash, opts: optionsOf(jsonOf(hash.opts) ?? nextOptions) })
  const pattern = fields.text('pattern')
  const every = fields.number('every', 1)
  if (pattern === undefined && every === undefined)
    throw new NotImportable('The job scheduler has neither a cron pattern nor an interval.')
  const tz = fields.text('tz') || repeat.text('tz') || (repeat.flag('utc') === true ? 'UTC' : undefined)
  const limit = fields.number('limit') ?? repeat.number('limit')
  const createdCount = fields.number('ic') ?? repeat.number('count') ?? 1
  const max = limit === undefined ? undefined : limit - createdCount + (next === undefined ? 0 : 1)
  const start = fields.instant('startDate') ?? repeat.instant('startDate')
  const end = fields.instant('endDate') ?? repeat.instant('endDate')
  // The next job repeats these fields of its scheduler. `immediately` affects only the first job.
  repeat.ignore('pattern', 'cron', 'every', 'utc', 'limit', 'count', 'startDate', 'endDate', 'tz')
  repeat.ignore('offset', 'key', 'jobId', 'immediately', 'prevMillis')
  if (next === undefined && !fields.has('data') && !fields.has('ic'))
    fields.remark(
      'data',
      'not imported: BullMQ stores the data and options of a repeatable job in its next queued job, which was not found',
    )
  fields.ignore('data', 'offset')
  return {
    options: {
      name: toHandlerName(fields, 'name'),
      payload: jsonOf(hash.data ?? next?.hash.data) ?? {},
      ...(every !== undefined && { every, anchor: new Date(nextAt % every).toISOString() }),
      // BullMQ treats the `startDate` of a cron pattern as exclusive.
      start: start === undefined || every !== undefined ? start : start + 1,
      ...(max === undefined || max > 0 ? { max, end } : { end: 0 }),
      ...policyOf(fields.at('opts'), 0),
    },
    times: pattern === undefined ? undefined : [parseCronParserDialect(pattern, zoneOr(tz))],
    storedNextAt: nextAt,
    consumer: hash.name,
    remarks: [...fields.remarks(), ...repeat.remarks()],
  }
}

function jobToDraft({ hash, at }: Job): TaskDraft {
  const { opts, data, priority, ...rest } = hash
  const fields = new Fields({ ...rest, opts: optionsOf(jsonOf(opts), priority) })
  fields.ignore(...IGNORED_JOB_FIELDS, 'attemptsMade')
  fields.drop(
    'the link to the parent job is not imported, so the parent keeps waiting in BullMQ',
    'parentKey',
  )
  const policy = policyOf(fields.at('opts'), fields.number('atm') ?? fields.number('attemptsMade') ?? 0)
  return {
    options: { name: toHandlerName(fields, 'name'), payload: jsonOf(data), at, ...policy },
    isJob: true,
    consumer: hash.name,
    remarks: fields.remarks(),
  }
}

/** Expands the stored options. `priority` is the job's current priority, which overrides the original option. */
function optionsOf(stored: unknown, priority?: string): object {
  const entries = Object.entries(isObject(stored) ? stored : {})
  const options = Object.fromEntries(
    entries.map(([name, value]) => [OPTION_BY_ABBREVIATION[name] ?? name, value]),
  )
  if (typeof options.backoff === 'number') options.backoff = { delay: options.backoff }
  return priority === undefined ? options : { ...options, priority }
}

function policyOf(options: Fields, attemptsMade: number): Pick<TaskOptions, 'retry' | 'priority'> {
  options.ignore('jobId', 'delay', 'timestamp', 'prevMillis', 'repeat', 'repeatJobKey')
  options.drop(
    "not imported: the node's run history settings decide how long runs are kept",
    'removeOnComplete',
    'removeOnFail',
  )
  const max = clampAttempts(options, 'attempts', (options.number('attempts') ?? 1) - attemptsMade)
  const backoff = options.at('backoff')
  options.ignoreDefaults({
    lifo: false,
    ...Object.fromEntries(Object.values(OPTION_BY_ABBREVIATION).map(name => [name, false])),
  })
  const delay = backoff.number('delay') ?? 0
  const type = backoff.text('type') ?? 'fixed'
  if (type !== 'fixed' && type !== 'exponential')
    backoff.remark('type', 'is a custom backoff strategy, which is replaced by a fixed delay')
  const kind = delay === 0 ? 'immediate' : type === 'exponential' ? type : 'fixed'
  const maxDelay = Math.max(delay, DAY_MS)
  // The backoff continues from the attempts that the job has already used.
  const base = kind === 'exponential' ? Math.min(maxDelay, delay * 2 ** attemptsMade) : delay
  if (kind === 'exponential' && max > 1 && delay * 2 ** (attemptsMade + max - 2) > maxDelay)
    backoff.remark('delay', 'is capped at one day in Carillon')
  return {
    // In BullMQ, lower numbers run first, and jobs without a priority precede all others.
    priority: clampPriority(options, -(options.number('priority') ?? 0)),
    retry: max > 1 && {
      kind,
      max,
      ...(base > 0 && { base, maxDelay, jitter: false }),
    },
  }
}

function jsonOf(text: string | undefined): unknown {
  try {
    return text === undefined ? undefined : parseExact(text)
  } catch {
    throw new NotImportable("The job's data or options are not valid JSON.")
  }
}
