/**
 * Suggests the Carillon equivalent when a user passes an option of BullMQ, Agenda, node-cron, pg-boss or a similar
 * library. Values are converted where possible. For example, pg-boss uses seconds where BullMQ uses milliseconds, and
 * some libraries count retries where Carillon counts attempts.
 */

import { isDate } from '../../../lib/is-date.ts'
import { NAME_PATTERN } from '../ids/ids.ts'
import { foreignScheduleHint } from '../schedule/foreign/translate.ts'

/** Returns the hint for an unknown task option such as 'retry.delay', or undefined if there is no hint. */
export function optionHint(path: string, value: unknown): string | undefined {
  const name = path.toLowerCase().replace(/[_-]/g, '')
  return Object.hasOwn(TASK_HINTS, name) ? TASK_HINTS[name]?.(value) : undefined
}

type HintBuilder = (value: unknown) => string

const useOptionHint =
  (name: string): HintBuilder =>
  value =>
    isQuotable(value) ? `write ${name}: ${toLiteral(value)}` : `write ${name} instead`
const fixedHint =
  (text: string): HintBuilder =>
  () =>
    text
/** Suggests a duration option. A numeric value is interpreted in `unit`. */
const durationHint =
  (name: string, unit: string): HintBuilder =>
  value =>
    useOptionHint(name)(typeof value === 'number' && unit !== 'ms' ? `${value}${unit}` : value)
const retryFieldHint =
  (name: string, unit = 'ms'): HintBuilder =>
  value =>
    isQuotable(value)
      ? `write retry: { ${name}: ${toLiteral(typeof value === 'number' && unit !== 'ms' ? `${value}${unit}` : value)} }`
      : `write retry: { ${name} }`
const attemptsHint: HintBuilder = value => useOptionHint('retry')(value === 1 ? false : value)
/** Converts a retry count, which excludes the first attempt, to a total number of attempts. */
const retriesHint: HintBuilder = value =>
  typeof value === 'number' && value >= 0
    ? `write retry: ${value === 0 ? 'false' : value + 1}, which includes the first attempt`
    : 'write retry with the total number of attempts'
const scheduleHint: HintBuilder = value => {
  const translated = foreignScheduleHint(value)
  if (translated !== undefined) return translated
  if (typeof value === 'string' && CRON_LIKE_PATTERN.test(value)) return useOptionHint('cron')(value)
  if (isDate(value)) return useOptionHint('at')(value)
  if (typeof value === 'string' || typeof value === 'number') return useOptionHint('every')(value)
  return 'put the option `after`, `at`, `every` or `cron` at the top level of the task options'
}
/** The `startAfter` option of pg-boss is a number of seconds, a Date, or a string with a delay or a date. */
const startAfterHint: HintBuilder = value => {
  if (typeof value === 'number') return useOptionHint('after')(`${value}s`)
  return useOptionHint(typeof value === 'string' && !/^\d{4}-?\d\d/.test(value) ? 'after' : 'at')(value)
}
const handlerHint: HintBuilder = value =>
  typeof value === 'function'
    ? 'set name to the name of a handler, and pass the function to createNode({ handlers }) or handle()'
    : useOptionHint('name')(value)
const idOrKeyHint: HintBuilder = value =>
  typeof value === 'string' && !NAME_PATTERN.test(value)
    ? useOptionHint('key')(value)
    : useOptionHint('id')(value)
const retentionHint = fixedHint(
  'remove it, because finished tasks are deleted automatically after the retention period',
)
const flattenHint = fixedHint('move its properties to the top level of the task options')
const concurrencyHint: HintBuilder = value =>
  `set it on the handler with handle(name, handler, { concurrency${isQuotable(value) ? `: ${toLiteral(value)}` : ''} }), or in createNode()`
const booleanOptionHint =
  (text: string): HintBuilder =>
  value =>
    value === false ? 'remove it' : text

/** Translates an object option, such as BullMQ's `repeat`, property by property. */
const propertyHints =
  (names: Readonly<Record<string, string>>, other: HintBuilder): HintBuilder =>
  value => {
    if (typeof value !== 'object' || value === null || isDate(value)) return other(value)
    const translated = Object.entries(value)
      .filter(([name, part]) => Object.hasOwn(names, name) && isQuotable(part))
      .map(([name, part]) =>
        names[name] === 'cron'
          ? scheduleHint(part).replace('write ', '')
          : `${names[name]}: ${toLiteral(part)}`,
      )
    return translated.length === 0 ? other(undefined) : `write ${translated.join(', ')}`
  }
