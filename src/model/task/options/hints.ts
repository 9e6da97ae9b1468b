/**
 * Suggests the Carillon equivalent when a user passes an option of BullMQ, Agenda, node-cron, pg-boss or a similar
 * library. Values are converted where possible. For example, pg-boss uses seconds where BullMQ uses milliseconds, and
 * some libraries count retries where Carillon counts attempts.
 */

import { NAME_PATTERN } from '../ids.ts'
import { oursInWords } from '../schedule/foreign/translate.ts'

/** Returns the hint for an unknown task option such as 'retry.delay', or undefined if there is no hint. */
export function optionHint(path: string, value: unknown): string | undefined {
  const name = path.toLowerCase().replace(/[_-]/g, '')
  return Object.hasOwn(ANSWERS, name) ? ANSWERS[name]?.(value) : undefined
}

type Suggest = (value: unknown) => string

const option =
  (name: string): Suggest =>
  value =>
    isShown(value) ? `write ${name}: ${written(value)}` : `write ${name} instead`
const instead =
  (text: string): Suggest =>
  () =>
    text
/** Suggests a duration option. A numeric value is interpreted in `unit`. */
const length =
  (name: string, unit: string): Suggest =>
  value =>
    option(name)(typeof value === 'number' && unit !== 'ms' ? `${value}${unit}` : value)
const inRetry =
  (name: string, unit = 'ms'): Suggest =>
  value =>
    isShown(value)
      ? `write retry: { ${name}: ${written(typeof value === 'number' && unit !== 'ms' ? `${value}${unit}` : value)} }`
      : `write retry: { ${name} }`
const attempts: Suggest = value => option('retry')(value === 1 ? false : value)
/** Converts a retry count, which excludes the first attempt, to a total number of attempts. */
const retries: Suggest = value =>
  typeof value === 'number' && value >= 0
    ? `write retry: ${value === 0 ? 'false' : value + 1}, which includes the first attempt`
    : 'write retry with the total number of attempts'
const when: Suggest = value => {
  const ours = oursInWords(value)
  if (ours !== undefined) return ours
  if (typeof value === 'string' && CRON.test(value)) return option('cron')(value)
  if (value instanceof Date) return option('at')(value)
  if (typeof value === 'string' || typeof value === 'number') return option('every')(value)
  return 'put the option `after`, `at`, `every` or `cron` at the top level of the task options'
}
/** The `startAfter` option of pg-boss is a number of seconds, a Date, or a string with a delay or a date. */
const startAfter: Suggest = value => {
  if (typeof value === 'number') return option('after')(`${value}s`)
  return option(typeof value === 'string' && !/^\d{4}-?\d\d/.test(value) ? 'after' : 'at')(value)
}
const handler: Suggest = value =>
  typeof value === 'function'
    ? 'set name to the name of a handler, and pass the function to createNode({ handlers }) or handle()'
    : option('name')(value)
const idOrKey: Suggest = value =>
  typeof value === 'string' && !NAME_PATTERN.test(value) ? option('key')(value) : option('id')(value)
const kept = instead('remove it, because finished tasks are deleted automatically after the retention period')
const beside = instead('move its properties to the top level of the task options')
const concurrency: Suggest = value =>
  `set it on the handler with handle(name, handler, { concurrency${isShown(value) ? `: ${written(value)}` : ''} }), or in createNode()`
const whenTrue =
  (text: string): Suggest =>
  value =>
    value === false ? 'remove it' : text

/** Translates an object option, such as BullMQ's `repeat`, property by property. */
const parts =
  (names: Readonly<Record<string, string>>, other: Suggest): Suggest =>
  value => {
    if (typeof value !== 'object' || value === null || value instanceof Date) return other(value)
    const ours = Object.entries(value)
      .filter(([name, part]) => Object.hasOwn(names, name) && isShown(part))
      .map(([name, part]) =>
        names[name] === 'cron' ? when(part).replace('write ', '') : `${names[name]}: ${written(part)}`,
      )
    return ours.length === 0 ? other(undefined) : `write ${ours.join(', ')}`
  }
const repeat = parts(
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
    isShown(value) ? when(value) : 'put the option `every` or `cron` at the top level of the task options',
)
const backoff: Suggest = value => {
  if (typeof value === 'number') return `write retry: { kind: 'fixed', base: ${value} }`
  const { type, delay } = (typeof value === 'object' ? (value ?? {}) : { type: value }) as {
    type?: unknown
    delay?: unknown
  }
  const kind = type === 'fixed' ? 'fixed' : 'exponential'
  return `write retry: { kind: '${kind}'${isShown(delay) ? `, base: ${written(delay)}` : ''} }`
}

