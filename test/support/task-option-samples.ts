/** Sample tasks that together use every task option. test/api/task-options.long.test.ts sends them through each interface. */

import type { AnyTaskOptions } from '../../src/model/task/options/options.ts'

export interface Sample {
  readonly options: Partial<AnyTaskOptions> & { readonly command?: string }
  /** The same task as arguments of `carillon schedule`. Omitted if an option has no flag. */
  readonly args?: readonly string[]
  /** The fields that `node.task()` must report. No value is a default, so a dropped option is noticed. */
  readonly view: object
  /** For a task that is due relative to the call, the delay until its run. */
  readonly delayMs?: number
}

const MINUTE = 60_000
const HOUR = 60 * MINUTE
const DAY = 24 * HOUR
const START = '2050-01-03T09:00:00Z'
const START_AT = Date.parse(START)
const words = (...lines: string[]): string[] => lines.join(' ').split(' ')

/** Valid on one-off and recurring tasks. */
const COMMON = {
  options: {
    name: 'job',
    payload: { to: ['zoë', 1.5, null] },
    meta: { request: 'a=b', user: '7' },
    tenant: 'acme',
    tags: ['eu', 'a,b'],
    label: 'gpu',
    guarantee: 'exactly-once',
    precision: 'low',
    priority: -3,
    timeout: '90s',
    onFailure: 'notify',
    startWithin: '5m',
    retry: { kind: 'fixed', base: '2s', max: 7, maxDelay: '3m' },
  },
  args: words(
    'job --payload {"to":["zoë",1.5,null]} --meta request=a=b --meta user=7 --tenant acme --tag eu --tag a,b',
    '--label gpu --guarantee exactly-once --precision low --priority -3 --timeout 90s --start-within 5m',
    '--retry 7 --retry-kind fixed --retry-base 2s --retry-max-delay 3m --on-failure notify',
  ),
  view: {
    name: 'job',
    payload: { to: ['zoë', 1.5, null] },
    meta: { request: 'a=b', user: '7' },
    tenant: 'acme',
    policy: {
      tags: ['eu', 'a,b'],
      label: 'gpu',
      guarantee: 'exactly-once',
      precision: 'low',
      priority: -3,
      timeoutMs: 90_000,
      onFailure: 'notify',
      startWithinMs: 5 * MINUTE,
      retry: { kind: 'fixed', baseMs: 2000, max: 7, maxDelayMs: 3 * MINUTE },
    },
  },
} as const

/** The calendars that the samples name. */
export const CALENDARS = {
  holidays: { dates: ['2050-12-25'] },
  closures: { dates: ['2050-08-01'] },
  open: { dates: ['2050-01-03', '2050-01-04'] },
}