const repeat = propertyHints(
  {
    pattern: 'cron',
    cron: 'cron',
    every: 'every',
    tz: 'tz',
    limit: 'max',
    startDate: 'start',
    endDate: 'end',
  },
  value =>
    isQuotable(value)
      ? scheduleHint(value)
      : 'put the option `every` or `cron` at the top level of the task options',
)
const backoff: HintBuilder = value => {
  if (typeof value === 'number') return `write retry: { kind: 'fixed', base: ${value} }`
  const { type, delay } = (typeof value === 'object' ? (value ?? {}) : { type: value }) as {
    type?: unknown
    delay?: unknown
  }
  const kind = type === 'fixed' ? 'fixed' : 'exponential'
  return `write retry: { kind: '${kind}'${isQuotable(delay) ? `, base: ${toLiteral(delay)}` : ''} }`
}

const KEY_UNTIL_FINISHED = 'keyTtl: 0, so that the key is free once its task has finished'

/** In other libraries, a key is free again when its job ends. `key` alone would drop jobs for 24 hours. */
function keyHint(addition: string): HintBuilder {
  return (...given) => `${useOptionHint('key')(...given)} and ${addition}`
}

const TASK_HINTS: Readonly<Record<string, HintBuilder>> = {
  ...hintForEachName(['data', 'args', 'arguments', 'params', 'body', 'input'], useOptionHint('payload')),
  ...hintForEachName(
    ['handler', 'job', 'jobname', 'task', 'taskname', 'type', 'identifier', 'queue', 'queuename'],
    handlerHint,
  ),
  ...hintForEachName(['fn', 'func', 'function', 'callback', 'ontick', 'process', 'run'], handlerHint),
  ...hintForEachName(['jobid', 'taskid'], idOrKeyHint),
  ...hintForEachName(['uniquekey', 'idempotencykey', 'dedupekey'], useOptionHint('key')),
  deduplicationid: keyHint(KEY_UNTIL_FINISHED),
  singletonkey: keyHint(
    `${KEY_UNTIL_FINISHED}. Remove the option if the queue has pg-boss's standard policy`,
  ),
  jobkey: keyHint("debounce: '1ms', so that a later call replaces the waiting task"),
  deduplication: propertyHints(
    { id: 'key', ttl: 'keyTtl' },
    fixedHint(`write key and ${KEY_UNTIL_FINISHED}`),
  ),
  unique: fixedHint('use the key option, which deduplicates tasks with the same name and key'),
  singletonseconds: value =>
    `write a key that includes the time slot, and ${durationHint('keyTtl', 's')(value).slice('write '.length)}`,
  singletonnextslot: fixedHint(
    'remove this option. Carillon drops a duplicate task instead of running it later',
  ),
  // One-off tasks.
  delay: durationHint('after', 'ms'),
  delayms: durationHint('after', 'ms'),
  in: durationHint('after', 'ms'),
  wait: durationHint('after', 'ms'),
  countdown: durationHint('after', 's'),
  startafter: startAfterHint,
  ...hintForEachName(
    ['runat', 'sendat', 'fireat', 'executeat', 'scheduledat', 'scheduledfor', 'nextrunat'],
    useOptionHint('at'),
  ),
  ...hintForEachName(['date', 'datetime', 'time', 'eta'], useOptionHint('at')),
  // Recurring tasks.
  repeat,
  ...hintForEachName(
    ['dependson', 'dependencies', 'upstream', 'waitfor'],
    fixedHint('write when: { all: [task ids] }'),
  ),
  ...hintForEachName(
    ['interval', 'repeatinterval', 'repeatevery', 'schedule', 'rule', 'recurrence', 'oncalendar'],
    scheduleHint,
  ),
  ...hintForEachName(
    ['pattern', 'expression', 'cronexpression', 'cronpattern', 'crontime', 'crontab', 'scheduleexpression'],
    value => (value === undefined ? useOptionHint('cron')(value) : scheduleHint(value)),
  ),
  ...hintForEachName(['timezone', 'zone', 'utcoffset'], useOptionHint('tz')),
  ...hintForEachName(['startdate', 'startat', 'starttime', 'notbefore'], useOptionHint('start')),
  ...hintForEachName(['enddate', 'endat', 'endtime', 'stopat', 'until'], useOptionHint('end')),
  ...hintForEachName(
    ['limit', 'times', 'count', 'maxruns', 'maxexecutions', 'repeatlimit'],
    useOptionHint('max'),
  ),
  maxrandomdelay: useOptionHint('jitter'),
  ...hintForEachName(['nooverlap', 'protect', 'preventoverrun'], booleanOptionHint("write overlap: 'skip'")),
  recovermissedexecutions: booleanOptionHint("write misfire: 'all'"),
  ...hintForEachName(
    ['immediately', 'immediate', 'runoninit', 'runonstart', 'fireontick'],
    booleanOptionHint(
      "write first: 'now' to run the task when it is created, or call trigger(id) at every startup",
    ),
  ),
  skipimmediate: fixedHint("remove it, because a recurring task runs immediately only with first: 'now'"),
  ...hintForEachName(
    ['calendar', 'calendarname', 'holidays', 'exclude'],
    fixedHint('use the option `except` or `only`, with the name of a calendar'),
  ),
  ...hintForEachName(
    ['exdate', 'rdate', 'dtstart'],
    fixedHint("include it in the rule, as in rrule: 'FREQ=DAILY EXDATE:20301224'"),
  ),
  ...hintForEachName(['paused', 'disabled'], booleanOptionHint('call pause(id) to pause a task')),
  ...hintForEachName(['scheduled', 'enabled'], value =>
    value === false ? 'call pause(id) to pause a task' : 'remove it',
  ),
  // Failures and retries.
  ...hintForEachName(['attempts', 'maxattempts', 'tries', 'maxtries'], attemptsHint),
  ...hintForEachName(['retries', 'retrylimit', 'maxretries', 'retrycount'], retriesHint),
  backoff,
  retrybackoff: booleanOptionHint("write retry: { kind: 'exponential' }"),
  retrydelay: retryFieldHint('base', 's'),
  retrydelaymax: retryFieldHint('maxDelay', 's'),
  expireinseconds: durationHint('timeout', 's'),
  expireinminutes: durationHint('timeout', 'm'),
  expireinhours: durationHint('timeout', 'h'),
  ...hintForEachName(
    ['timeoutms', 'locklifetime', 'lockduration', 'timelimit', 'maxduration'],
    durationHint('timeout', 'ms'),
  ),
  'retry.attempts': value => `write max: ${toLiteral(value)}`,
  'retry.limit': value => `write max: ${toLiteral(value)}`,
  'retry.retries': value =>
    typeof value === 'number' ? `write max: ${value + 1}, which includes the first attempt` : 'write max',
  'retry.delay': value => `write base: ${toLiteral(value)}`,
  'retry.type': value => `write kind: ${toLiteral(value)}`,
  'retry.backoff': value => `write kind: ${toLiteral(value)}`,
  // Others.
  ...hintForEachName(['tag', 'label'], value => useOptionHint('tags')([value])),
  ...hintForEachName(['labels', 'groups'], useOptionHint('tags')),
  group: propertyHints({ id: 'tenant' }, useOptionHint('tenant')),
  ...hintForEachName(['debouncems', 'debouncedelay'], durationHint('debounce', 'ms')),
  ...hintForEachName(['throttlems', 'ratelimit'], durationHint('throttle', 'ms')),
  ...hintForEachName(['groupid', 'groupkey', 'fairnesskey', 'customer', 'account'], useOptionHint('tenant')),
  ...hintForEachName(['cmd', 'shell', 'script', 'exec'], useOptionHint('command')),
  ...hintForEachName(['opts', 'options', 'joboptions', 'settings'], flattenHint),
  ...hintForEachName(['concurrency', 'maxconcurrency', 'limiter', 'teamsize'], concurrencyHint),
  ...hintForEachName(['removeoncomplete', 'removeonfail', 'keepuntil', 'deleteafterseconds'], retentionHint),
  ...hintForEachName(
    ['retentionseconds', 'retentionminutes', 'retentionhours', 'retentiondays', 'keeplogs'],
    retentionHint,
  ),
  ...hintForEachName(
    ['lifo', 'timestamp', 'stacktracelimit', 'sizelimit', 'heartbeatseconds'],
    fixedHint('remove it'),
  ),
  ...hintForEachName(['logger', 'suppressmissedwarning', 'shouldsaveresult'], fixedHint('remove it')),
  deadletter: fixedHint("remove it, and list permanently failed tasks with tasks({ state: 'dead' })"),
}

