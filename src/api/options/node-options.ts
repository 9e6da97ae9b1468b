/** Validates node options, including those that clients also accept. */

import { isIP } from 'node:net'
import { LoopDelay } from '../../adapters/monitoring/loop-delay.ts'
import type { MonitorSettings } from '../../adapters/monitoring/monitor.ts'
import type { Endpoint } from '../../adapters/network/addresses.ts'
import { dialableAddresses } from '../../adapters/network/own-addresses.ts'
import { databaseKindOf } from '../../adapters/stores/databases/kinds.ts'
import { portOfSlot } from '../../adapters/stores/slots.ts'
import { inEmptyContext } from '../../adapters/system/async-context.ts'
import { BUDGET_BYTES_MIN } from '../../adapters/system/memory-budget.ts'
import { wallNow } from '../../adapters/system/native-time.ts'
import type { StorePassword } from '../../adapters/threads/store-password.ts'
import type { WatchdogSettings } from '../../adapters/watchdog/probe.ts'
import { RUN_HISTORY_DEFAULTS, type RunHistoryOptions } from '../../engine/store/history/options.ts'
import { CarillonError } from '../../errors.ts'
import { isPlainObject } from '../../lib/json.ts'
import { redact, redactUrl } from '../../lib/redact.ts'
import { withoutControls } from '../../lib/text.ts'
import { FREEZE_MS_MAX, type FreezeView } from '../../model/task/controls/freeze.ts'
import { type HandlerLimit, parseHandlerLimit } from '../../model/task/controls/limits.ts'
import { invalid } from '../../model/task/options/schema.ts'
import { checkName } from '../../model/task/options/validate.ts'
import { parseDuration } from '../../model/task/schedule/duration.ts'
import { checkHandlerParameters } from '../handlers/check-handler.ts'
import { checkedMiddleware } from '../handlers/middleware.ts'
import { DeclaredLimits } from '../limits/declared-limits.ts'
import type { Handlers, NamedLimits } from '../types.ts'
import { API_URL_TEXT, type CreateNodeOptions } from './options.ts'

/** Validates the `handlers` option. Throws INVALID. */
export function checkHandlers(handlers: Handlers | undefined): void {
  if (handlers !== undefined && !isPlainObject(handlers) && hasInheritedHandlers(handlers))
    throw invalid(
      'handlers',
      handlers,
      'a plain object of functions by name. Maps and the methods of a class are not supported. Pass { send: run => jobs.send(run) }',
    )
  for (const [name, handler] of Object.entries(handlers ?? {})) {
    checkName(name, `handlers["${name}"]`)
    if (typeof handler !== 'function') throw invalid(`handlers["${name}"]`, handler, 'a function')
    checkHandlerParameters(handler, `handlers["${name}"]`)
  }
}

/** Only own properties are registered, so the methods of a class or the entries of a Map would be ignored. */
function hasInheritedHandlers(instance: object): boolean {
  for (
    let from = Object.getPrototypeOf(instance);
    Object.getPrototypeOf(from) !== null;
    from = Object.getPrototypeOf(from)
  )
    if (Object.getOwnPropertyNames(from).some(name => name !== 'constructor')) return true
  return Object.keys(instance).length === 0
}

/** Validates the `middleware` and `meta` options. Throws INVALID. */
export function checkHooks({
  middleware,
  meta,
}: {
  readonly middleware?: unknown
  readonly meta?: unknown
}): void {
  checkedMiddleware(middleware)
  if (meta !== undefined && typeof meta !== 'function')
    throw invalid('meta', meta, 'a function that returns an object of strings, like () => ({ requestId })')
}

/** Returns the function that logs warnings, or undefined if logging is disabled. */
export function createLogger({
  log,
}: Pick<CreateNodeOptions<Handlers>, 'log'>): ((line: string) => void) | undefined {
  if (log === false) return undefined
  if (log === undefined)
    return line => void process.stderr.write(`carillon: ${withoutControls(redact(line))}\n`)
  if (typeof log !== 'function') throw invalid('log', log, 'false, or a function that receives each log line')
  return line => inEmptyContext(() => log(withoutControls(redact(line))))
}

/** Parses the `limits` option into a map by handler name. Throws INVALID. */
export function checkedLimits(
  limits: NamedLimits | undefined,
  handlers?: Handlers,
): ReadonlyMap<string, HandlerLimit> {
  if (limits !== undefined && (typeof limits !== 'object' || limits === null || !isPlainObject(limits)))
    throw invalid('limits', limits, "an object like { mail: { concurrency: 5, rate: '100/m' } }")
  const entries = new Map(
    Object.entries(limits ?? {}).map(([name, limit]) => {
      const field = `limits["${name}"]`
      return [checkName(name, field), parseHandlerLimit(limit, field, name)]
    }),
  )
  // Resolve the handlers' limit names and costs now, before the engine thread starts.
  new DeclaredLimits(entries, handlers)
  return entries
}

