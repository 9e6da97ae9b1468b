/**
 * Authenticates and authorizes HTTP requests. The token of any mesh member grants admin access, and an access key
 * grants its role. Access keys are stored only as hashes, so a node's disk cannot leak them.
 */

import { timingSafeEqual } from 'node:crypto'
import { bearerToken, tokenDigest } from '../adapters/system/http-server.ts'
import {
  ACCESS_KEY_PREFIX,
  type AccessKeyCalls,
  type ApiCaller,
  hasRole,
  type MemberApis,
  type Role,
  TOKEN_CALLER_NAME,
} from '../api/contracts/access.ts'
import { CarillonError } from '../errors.ts'
import type { SignInKind } from './contract.ts'

export class Authenticator {
  readonly #token: Buffer | undefined
  readonly #keys: AccessKeyCalls
  readonly #members: Pick<MemberApis, 'isMemberToken'>

  constructor(token: string | undefined, keys: AccessKeyCalls, members: Pick<MemberApis, 'isMemberToken'>) {
    this.#token = token === undefined ? undefined : tokenDigest(token)
    this.#keys = keys
    this.#members = members
  }

  /** Returns the caller for an Authorization header, or undefined if the credentials are missing or invalid. */
  async authenticate(header: string | undefined, signal: AbortSignal): Promise<ApiCaller | undefined> {
    const given = bearerToken(header)
    if (given === undefined) return undefined
    const admin = { name: TOKEN_CALLER_NAME, role: 'admin' } as const
    if (this.#token !== undefined && timingSafeEqual(tokenDigest(given), this.#token)) return admin
    if (!given.startsWith(ACCESS_KEY_PREFIX) && (await this.#members.isMemberToken(given))) return admin
    return this.#keys.find(given, { signal })
  }
}

export function unauthorized(header: string | undefined, signIn: SignInKind): CarillonError {
  if (signIn === 'app')
    return new CarillonError(
      'UNAUTHORIZED',
      'The application did not authorize this request. Sign in to the application first.',
    )
  const where =
    signIn === 'mounted'
      ? 'the token option of node.dashboard(), or CARILLON_TOKEN'
      : signIn === 'given'
        ? "the node's http.token option, or CARILLON_TOKEN"
        : "the node's http.token or CARILLON_TOKEN if set, and is otherwise in the file TOKEN in its data directory"
  const what = bearerToken(header) === undefined ? 'The request has no token' : 'The token is not valid'
  return new CarillonError(
    'UNAUTHORIZED',
    `${what}. Send the header "Authorization: Bearer TOKEN". The token is ${where}. You can also use an access key (\`carillon keys add\`).`,
  )
}

/** Throws FORBIDDEN if the caller lacks the role. `request` names the request in the error. */
export function checkRole({ name, role }: ApiCaller, needed: Role | 'anyone', request: string): void {
  if (!hasRole(role, needed))
    throw new CarillonError(
      'FORBIDDEN',
      `${request} requires the role ${needed}, but the key ${name} has the role ${role}.`,
    )
}

// --- CORS. A dashboard served by one node calls the other nodes, so each node allows only the origins of its mesh's
// members.

interface CrossOrigin {
  readonly headers: Readonly<Record<string, string>>
  /** True for a preflight request, whose response consists only of these headers. */
  readonly isPreflight: boolean
}

const PREFLIGHT_MAX_AGE_S = 600

/** Returns the CORS headers, or undefined unless the request comes from another member's dashboard. */
export async function resolveCors(
  method: string,
  headers: Headers,
  members: Pick<MemberApis, 'isDashboardOrigin'>,
): Promise<CrossOrigin | undefined> {
  const origin = headers.get('origin')
  if (origin === null || isSameOrigin(origin, headers) || !(await members.isDashboardOrigin(origin)))
    return undefined
  const allowed = { 'access-control-allow-origin': origin, vary: 'origin' }
  if (method !== 'OPTIONS' || !headers.has('access-control-request-method'))
    return { headers: allowed, isPreflight: false }
  return {
    isPreflight: true,
    headers: {
      ...allowed,
      'access-control-allow-methods': 'GET, POST, PATCH, DELETE',
      'access-control-allow-headers': 'authorization, content-type, idempotency-key',
      'access-control-max-age': String(PREFLIGHT_MAX_AGE_S),
    },
  }
}

/** Browsers also send an Origin header on some same-origin requests. */
function isSameOrigin(origin: string, headers: Headers): boolean {
  return (
    headers.get('sec-fetch-site') === 'same-origin' ||
    origin.replace(/^https?:\/\//, '') === headers.get('host')
  )
}
