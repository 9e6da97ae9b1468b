/** The parts that the URLs of several databases share. No error quotes a part, because any part could be a password. */

import { CarillonError } from '../../../errors.ts'
import type { Endpoint } from '../../network/addresses.ts'

export interface User {
  readonly name: string
  readonly password: string
}

/** Parses `host`, `host:port` or `[ipv6]:port`. Returns undefined if the text is malformed. */
export function parseServer(text: string, defaultPort: number): Endpoint | undefined {
  const [, name, ipv6, digits = defaultPort] = /^(?:([\w.-]+)|\[([\d:.a-f]+)\])(?::(\d+))?$/i.exec(text) ?? []
  const [host, port] = [name ?? ipv6, Number(digits)]
  return host !== undefined && port >= 1 && port <= 65_535 ? { host, port } : undefined
}

/** Parses the percent-encoded `user:password` part. */
export function parseUser(userInfo: string): User {
  try {
    const [name = '', ...rest] = userInfo.split(':').map(decodeURIComponent)
    return { name, password: rest.join(':') }
  } catch {
    throw invalidStore('encode % as %25 in the user name and password of the URL')
  }
}

export function invalidStore(why: string): CarillonError {
  return new CarillonError('INVALID', `store: ${why}.`, { field: 'store' })
}