const ANSWERS: Readonly<Record<string, Suggest>> = {
  ...all(['data', 'args', 'arguments', 'params', 'body', 'input'], option('payload')),
  ...all(
    ['handler', 'job', 'jobname', 'task', 'taskname', 'type', 'identifier', 'queue', 'queuename'],
    handler,
  ),
  ...all(['fn', 'func', 'function', 'callback', 'ontick', 'process', 'run'], handler),
  ...all(['jobid', 'taskid'], idOrKey),
  ...all(
    ['singletonkey', 'uniquekey', 'idempotencykey', 'dedupekey', 'deduplicationid', 'jobkey'],
    option('key'),
  ),
  deduplication: parts({ id: 'key', ttl: 'keyTtl' }, instead('write key')),
  unique: instead('use the key option, which deduplicates tasks with the same name and key'),
  singletonseconds: value => `write key, and ${length('keyTtl', 's')(value).slice('write '.length)}`,
  singletonnextslot: instead(
    'remove this option. Carillon drops a duplicate task instead of running it later',
  ),
  // One-off tasks.
  delay: length('after', 'ms'),
  delayms: length('after', 'ms'),
  in: length('after', 'ms'),
  wait: length('after', 'ms'),
  countdown: length('after', 's'),
  startafter: startAfter,
  ...all(
    ['runat', 'sendat', 'fireat', 'executeat', 'scheduledat', 'scheduledfor', 'nextrunat'],
    option('at'),
  ),
  ...all(['date', 'datetime', 'time', 'eta'], option('at')),
  // Recurring tasks.
  repeat,
  ...all(['dependson', 'dependencies', 'upstream', 'waitfor'], instead('write when: { all: [task ids] }')),
  ...all(['interval', 'repeatinterval', 'repeatevery', 'schedule', 'rule', 'recurrence', 'oncalendar'], when),
  ...all(
    ['pattern', 'expression', 'cronexpression', 'cronpattern', 'crontime', 'crontab', 'scheduleexpression'],
    value => (value === undefined ? option('cron')(value) : when(value)),
  ),
  ...all(['timezone', 'zone', 'utcoffset'], option('tz')),
  ...all(['startdate', 'startat', 'starttime', 'notbefore'], option('start')),
  ...all(['enddate', 'endat', 'endtime', 'stopat', 'until'], option('end')),
  ...all(['limit', 'times', 'count', 'maxruns', 'maxexecutions', 'repeatlimit'], option('max')),
  maxrandomdelay: option('jitter'),
  ...all(['nooverlap', 'protect', 'preventoverrun'], whenTrue("write overlap: 'skip'")),
  recovermissedexecutions: whenTrue("write misfire: 'all'"),
  ...all(
    ['immediately', 'immediate', 'runoninit', 'runonstart', 'fireontick'],
    whenTrue("write first: 'now' to run the task when it is created, or call trigger(id) at every startup"),
  ),
  skipimmediate: instead("remove it, because a recurring task runs immediately only with first: 'now'"),
  ...all(
    ['calendar', 'calendarname', 'holidays', 'exclude'],
    instead('use the option `except` or `only`, with the name of a calendar'),
  ),
  ...all(
    ['exdate', 'rdate', 'dtstart'],
    instead("include it in the rule, as in rrule: 'FREQ=DAILY EXDATE:20301224'"),
  ),
  ...all(['paused', 'disabled'], whenTrue('call pause(id) to pause a task')),
  ...all(['scheduled', 'enabled'], value =>
    value === false ? 'call pause(id) to pause a task' : 'remove it',
  ),
  // Failures and retries.
  ...all(['attempts', 'maxattempts', 'tries', 'maxtries'], attempts),
  ...all(['retries', 'retrylimit', 'maxretries', 'retrycount'], retries),
  backoff,
  retrybackoff: whenTrue("write retry: { kind: 'exponential' }"),
  retrydelay: inRetry('base', 's'),
  retrydelaymax: inRetry('maxDelay', 's'),
  expireinseconds: length('timeout', 's'),
  expireinminutes: length('timeout', 'm'),
  expireinhours: length('timeout', 'h'),
  ...all(['timeoutms', 'locklifetime', 'lockduration', 'timelimit', 'maxduration'], length('timeout', 'ms')),
  'retry.attempts': value => `write max: ${written(value)}`,
  'retry.limit': value => `write max: ${written(value)}`,
  'retry.retries': value =>
    typeof value === 'number' ? `write max: ${value + 1}, which includes the first attempt` : 'write max',
  'retry.delay': value => `write base: ${written(value)}`,
  'retry.type': value => `write kind: ${written(value)}`,
  'retry.backoff': value => `write kind: ${written(value)}`,
  // Others.
  ...all(['tag', 'label'], value => option('tags')([value])),
  ...all(['labels', 'groups'], option('tags')),
  group: parts({ id: 'tenant' }, option('tenant')),
  ...all(['debouncems', 'debouncedelay'], length('debounce', 'ms')),
  ...all(['throttlems', 'ratelimit'], length('throttle', 'ms')),
  ...all(['groupid', 'groupkey', 'fairnesskey', 'customer', 'account'], option('tenant')),
  ...all(['cmd', 'shell', 'script', 'exec'], option('command')),
  ...all(['opts', 'options', 'joboptions', 'settings'], beside),
  ...all(['concurrency', 'maxconcurrency', 'limiter', 'teamsize'], concurrency),
  ...all(['removeoncomplete', 'removeonfail', 'keepuntil', 'deleteafterseconds'], kept),
  ...all(['retentionseconds', 'retentionminutes', 'retentionhours', 'retentiondays', 'keeplogs'], kept),
  ...all(['lifo', 'timestamp', 'stacktracelimit', 'sizelimit', 'heartbeatseconds'], instead('remove it')),
  ...all(['logger', 'suppressmissedwarning', 'shouldsaveresult'], instead('remove it')),
  deadletter: instead("remove it, and list permanently failed tasks with tasks({ state: 'dead' })"),
}

