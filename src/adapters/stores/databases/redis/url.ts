/**
 * Parses Sentinel URLs and rejects cluster URLs. The driver parses the URL of a single server itself. No error quotes
 * the URL, because any part of a malformed URL may belong to a password.
 */

import { CarillonError } from '../../../../errors.ts'
import type { Endpoint } from '../../../network/addresses.ts'
import { invalidStore, parseServer } from '../store-url.ts'

/** An empty string means that the URL omits the value. */
export interface Login {
  readonly username: string
  readonly password: string
}

export interface SentinelUrl {
  readonly sentinels: readonly Endpoint[]
  readonly masterName: string
  readonly database: number
  /** Applies to the sentinels and to the Redis servers. */
  readonly usesTls: boolean
  readonly login: Login
  readonly sentinelLogin: Login
}

export const SENTINEL_URL_EXAMPLE = 'redis+sentinel://user:password@a:26379,b:26379,c:26379/MASTER_NAME'
export const CLUSTER_ADVICE =
  'Redis Cluster with several shards is not supported, because Carillon needs all of its keys on one server. Use a single shard, or Redis Sentinel for failover'

const SENTINEL_PORT = 26379
const URL_PATTERN = /^([^:/]+):\/\/(?:([^/?#]*)@)?([^/?#]*)([^?#]*)(?:\?([^#]*))?(#.*)?$/s
/** Sentinel allows no whitespace in a master name. */
const PATH_PATTERN = /^\/([^/\s]+)(?:\/(\d{1,9})?)?$/

/** Returns undefined for the URL of a single server. `url` must not have a namespace. Throws INVALID or UNSUPPORTED. */
export function parseSentinelUrl(url: string): SentinelUrl | undefined {
  const [, scheme = '', userInfo = '', hosts = '', path = '', query = '', fragment] =
    URL_PATTERN.exec(url) ?? []
  if (/\+cluster$/i.test(scheme))
    throw new CarillonError(
      'UNSUPPORTED',
      `store: cannot use a cluster URL. ${CLUSTER_ADVICE}. For a single shard, use redis://HOST:PORT with the address of its primary.`,
      { field: 'store' },
    )
  if (!/\+sentinel$/i.test(scheme)) {
    if (`${path}${fragment}`.includes('@') || /(?:^|&)[^=&]*@/.test(query))
      throw invalidStore('the URL has a reserved character. Percent-encode each @, /, ? and # in a password')
    checkParameters(new URLSearchParams(query), scheme, path)
    if (!hosts.includes(',') || query.includes('@')) return undefined
    throw new CarillonError(
      'INVALID',
      `store: a redis:// URL cannot have several hosts. If the hosts are sentinels, use a URL like ${SENTINEL_URL_EXAMPLE}. ${CLUSTER_ADVICE}.`,
      { field: 'store' },
    )
  }
  if (fragment !== undefined || `${path}${query}`.includes('@'))
    throw invalidUrl('a reserved character. Percent-encode each @, /, ?, # and & in a password')
  const [, masterName, database = '0'] = PATH_PATTERN.exec(path) ?? []
  if (masterName === undefined) throw invalidUrl('no path of the form /MASTER_NAME or /MASTER_NAME/DB_NUMBER')
  // Other errors quote the master name, so it must not contain a misplaced password parameter.
  if (/[&=]/.test(decode(masterName)))
    throw invalidUrl('an & or = in its master name. Put a ? before the first parameter')
  const [username, password] = splitAt(':', userInfo)
  return {
    sentinels: hosts.split(',').map(parseAddress),
    masterName: decode(masterName),
    database: Number(database),
    usesTls: /^rediss/i.test(scheme),
    login: { username: decode(username), password: decode(password) },
    sentinelLogin: parseSentinelLogin(query),
  }
}

/** Rejects the parameters of other libraries that would select another database or TLS, because the driver ignores them. */
function checkParameters(parameters: URLSearchParams, scheme: string, path: string): void {
  const database = parameters.get('db')
  if (database !== null && Number(database) !== Number(path.slice(1)))
    throw invalidStore(
      'a Redis URL has no db parameter. Put the number in the path, as in redis://HOST/3. To keep the tasks that this URL has stored so far, only remove the parameter',
    )
  const wantsTls = ['tls', 'ssl'].some(name => /^(?:true|1|yes)$/i.test(parameters.get(name) ?? ''))
  if (wantsTls && scheme.toLowerCase() !== 'rediss')
    throw invalidStore('a Redis URL has no tls or ssl parameter. For TLS, begin the URL with rediss://')
}

function parseAddress(text: string): Endpoint {
  const address = parseServer(text, SENTINEL_PORT)
  if (address === undefined) throw invalidUrl('an invalid sentinel address')
  return address
}

function parseSentinelLogin(query: string): Login {
  const login = { username: '', password: '' }
  // URLSearchParams would turn the + of a password into a space.
  for (const parameter of query === '' ? [] : query.split('&')) {
    const [name, value] = splitAt('=', parameter)
    if (name === 'sentinelUsername') login.username = decode(value)
    else if (name === 'sentinelPassword') login.password = decode(value)
    else throw invalidUrl('a parameter other than sentinelUsername, sentinelPassword and namespace')
  }
  if (login.username !== '' && login.password === '')
    throw invalidUrl('a sentinelUsername without a sentinelPassword')
  return login
}

function splitAt(separator: string, text: string): [before: string, after: string] {
  const [before = '', ...after] = text.split(separator)
  return [before, after.join(separator)]
}

function decode(text: string): string {
  try {
    return decodeURIComponent(text)
  } catch {
    throw invalidUrl('an invalid percent-encoding. Write a percent sign as %25')
  }
}

function invalidUrl(what: string): CarillonError {
  const message = `store: the Sentinel URL has ${what}. Expected a URL like ${SENTINEL_URL_EXAMPLE}.`
  return new CarillonError('INVALID', message, { field: 'store' })
}
