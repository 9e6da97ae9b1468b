/**
 * Parses `cassandra://user:password@host:9042,other/keyspace?datacenter=…`. Errors never quote a part of the URL that
 * could be the password.
 */

import { readFileSync } from 'node:fs'
import type { ConnectionOptions } from 'node:tls'
import { splitNamespace } from '../namespace.ts'
import { invalidStore, parseServer, parseUser } from '../store-url.ts'

export interface CassandraUrl {
  /** The database name for error messages. */
  readonly name: string
  /** The contact points, with ports if the URL specifies them. */
  readonly hosts: readonly string[]
  /** The port of servers that the URL does not list. */
  readonly port: number
  readonly keyspace: string
  readonly namespace: string | undefined
  readonly credentials: { readonly username: string; readonly password: string } | undefined
  /** The local datacenter. It may be omitted if the cluster has only one. */
  readonly datacenter: string | undefined
  /** Whether to use LOCAL_QUORUM instead of QUORUM. */
  readonly isLocal: boolean
  readonly tls: ConnectionOptions | undefined
}

const PORT = 9042
const URL_PATTERN = /^cassandra:\/\/(?:([^:@/?#]*)(?::([^/?#]*))?@)?([^@/?#]+)\/(\w{1,48})(?:\?([^#@]*))?$/i
const TLS_OPTION_BY_PARAMETER = { sslrootcert: 'ca', sslcert: 'cert', sslkey: 'key' } as const
const PARAMETERS = [
  'datacenter',
  'consistency',
  'sslmode',
  ...Object.keys(TLS_OPTION_BY_PARAMETER),
  'namespace',
]

/** Throws INVALID if the URL is malformed. */
export function parseCassandraUrl(storeUrl: string): CassandraUrl {
  const { url, namespace } = splitNamespace(storeUrl)
  const [, user, password = '', list = '', keyspace, query] = URL_PATTERN.exec(url) ?? []
  const hosts = list.split(',')
  const [first, ...others] = hosts.map(host => parseServer(host, PORT))
  if (keyspace === undefined || first === undefined || others.includes(undefined))
    throw invalidStore(
      'expected a Cassandra URL such as cassandra://user:password@host:9042,other-host/keyspace. In a password, encode /, ? and # as %2F, %3F and %23',
    )
  const parameters = new URLSearchParams(query)
  for (const name of parameters.keys())
    if (!PARAMETERS.includes(name))
      throw invalidStore(
        `the Cassandra URL has the unknown parameter '${name}'. Valid parameters: ${PARAMETERS.join(', ')}`,
      )
  const login = user ? parseUser(`${user}:${password}`) : undefined
  return {
    name: `cassandra://${user ? `${user}@` : ''}${list}/${keyspace}${namespace === undefined ? '' : `?namespace=${namespace}`}`,
    hosts,
    port: first.port,
    keyspace,
    namespace,
    credentials: login && { username: login.name, password: login.password },
    datacenter: parameters.get('datacenter') || undefined,
    isLocal: readEnumParameter(parameters, 'consistency', ['local_quorum', 'quorum']) !== 'quorum',
    tls: tlsOf(parameters),
  }
}

function tlsOf(parameters: URLSearchParams): ConnectionOptions | undefined {
  const files = Object.entries(TLS_OPTION_BY_PARAMETER).filter(([name]) => parameters.has(name))
  const mode = readEnumParameter(parameters, 'sslmode', ['verify-full', 'verify-ca'])
  if (mode === undefined && files.length === 0) return undefined
  if (mode === 'verify-ca' && !parameters.has('sslrootcert'))
    throw invalidStore(
      'sslmode=verify-ca needs sslrootcert. Without it, any certificate from a public authority would be accepted',
    )
  // Verify the server's certificate. By default, the driver would accept any certificate.
  const tls: ConnectionOptions = { rejectUnauthorized: true }
  if (mode === 'verify-ca') tls.checkServerIdentity = () => undefined
  for (const [name, option] of files) {
    try {
      tls[option] = readFileSync(parameters.get(name) as string, 'utf8')
    } catch (cause) {
      // Do not quote the value, which may be a private key that was passed instead of a path.
      throw invalidStore(`cannot read the ${name} file: ${(cause as { code?: string }).code}`)
    }
  }
  return tls
}

function readEnumParameter(
  parameters: URLSearchParams,
  name: string,
  values: readonly string[],
): string | undefined {
  const value = parameters.get(name)?.toLowerCase()
  if (value === undefined || values.includes(value)) return value
  throw invalidStore(`${name} in a Cassandra URL must be ${values.join(' or ')}`)
}
