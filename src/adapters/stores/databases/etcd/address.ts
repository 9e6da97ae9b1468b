/**
 * Parses `etcd://user:password@one:2379,two:2379/prefix`. TLS uses `etcds://…?cacert=FILE&cert=FILE&key=FILE`, with
 * parameters named after etcdctl's flags.
 */

import { readFileSync } from 'node:fs'
import { databaseName } from '../database-server.ts'
import { splitNamespace } from '../namespace.ts'
import { invalidStore, parseUser, type User } from '../store-url.ts'

export interface Tls {
  readonly ca?: Buffer
  readonly cert?: Buffer
  readonly key?: Buffer
}

export interface Address {
  /** The database name for error messages. */
  readonly name: string
  /** `https://host:port` of each member. */
  readonly origins: readonly string[]
  /** The prefix of all keys. It begins and ends with a slash. */
  readonly prefix: string
  readonly user: User | undefined
  /** Rereads the TLS files on each call, so that rotated certificates take effect. */
  readonly tls: () => Tls
}

const PORT = 2379
const PREFIX = '/carillon'
/** The prefix is limited because every key in a request repeats it. */
export const PREFIX_LENGTH_MAX = 100
const TLS_OPTION_BY_PARAMETER = new Map([
  ['cacert', 'ca'],
  ['cert', 'cert'],
  ['key', 'key'],
])

/**
 * Throws INVALID if the URL is malformed. An unparsable URL is never quoted, because any part could be the password.
 */
export function parseEtcdUrl(storeUrl: string): Address {
  const { url, namespace } = splitNamespace(storeUrl)
  const [, secure, userInfo, hosts = '', path = '', query] =
    /^etcd(s)?:\/\/(?:([^/?#]*)@)?([^/?#@]*)(\/[^?#@]*)?(?:\?([^#@]*))?$/i.exec(url) ?? []
  const origins = hosts.split(',').map(host => {
    const [, name, port = PORT] = /^([\w.-]+|\[[\d:.a-f]+\])(?::(\d+))?$/i.exec(host) ?? []
    const origin = `${secure === undefined ? 'http' : 'https'}://${name}:${port}`
    if (name !== undefined && URL.canParse(origin)) return origin
    throw invalidStore(
      'expected an etcd URL such as etcd://user:password@one:2379,two:2379/prefix. In a password, encode / ? # as %2F %3F %23',
    )
  })
  const name = databaseName(storeUrl)
  const prefix = `${path.replace(/\/+$/, '') || PREFIX}/${namespace === undefined ? '' : `${namespace}/`}`
  if (!/^[\w./-]+$/.test(prefix) || prefix.length > PREFIX_LENGTH_MAX)
    throw invalidStore(
      `the key prefix of ${name} must consist of at most ${PREFIX_LENGTH_MAX} letters, digits or _ . / - characters`,
    )
  const files = new URLSearchParams(query)
  if ([...files.keys()].some(parameter => !TLS_OPTION_BY_PARAMETER.has(parameter)))
    throw invalidStore(
      `${name} has an unknown parameter. Valid parameters: ${[...TLS_OPTION_BY_PARAMETER.keys()].join(', ')}, namespace`,
    )
  if (files.size > 0 && secure === undefined)
    throw invalidStore(`${name} has TLS parameters but does not use TLS. Start the URL with etcds://`)
  if (files.has('cert') !== files.has('key'))
    throw invalidStore(`${name} needs both cert and key, or neither`)
  const read = (parameter: string, file: string): Buffer => {
    try {
      return readFileSync(file)
    } catch (error) {
      // Do not quote the value, which may be a private key that was passed instead of a path.
      throw invalidStore(`cannot read the ${parameter} file of ${name}: ${(error as { code?: string }).code}`)
    }
  }
  const tls = (): Tls =>
    Object.fromEntries(
      [...files].map(([parameter, file]) => [TLS_OPTION_BY_PARAMETER.get(parameter), read(parameter, file)]),
    )
  return { name, origins, prefix, user: userInfo === undefined ? undefined : parseUser(userInfo), tls }
}