/** Like {@link nodeOptionHint}, but for a client, which has no data directory and does not listen. */
export function clientOptionFor(path: string, value: unknown): string | undefined {
  if (/^(?:timeout|wait|timeoutms)$/i.test(path)) return 'write waitMs, in milliseconds'
  const answer = nodeOptionFor(path, value)
  return answer !== undefined && /dataDir|http|signals/.test(answer) ? undefined : answer
}

/** The suggestion for an unknown option of a node; see {@link optionHint}. */
export function nodeOptionFor(path: string, value: unknown): string | undefined {
  const name = path.toLowerCase().replace(/[_-]/g, '')
  return Object.hasOwn(NODE_ANSWERS, name) ? NODE_ANSWERS[name]?.(value) : undefined
}

const NODE_ANSWERS: Readonly<Record<string, Suggest>> = {
  ...all(['dir', 'directory', 'path', 'folder', 'file', 'filename', 'storage'], option('dataDir')),
  redis: instead("write store: 'redis://…', or remove the option to store tasks in dataDir"),
  mongo: instead("write store: 'mongodb://…', or remove the option to store tasks in dataDir"),
  // The hint does not repeat the value, which may contain a password.
  ...all(
    ['connection', 'connectionstring', 'db', 'database', 'databaseurl', 'postgres', 'client'],
    instead("write store: 'postgres://…', or remove the option to store tasks in dataDir"),
  ),
  port: value =>
    `write http: '127.0.0.1:${isShown(value) ? String(value) : 7410}' for the HTTP API, or \`listen\` for connections from other nodes`,
  host: instead(
    "write http: '127.0.0.1:7410' for the HTTP API, or `listen` for connections from other nodes",
  ),
  'http.port': instead("write listen: '127.0.0.1:7410', with host and port"),
  'http.host': instead("write listen: '127.0.0.1:7410', with host and port"),
  token: instead('write http: { listen, token } for an API token, or pass a join token in `join`'),
  secret: instead('write mesh: { secret }'),
  name: instead('write mesh: { name }'),
  ...all(['expect', 'replicas', 'zone', 'weight'], instead('move it into mesh: { }')),
  ...all(['peers', 'nodes', 'seeds', 'bootstrap', 'cluster'], option('join')),
  ...all(['maxconcurrency', 'defaultconcurrency', 'workers'], option('concurrency')),
  ...all(
    ['timezone', 'tz', 'retry', 'attempts', 'timeout', 'guarantee'],
    instead('pass it to schedule(), because it is a task option'),
  ),
  ...all(
    ['processevery', 'pollinterval', 'pollingintervalseconds'],
    instead('remove it, because Carillon does not poll for tasks'),
  ),
  ...all(['jobs', 'tasks', 'processors', 'tasklist'], option('handlers')),
  gracefulshutdown: option('signals'),
}

function all(names: readonly string[], answer: Suggest): Record<string, Suggest> {
  return Object.fromEntries(names.map(name => [name, answer]))
}

const CRON = /^(?:@[a-z]+|(?:[^\s]+\s+){4,5}[^\s]+)$/
const SHOWN_LENGTH_MAX = 60

/** Returns true if the value is short enough to quote in an error message. */
function isShown(value: unknown): boolean {
  if (value === undefined || value === null || typeof value === 'function') return false
  return written(value).length <= SHOWN_LENGTH_MAX
}

/** Formats a value as a JavaScript literal. Never throws. */
function written(value: unknown): string {
  if (value instanceof Date) return Number.isNaN(value.getTime()) ? 'a Date' : `'${value.toISOString()}'`
  try {
    const json = JSON.stringify(value) ?? String(value)
    return typeof value === 'string' && !/['\\]/.test(json) ? `'${json.slice(1, -1)}'` : json
  } catch {
    return typeof value
  }
}