export const SAMPLES: Readonly<Record<string, Sample>> = {
  delayed: {
    options: { ...COMMON.options, after: '2h' },
    args: [...COMMON.args, '--after', '2h'],
    view: COMMON.view,
    delayMs: 2 * HOUR,
  },
  interval: {
    options: {
      ...COMMON.options,
      id: 'interval',
      every: '6h',
      anchor: '2040-01-01T01:00Z',
      start: START,
      jitter: '30s',
    },
    args: [
      ...COMMON.args,
      ...words(`--id interval --every 6h --anchor 2040-01-01T01:00Z --start ${START} --jitter 30s`),
    ],
    view: {
      ...COMMON.view,
      schedule: { everyMs: 6 * HOUR, anchor: Date.UTC(2040, 0, 1, 1), start: START_AT, jitterMs: 30_000 },
    },
  },
  'every host': {
    options: { ...COMMON.options, id: 'fleet', every: '6h', start: START, on: 'all' },
    args: [...COMMON.args, ...words(`--id fleet --every 6h --start ${START} --on all`)],
    view: { ...COMMON.view, policy: { ...COMMON.view.policy, on: 'all' } },
  },
  'every host, at most once': {
    options: { name: 'job', at: START, guarantee: 'at-most-once', on: 'all', label: 'node:web-1' },
    args: words(`job --at ${START} --guarantee at-most-once --on all --label node:web-1`),
    view: { policy: { guarantee: 'at-most-once', on: 'all', label: 'node:web-1' } },
  },
  'local time': {
    options: {
      name: 'job',
      at: '2050-01-03T10:00',
      tz: 'Europe/Paris',
      doneBy: '18:00',
      except: 'holidays',
      only: 'open',
    },
    args: words('job --at 2050-01-03T10:00 --tz Europe/Paris --done-by 18:00 --except holidays --only open'),
    view: {
      schedule: { at: START_AT },
      policy: {
        doneBy: '18:00 Europe/Paris',
        calendars: { except: ['holidays'], only: 'open', tz: 'Europe/Paris' },
      },
    },
  },
  'no retries': {
    options: { name: 'job', at: new Date(START), guarantee: 'at-most-once', retry: false },
    args: words(`job --at ${START_AT} --guarantee at-most-once --retry off`),
    view: { schedule: { at: START_AT }, policy: { guarantee: 'at-most-once', retry: { max: 1 } } },
  },
  'after completion': {
    options: { id: 'poll', name: 'job', every: '1h', from: 'completion', first: 'now', retry: 2 },
    args: words('job --id poll --every 1h --from completion --first now --retry 2'),
    view: { schedule: { everyMs: HOUR, from: 'completion', first: 'now' }, policy: { retry: { max: 2 } } },
  },
  cron: {
    options: {
      id: 'cron',
      name: 'job',
      cron: '30 2 * * *',
      tz: 'Europe/Paris',
      dst: { gap: 'skip', overlap: 'second' },
      start: '2050-01-01',
      end: '2050-12-31',
      max: 9,
      doneBy: '06:00',
      overlap: 'queue-one',
      misfire: 'skip',
    },
    args: [
      '--cron',
      '30 2 * * *',
      ...words(
        'job --id cron --tz Europe/Paris --dst-gap skip --dst-overlap second --start 2050-01-01',
        '--end 2050-12-31 --max 9 --done-by 06:00 --overlap queue-one --misfire skip',
      ),
    ],
    view: {
      schedule: {
        pattern: '30 2 * * *',
        tz: 'Europe/Paris',
        dst: { gap: 'skip', overlap: 'second' },
        start: Date.UTC(2049, 11, 31, 23),
        end: Date.UTC(2050, 11, 31, 23) - 1,
        max: 9,
      },
      policy: { doneBy: '06:00', overlap: 'queue-one', misfire: { kind: 'skip' } },
    },
  },
  rule: {
    options: {
      id: 'rule',
      name: 'job',
      rrule: 'FREQ=DAILY',
      start: START,
      except: ['closures', 'holidays'],
      only: 'open',
      otherwise: 'previous',
    },
    args: words(
      `job --id rule --rrule FREQ=DAILY --start ${START} --except closures,holidays --only open --otherwise previous`,
    ),
    view: {
      schedule: {
        pattern: 'FREQ=DAILY',
        except: ['closures', 'holidays'],
        only: 'open',
        otherwise: 'previous',
      },
    },
  },
  'shell command': {
    options: { id: 'shell', command: 'echo hello', cron: '@daily', start: START, jitter: 'auto' },
    args: ['--command', 'echo hello', ...words(`--id shell --cron @daily --start ${START} --jitter auto`)],
    view: { name: 'command', payload: { command: 'echo hello' }, schedule: { autoJitter: {} } },
  },
  'all dependencies': {
    options: {
      id: 'all',
      name: 'job',
      when: { all: ['cron', 'rule'], per: 'day' },
      tz: 'Asia/Tokyo',
      max: 2,
    },
    args: words('job --id all --when cron,rule --per day --tz Asia/Tokyo --max 2'),
    view: { schedule: { when: { all: ['cron', 'rule'], per: 'day' }, tz: 'Asia/Tokyo', max: 2 } },
  },
  'any dependency': {
    options: { id: 'any', name: 'job', when: { any: ['cron', 'rule'] }, doneBy: '06:00 Asia/Tokyo' },
    args: [...words('job --id any --when cron,rule --any'), '--done-by', '06:00 Asia/Tokyo'],
    view: { schedule: { when: { any: ['cron', 'rule'] } }, policy: { doneBy: '06:00 Asia/Tokyo' } },
  },
  deduplicated: {
    options: { name: 'job', at: START, key: 'order/17', keyTtl: '2d' },
    args: words(`job --at ${START} --key order/17 --key-ttl 2d`),
    view: { key: 'order/17', keyTtlMs: 2 * DAY },
  },
  ordered: {
    options: { name: 'job', tenant: 'acme', inOrder: true },
    args: words('job --tenant acme --in-order'),
    view: { tenant: 'acme', policy: { inOrder: true } },
    delayMs: 0,
  },
  'ordered and deduplicated': {
    options: { name: 'job', at: START, tenant: 'other', inOrder: true, key: 'line/1' },
    args: words(`job --at ${START} --tenant other --in-order --key line/1`),
    view: { tenant: 'other', key: 'line/1', policy: { inOrder: true } },
  },
  debounced: {
    options: { name: 'job', key: 'index', debounce: '1h' },
    args: words('job --key index --debounce 1h'),
    view: { key: 'index', policy: { debounce: { waitMs: HOUR } } },
    delayMs: HOUR,
  },
  throttled: {
    options: { name: 'job', key: 'sync', throttle: '1h' },
    args: words('job --key sync --throttle 1h'),
    view: { key: 'sync', policy: { throttleMs: HOUR } },
    delayMs: 0,
  },
  'debounced with a limit': {
    options: { name: 'job', key: 'digest', debounce: { wait: '1h', max: '3h' }, keep: '90d' },
    view: { policy: { debounce: { waitMs: HOUR, maxMs: 3 * HOUR }, keep: { ageMs: 90 * DAY } } },
    delayMs: HOUR,
  },
  'detailed policies': {
    options: {
      id: 'detailed',
      name: 'job',
      every: HOUR,
      start: START_AT,
      retry: { jitter: false },
      misfire: { kind: 'all', max: 12, after: '10m' },
      keep: { age: '2d', runs: 0 },
    },
    view: {
      policy: {
        retry: { jitter: false },
        misfire: { kind: 'all', max: 12, afterMs: 10 * MINUTE },
        keep: { ageMs: 2 * DAY, runs: 0 },
      },
    },
  },
}