/** Validates the `storePassword` option. Throws INVALID, without revealing the value. */
export function checkedStorePassword({
  store,
  storePassword,
}: Pick<CreateNodeOptions<Handlers>, 'store' | 'storePassword'>): StorePassword | undefined {
  if (storePassword === undefined || (typeof storePassword === 'function' && store !== undefined))
    return storePassword
  const message =
    store === undefined
      ? 'storePassword requires store. Set store to the URL of the database.'
      : `storePassword is of type ${typeof storePassword}. Expected a function that returns the password.`
  throw new CarillonError('INVALID', message, { field: 'storePassword' })
}

/** Validates the `sql` option. `store` is the validated URL. Throws INVALID. */
export function checkedSql(sql: boolean | undefined, store: string | undefined): boolean {
  if (sql !== true) return false
  if (store !== undefined && databaseKindOf(store)?.name === 'PostgreSQL') return true
  const message = 'sql requires PostgreSQL. Set store to a postgres:// URL, or remove sql.'
  throw new CarillonError('INVALID', message, { field: 'sql' })
}

/** `isInstance` is true for a node that shares its database. Throws INVALID. */
export function checkDefer(defer: boolean | undefined, isInstance: boolean): void {
  if (defer !== true || isInstance) return
  const message = "defer requires a shared database. Set store and listen: 'database', or remove defer."
  throw new CarillonError('INVALID', message, { field: 'defer' })
}

/** Converts the `startFrozen` option to a freeze that begins now. Throws INVALID. */
export function startupFreeze({ startFrozen }: CreateNodeOptions<Handlers>): FreezeView | undefined {
  if (startFrozen === undefined) return undefined
  const ms = parseDuration(startFrozen, 'startFrozen')
  if (ms < 1 || ms > FREEZE_MS_MAX)
    throw invalid('startFrozen', startFrozen, "a duration of up to 30 days, like '1h'")
  const since = Math.floor(wallNow())
  return { since, until: since + Math.ceil(ms), why: 'a node was started frozen' }
}

const KEY_LENGTH_MIN = 32
const ENCRYPTION_KEYS_MAX = 8

/** Returns the encryption keys, or undefined if encryption is off. Throws INVALID, without revealing any key. */
export function encryptionKeys({ encryption }: CreateNodeOptions<Handlers>): readonly string[] | undefined {
  if (encryption === undefined) return undefined
  const { keys, ...others } = (encryption ?? {}) as { readonly keys?: unknown }
  if (
    !Array.isArray(keys) ||
    keys.length === 0 ||
    keys.length > ENCRYPTION_KEYS_MAX ||
    Object.keys(others).length > 0
  ) {
    const why = `encryption is invalid (the value is not shown). Expected { keys: [newest, ...older] } with 1 to ${ENCRYPTION_KEYS_MAX} keys.`
    throw new CarillonError('INVALID', why, { field: 'encryption' })
  }
  return Array.from(keys, (key: unknown, i) => {
    // Files and variables often end with a line break.
    if (typeof key === 'string' && key.trim().length >= KEY_LENGTH_MIN) return key.trim()
    const field = `encryption.keys[${i}]`
    const what =
      typeof key === 'string' ? `a string of ${key.trim().length} characters` : `of type ${typeof key}`
    const why = `${field} is ${what}. Expected a random string of at least ${KEY_LENGTH_MIN} characters. Generate a key with \`openssl rand -base64 32\`.`
    throw new CarillonError('INVALID', why, { field })
  })
}

/**
 * Converts the `keep` option to run history settings. By default, failed runs are retained at least as long as other
 * runs.
 */
export function parseRetention({
  keep,
}: Pick<CreateNodeOptions<Handlers>, 'keep'>): Partial<RunHistoryOptions> {
  if (keep === undefined) return {}
  const { age, failures, runs, bytes, payloadBytes } = typeof keep === 'object' ? keep : { age: keep }
  const { othersMs, failedMs } = RUN_HISTORY_DEFAULTS
  const field = typeof keep === 'object' ? 'keep.age' : 'keep'
  const ageMs = age === undefined ? othersMs : parseDuration(age, field)
  return {
    othersMs: ageMs,
    failedMs: failures === undefined ? Math.max(ageMs, failedMs) : parseDuration(failures, 'keep.failures'),
    ...(runs === undefined ? {} : { hourMax: runs }),
    ...(runs === 0 ? { minuteMax: 0 } : {}),
    ...(bytes === undefined ? {} : { bytesMax: bytes }),
    ...(payloadBytes === undefined ? {} : { payloadBytesMax: payloadBytes }),
  }
}

/** Returns the `maxMemory` option in bytes, or undefined if it is not set. Throws INVALID. */
export function parseMaxMemory({ maxMemory }: { readonly maxMemory?: unknown }): number | undefined {
  if (maxMemory === undefined) return undefined
  const bytes = typeof maxMemory === 'string' ? parseSize(maxMemory) : maxMemory
  if (typeof bytes === 'number' && bytes >= BUDGET_BYTES_MIN) return bytes
  const expected = `at least ${BUDGET_BYTES_MIN / 2 ** 20} MiB, as a number of bytes or a size like '256MiB' or '1GB'`
  throw invalid('maxMemory', maxMemory, expected)
}

