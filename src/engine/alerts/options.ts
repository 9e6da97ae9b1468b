/** Validates alert options and converts them to their stored form. */

import { Type } from '../../lib/json-schema.ts'
import { redact } from '../../lib/redact.ts'
import { NAME_PATTERN } from '../../model/task/ids/ids.ts'
import { ALERT_KINDS, type Alert, type AlertKind, DEFAULT_ALERT } from '../../model/task/monitoring/alert.ts'
import { type Duration, parseDurationOrDefault } from '../../model/task/options/options.ts'
import { createValidator, invalid, NAME_TEXT } from '../../model/task/options/schema.ts'

/** Options for `node.alerts.set()`. */
export interface AlertOptions {
  /**
   * The webhook URL, which receives a JSON POST request. `user:password@` is sent as Basic authentication. Set
   * either `url` or `command`.
   */
  readonly url?: string | undefined
  /**
   * A shell command that delivers the alert. The command must be allowed by the `commands` option of
   * `createNode()`. The command receives the message in environment variables such as `CARILLON_ALERT_TEXT`.
   */
  readonly command?: string | undefined
  /**
   * The kinds of problem that fire the alert, such as `'failed'` or `'late'`.
   * @default all kinds
   */
  readonly on?: readonly AlertKind[] | undefined
  /**
   * Reports failed, late and overdue runs only for the handlers with these names.
   * @default all handlers
   */
  readonly handlers?: readonly string[] | undefined
  /**
   * Reports a `late` incident when a run starts more than this long after its scheduled time.
   * @default '1m'
   */
  readonly late?: Duration | undefined
  /**
   * Reports a `never-ran` incident when a due run has not started for this long.
   * @default '5m'
   */
  readonly neverRan?: Duration | undefined
  /**
   * Fires the alert when the number of permanently failed tasks grows by this much (a `dead` incident).
   * @default 10
   */
  readonly dead?: number | undefined
  /**
   * Reports a `clock` incident when a node's clock is off by this much.
   * @default '1s'
   */
  readonly skew?: Duration | undefined
  /**
   * Reports a `disk` incident when fewer than this many bytes are free.
   * @default 1 GiB, or 62.5% of a store that has at most 1 GiB
   */
  readonly free?: number | undefined
  /**
   * The minimum time between two messages about the same incident, at least 1 minute.
   * @default '1h'
   */
  readonly again?: Duration | undefined
}

/** An alert as returned by `node.alerts.list()`, with secrets removed from its URL or command. */
export interface AlertView extends Alert {
  /** The name of the alert. */
  readonly name: string
}

const durationSchema = Type.Optional(
  Type.Union([Type.String(), Type.Number()], { description: "a duration, like '10m', or milliseconds" }),
)
const countSchema = (minimum: number, text: string) =>
  Type.Optional(Type.Integer({ minimum, maximum: 2 ** 50, description: text }))

export const ALERT_OPTIONS = Type.Object(
  {
    url: Type.Optional(Type.String({ maxLength: 2000, description: 'an http:// or https:// URL' })),
    command: Type.Optional(Type.String({ minLength: 1, maxLength: 4000, description: 'a shell command' })),
    on: Type.Optional(
      Type.Array(Type.Enum(ALERT_KINDS, { description: `one of ${ALERT_KINDS.join(', ')}` }), {
        minItems: 1,
        maxItems: ALERT_KINDS.length,
        description: `an array of ${ALERT_KINDS.join(', ')}`,
      }),
    ),
    handlers: Type.Optional(
      Type.Array(Type.String({ minLength: 1, maxLength: 200, description: 'the name of a handler' }), {
        minItems: 1,
        maxItems: 100,
        description: 'an array of 1 to 100 handler names',
      }),
    ),
    late: durationSchema,
    neverRan: durationSchema,
    dead: countSchema(1, 'a whole number of at least 1'),
    skew: durationSchema,
    free: countSchema(0, 'a number of bytes'),
    again: durationSchema,
  },
  { additionalProperties: false, description: 'an object { url or command, on, handlers, late, … }' },
)

const validateOptions = createValidator(ALERT_OPTIONS)
/** The lowest allowed value of `again`. Incidents are only checked every 10 seconds. */
const REPEAT_INTERVAL_MS_MIN = 60_000

/** Validates the options and applies the defaults. Throws INVALID. */
export function parseAlertOptions(options: AlertOptions): Alert {
  if (typeof options !== 'object' || options === null) throw invalid('alert', options, 'an object of options')
  validateOptions(options)
  const { url, command, on, handlers, late, neverRan, dead, skew, free, again } = options
  if ((url === undefined) === (command === undefined))
    throw invalid('url', url === undefined ? undefined : 'given with a command', 'either a url or a command')
  if (url !== undefined && !/^https?:$/.test(URL.parse(url)?.protocol ?? ''))
    throw invalid('url', url, 'an http:// or https:// URL')
  const againMs = parseDurationOrDefault(again, 'again', DEFAULT_ALERT.againMs)
  if (againMs < REPEAT_INTERVAL_MS_MIN) throw invalid('again', again, 'a duration of 1 min or more')
  return {
    url,
    command,
    handlers,
    on: on ?? DEFAULT_ALERT.on,
    lateMs: parseDurationOrDefault(late, 'late', DEFAULT_ALERT.lateMs),
    neverRanMs: parseDurationOrDefault(neverRan, 'neverRan', DEFAULT_ALERT.neverRanMs),
    dead: dead ?? DEFAULT_ALERT.dead,
    skewMs: parseDurationOrDefault(skew, 'skew', DEFAULT_ALERT.skewMs),
    freeBytes: free ?? DEFAULT_ALERT.freeBytes,
    againMs,
  }
}

export function checkAlertName(name: unknown): string {
  if (typeof name === 'string' && NAME_PATTERN.test(name)) return name
  throw invalid('name', name, NAME_TEXT)
}

/** Returns an alert for display. The webhook's path and query are hidden, because they act as its secret. */
export function alertView(name: string, alert: Alert): AlertView {
  const url = alert.url === undefined ? null : URL.parse(alert.url)
  const shown =
    url === null ? undefined : `${url.origin}${url.pathname.length > 1 || url.search !== '' ? '/…' : ''}`
  return {
    name,
    ...DEFAULT_ALERT,
    ...alert,
    ...(shown === undefined ? {} : { url: shown }),
    ...(alert.command !== undefined && { command: redact(alert.command) }),
  }
}
