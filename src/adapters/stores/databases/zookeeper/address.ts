/** Parses `zookeeper://user:password@one:2181,two:2181/path`. */

import type { Endpoint } from '../../../network/addresses.ts'
import { databaseName } from '../database-server.ts'
import { splitNamespace } from '../namespace.ts'
import { invalidStore, parseServer, parseUser, type User } from '../store-url.ts'

export interface Address {
  /** The database name for error messages. */
  readonly name: string
  readonly servers: readonly Endpoint[]
  /** The URL's path, followed by the namespace. It does not end with a slash. */
  readonly path: string
  readonly user: User | undefined
}

const PORT = 2181
const PATH = '/carillon'
/** Each operation of a transaction repeats the path and the user name, so both count towards the packet limit. */
export const PATH_LENGTH_MAX = 100
export const USER_BYTES_MAX = 64

/** Throws INVALID if the URL is malformed. An unparsable URL is never quoted, because any part could be the password. */
export function parseZooKeeperUrl(storeUrl: string): Address {
  const { url, namespace } = splitNamespace(storeUrl)
  const [, userInfo, hosts = '', given = '', query] =
    /^zookeeper:\/\/(?:([^/?#]*)@)?([^/?#@]*)(\/[^?#@]*)?(?:\?([^#@]*))?$/i.exec(url) ?? []
  const servers = hosts.split(',').map(host => parseServer(host, PORT))
  if (!servers.every(server => server !== undefined))
    throw invalidStore(
      'expected a ZooKeeper URL such as zookeeper://user:password@one:2181,two:2181/path. In a password, encode / ? # as %2F %3F %23',
    )
  const name = databaseName(storeUrl)
  const path = `${given.replace(/\/+$/, '') || PATH}${namespace === undefined ? '' : `/${namespace}`}`
  if (path.length > PATH_LENGTH_MAX || !/^(?:\/(?!\.\.?(?:\/|$))[\w.-]+)+$/.test(path))
    throw invalidStore(
      `the path of ${name} must be a znode path of at most ${PATH_LENGTH_MAX} letters, digits or _ . / - characters`,
    )
  if (/^\/zookeeper(?:\/|$)/.test(path))
    throw invalidStore(`the path of ${name} is reserved by ZooKeeper. Use another path, such as ${PATH}`)
  if (query) throw invalidStore(`${name} has an unknown parameter. The only valid parameter is namespace`)
  const user = userInfo === undefined ? undefined : parseUser(userInfo)
  if (user && (user.name === '' || user.name.includes(':') || Buffer.byteLength(user.name) > USER_BYTES_MAX))
    throw invalidStore(`the ZooKeeper user name must have 1 to ${USER_BYTES_MAX} bytes and no colon`)
  return { name, servers, path, user }
}