/** Returns NaN if the text is not a size. */
function parseSize(text: string): number {
  const [, count, prefix, binary] = /^(\d+(?:\.\d+)?) ?(?:([kmg])(i)?)?b?$/.exec(text.toLowerCase()) ?? []
  const power = prefix === undefined ? 0 : 'kmg'.indexOf(prefix) + 1
  return Number(count) * (binary === undefined ? 1000 : 1024) ** power
}

/** Parses the `monitor` option. Returns undefined if the option is not set. Throws INVALID. */
export function monitorSettings({ monitor }: CreateNodeOptions<Handlers>): MonitorSettings | undefined {
  const address = parseListen(monitor, 'monitor')
  if (address === undefined) return undefined
  const token = typeof monitor === 'object' ? monitor.token : undefined
  return {
    ...address,
    token: typeof token === 'string' ? token.trim() : token,
    userLoop: new LoopDelay().shared,
  }
}

/** Measures how long this thread is blocked, until the node has closed. */
export function monitorEventLoopDelay({ userLoop }: MonitorSettings, closed: Promise<void>): void {
  const loop = new LoopDelay(userLoop).start()
  const stop = (): void => loop.stop()
  closed.then(stop, stop)
}

const EXPECTED_ADDRESS_TEXT =
  "a host and port, like '127.0.0.1:7410' or '[::1]:7410' (port 0 selects a free port)"

/** Parses an option that is either an address or an object with a `listen` address. Throws INVALID. */
export function parseListen(
  option: string | { readonly listen: string } | undefined,
  field: string,
): Endpoint | undefined {
  if (option === undefined) return undefined
  if (typeof option === 'string') return parseAddress(option, field)
  if (option.listen === undefined)
    throw invalid(`${field}.listen`, undefined, "an address, like '127.0.0.1:7410'")
  return parseAddress(option.listen, `${field}.listen`)
}

/** Parses 'host:port' or '[ipv6]:port'. Throws INVALID. */
export function parseAddress(text: string, field: string): Endpoint {
  if (text.includes('@')) throw invalid(field, redactUrl(text), EXPECTED_ADDRESS_TEXT)
  if (/^\[?[0-9a-f:.]*:[0-9a-f:.]*%/i.test(text))
    throw invalid(
      field,
      text,
      `${EXPECTED_ADDRESS_TEXT}. Remove the interface name (%), which a URL cannot contain`,
    )
  const [, ipv6, other, digits] = /^(?:\[([0-9a-fA-F:.]+)\]|([^\s:[\]/]+)):(\d{1,5})$/.exec(text) ?? []
  const host = ipv6 ?? other
  const port = Number(digits)
  if (host === undefined || port > 65_535 || (ipv6 !== undefined && isIP(ipv6) !== 6))
    throw invalid(field, text, EXPECTED_ADDRESS_TEXT)
  return { host, port }
}

/** Returns the `http.url` option as a normalized origin, or undefined if it is not set. Throws INVALID. */
export function checkApiUrl(http: CreateNodeOptions<Handlers>['http']): string | undefined {
  const given = typeof http === 'object' ? http.url : undefined
  if (given === undefined) return undefined
  const url = URL.parse(given)
  const isOrigin = url !== null && /^https?:$/.test(url.protocol) && `${url.origin}/` === url.href
  if (!isOrigin) throw invalid('http.url', given, API_URL_TEXT)
  return url.origin
}

/**
 * Returns the API URL of one of several processes that share a data directory or database. The process in slot n uses
 * the configured port plus n - 1.
 */
export function urlOfSlot(given: string, slot = 1): string {
  const url = new URL(given)
  if (url.port !== '') url.port = String(portOfSlot(Number(url.port), slot))
  return url.origin
}

/** Derives the API's URLs when `http.url` is not set. `url` is the local URL, and `host` may be a wildcard address. */
export function apiUrls(url: string, host: string): readonly string[] {
  const { protocol, port } = new URL(url)
  const defaultPort = protocol === 'https:' ? 443 : 80
  const endpoints = dialableAddresses({ host, port: port === '' ? defaultPort : Number(port) })
  return [...new Set([...endpoints.map(each => new URL(`${protocol}//${each}`).origin), new URL(url).origin])]
}

const WATCHDOG_MS_DEFAULT = 2000
const WATCHDOG_MS_MIN = 1000

/** Returns undefined if the watchdog is disabled. Throws INVALID. */
export function watchdogSettings({
  watchdog,
  log,
}: Pick<CreateNodeOptions<Handlers>, 'watchdog' | 'log'>): WatchdogSettings | undefined {
  const field = watchdog === undefined ? 'CARILLON_WATCHDOG' : 'watchdog'
  const value = watchdog ?? (process.env.CARILLON_WATCHDOG || true)
  if (value === false || value === 'false') return undefined
  const thresholdMs = value === true || value === 'true' ? WATCHDOG_MS_DEFAULT : parseDuration(value, field)
  if (thresholdMs < WATCHDOG_MS_MIN) throw invalid(field, value, 'a duration of 1 s or more, or false')
  return { thresholdMs, logsToStderr: log === undefined }
}