/** Like {@link nodeOptionHint}, but for a client, which has no data directory and does not listen. */
export function clientOptionHint(path: string, value: unknown): string | undefined {
  if (/^(?:timeout|wait|timeoutms)$/i.test(path)) return 'write waitMs, in milliseconds'
  const hint = nodeOptionHint(path, value)
  return hint !== undefined && /dataDir|http|signals/.test(hint) ? undefined : hint
}

/** The suggestion for an unknown option of a node; see {@link optionHint}. */
export function nodeOptionHint(path: string, value: unknown): string | undefined {
  const name = path.toLowerCase().replace(/[_-]/g, '')
  return Object.hasOwn(NODE_HINTS, name) ? NODE_HINTS[name]?.(value) : undefined
}

const NODE_HINTS: Readonly<Record<string, HintBuilder>> = {
  ...hintForEachName(
    ['dir', 'directory', 'path', 'folder', 'file', 'filename', 'storage'],
    useOptionHint('dataDir'),
  ),
  redis: fixedHint("write store: 'redis://…', or remove the option to store tasks in dataDir"),
  mongo: fixedHint("write store: 'mongodb://…', or remove the option to store tasks in dataDir"),
  // The hint does not repeat the value, which may contain a password.
  ...hintForEachName(
    ['connection', 'connectionstring', 'db', 'database', 'databaseurl', 'postgres', 'client'],
    fixedHint("write store: 'postgres://…', or remove the option to store tasks in dataDir"),
  ),
  port: value =>
    `write http: '127.0.0.1:${isQuotable(value) ? String(value) : 7410}' for the HTTP API, or \`listen\` for connections from other nodes`,
  host: fixedHint(
    "write http: '127.0.0.1:7410' for the HTTP API, or `listen` for connections from other nodes",
  ),
  'http.port': fixedHint("write listen: '127.0.0.1:7410', with host and port"),
  'http.host': fixedHint("write listen: '127.0.0.1:7410', with host and port"),
  token: fixedHint('write http: { listen, token } for an API token, or pass a join token in `join`'),
  secret: fixedHint('write mesh: { secret }'),
  name: fixedHint('write mesh: { name }'),
  ...hintForEachName(['expect', 'replicas', 'zone', 'weight'], fixedHint('move it into mesh: { }')),
  ...hintForEachName(['peers', 'nodes', 'seeds', 'bootstrap', 'cluster'], useOptionHint('join')),
  ...hintForEachName(['maxconcurrency', 'defaultconcurrency', 'workers'], useOptionHint('concurrency')),
  ...hintForEachName(
    ['timezone', 'tz', 'retry', 'attempts', 'timeout', 'guarantee'],
    fixedHint('pass it to schedule(), because it is a task option'),
  ),
  ...hintForEachName(
    ['processevery', 'pollinterval', 'pollingintervalseconds'],
    fixedHint('remove it, because Carillon does not poll for tasks'),
  ),
  ...hintForEachName(['jobs', 'tasks', 'processors', 'tasklist'], useOptionHint('handlers')),
  gracefulshutdown: useOptionHint('signals'),
}

function hintForEachName(names: readonly string[], hint: HintBuilder): Record<string, HintBuilder> {
  return Object.fromEntries(names.map(name => [name, hint]))
}

const CRON_LIKE_PATTERN = /^(?:@[a-z]+|(?:[^\s]+\s+){4,5}[^\s]+)$/
const SHOWN_LENGTH_MAX = 60

/** Returns true if the value is short enough to quote in an error message. */
function isQuotable(value: unknown): boolean {
  if (value === undefined || value === null || typeof value === 'function') return false
  return toLiteral(value).length <= SHOWN_LENGTH_MAX
}

/** Formats a value as a JavaScript literal. Never throws. */
function toLiteral(value: unknown): string {
  if (isDate(value)) return Number.isNaN(value.getTime()) ? 'a Date' : `'${value.toISOString()}'`
  try {
    const json = JSON.stringify(value) ?? String(value)
    return typeof value === 'string' && !/['\\]/.test(json) ? `'${json.slice(1, -1)}'` : json
  } catch {
    return typeof value
  }
}
