/**
 * Parses `cassandra://user:password@host:9042,other/keyspace?datacenter=…`. Errors never quote a part of the URL that
 * could be the password.
 */

import { readFileSync } from 'node:fs'
import type { ConnectionOptions } from 'node:tls'
import { CarillonError } from '../../../../errors.ts'
import { splitNamespace } from '../namespace.ts'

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
const HOST_PATTERN = /^(?:[\w.-]+|\[[\da-f:.]+\])(?::(\d{1,5}))?$/i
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
  const ports = hosts.map(host => Number(HOST_PATTERN.exec(host)?.[1] ?? PORT))
  if (
    keyspace === undefined ||
    !hosts.every(host => HOST_PATTERN.test(host)) ||
    ports.some(port => port < 1 || port > 65_535)
  )
    throw invalid(
      'expected a Cassandra URL such as cassandra://user:password@host:9042,other-host/keyspace. In a password, encode /, ? and # as %2F, %3F and %23',
    )
  const parameters = new URLSearchParams(query)
  for (const name of parameters.keys())
    if (!PARAMETERS.includes(name))
      throw invalid(
        `the Cassandra URL has the unknown parameter '${name}'. Valid parameters: ${PARAMETERS.join(', ')}`,
      )
  return {
    name: `cassandra://${user ? `${user}@` : ''}${list}/${keyspace}${namespace === undefined ? '' : `?namespace=${namespace}`}`,
    hosts,
    port: ports[0] as number,
    keyspace,
    namespace,
    credentials: user
      ? { username: decodeCredential(user), password: decodeCredential(password) }
      : undefined,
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
    throw invalid(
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
      throw invalid(`cannot read the ${name} file: ${(cause as { code?: string }).code}`)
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
  throw invalid(`${name} in a Cassandra URL must be ${values.join(' or ')}`)
}

function decodeCredential(text: string): string {
  try {
    return decodeURIComponent(text)
  } catch {
    throw invalid('encode % as %25 in the user name and password of the URL')
  }
}

function invalid(why: string): CarillonError {
  return new CarillonError('INVALID', `store: ${why}.`, { field: 'store' })
}
