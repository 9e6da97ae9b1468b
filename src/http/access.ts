/**
 * Who calls the API, and what it may do: the token of the node, or of another of its mesh, may do everything, an access key what its role allows. Keys are told
 * apart by the hash of their text, so that neither a node nor its disk has one to lose.
 */

import { timingSafeEqual } from 'node:crypto'
import { bearerToken, tokenDigest } from '../adapters/system/http-server.ts'
import { CarillonError } from '../errors.ts'
import { hasRole, KEY_HEAD, type Role, type SignInKind } from './contract.ts'
import type { AccessKeyView, ApiCaller, MemberApi, NewAccessKey } from './schemas/shared.ts'

/** The access keys of the mesh. */
export interface AccessKeyCalls {
  /** The caller with that key; undefined: there is no such key, or no longer. */
  find(key: string, options?: { readonly signal?: AbortSignal | undefined }): Promise<ApiCaller | undefined>
  list(): Promise<readonly AccessKeyView[]>
  /** The key itself is in this answer only. Rejects with CONFLICT if there is one of that name. */
  add(options: NewAccessKey): Promise<AccessKeyView & { readonly key: string }>
  revoke(name: string): Promise<boolean>
}

/** The name of who has the token of a node. */
export const OWNER = 'token'

export class Access {
  readonly #token: Buffer | undefined
  readonly #keys: AccessKeyCalls
  readonly #members: Pick<MemberApis, 'isToken'>

  constructor(token: string | undefined, keys: AccessKeyCalls, members: Pick<MemberApis, 'isToken'>) {
    this.#token = token === undefined ? undefined : tokenDigest(token)
    this.#keys = keys
    this.#members = members
  }

  /** The caller with that header `Authorization`; undefined: nobody that is known. */
  async callerOf(header: string | undefined, signal: AbortSignal): Promise<ApiCaller | undefined> {
    const given = bearerToken(header)
    if (given === undefined) return undefined
    const admin = { name: OWNER, role: 'admin' } as const
    if (this.#token !== undefined && timingSafeEqual(tokenDigest(given), this.#token)) return admin
    if (!given.startsWith(KEY_HEAD) && (await this.#members.isToken(given))) return admin
    return this.#keys.find(given, { signal })
  }
}

export function unauthorized(header: string | undefined, signIn: SignInKind): CarillonError {
  if (signIn === 'app')
    return new CarillonError('UNAUTHORIZED', 'the app has not let this request in: sign in there')
  const where =
    signIn === 'mounted'
      ? 'the app has given (token of node.page(), or CARILLON_TOKEN)'
      : 'the node was given (http.token, or CARILLON_TOKEN at its start), else it is in the file TOKEN of the data directory'
  const what = bearerToken(header) === undefined ? 'there is no token' : 'the token is not the right one'
  return new CarillonError(
    'UNAUTHORIZED',
    `${what}: send "Authorization: Bearer TOKEN"; it is the one that ${where}; or an access key (\`carillon keys add\`)`,
  )
}

/** Throws FORBIDDEN. `request` names the request in the error. */
export function checkRole({ name, role }: ApiCaller, needed: Role | 'anyone', request: string): void {
  if (!hasRole(role, needed))
    throw new CarillonError('FORBIDDEN', `the key ${name} has the role ${role}: ${request} needs ${needed}`)
}

// --- The HTTP APIs of the members of a mesh, and the pages that may call them (CORS). A browser lets a page that one
// node has served call another only if that one says so: a node says it to the pages of its mesh, and to nobody else.

export interface MemberApis {
  /** As far as they are known: those of a mesh that does not answer may be missing. */
  list(): Promise<readonly MemberApi[]>
  /** The page of that origin was served by a member. */
  isPage(origin: string): Promise<boolean>
  /** The text is the token of a member, which lets in everywhere: it could make itself an access key as well. */
  isToken(text: string): Promise<boolean>
}

interface CrossOrigin {
  readonly headers: Readonly<Record<string, string>>
  /** The question of a browser before the call itself: the headers are the answer. */
  readonly isPreflight: boolean
}

/** Browsers ask again after so long, s. */
const PREFLIGHT_S = 600

/** What a browser has to hear about this request; undefined: nothing, as it is none of a page of another member. */
export async function crossOriginOf(
  method: string,
  headers: Headers,
  members: Pick<MemberApis, 'isPage'>,
): Promise<CrossOrigin | undefined> {
  const origin = headers.get('origin')
  if (origin === null || isOwnPage(origin, headers) || !(await members.isPage(origin))) return undefined
  const allowed = { 'access-control-allow-origin': origin, vary: 'origin' }
  if (method !== 'OPTIONS' || !headers.has('access-control-request-method'))
    return { headers: allowed, isPreflight: false }
  return {
    isPreflight: true,
    headers: {
      ...allowed,
      'access-control-allow-methods': 'GET, POST, DELETE',
      'access-control-allow-headers': 'authorization, content-type, idempotency-key',
      'access-control-max-age': String(PREFLIGHT_S),
    },
  }
}

/** Browsers name the origin also where a page calls the node that has served it. */
function isOwnPage(origin: string, headers: Headers): boolean {
  return (
    headers.get('sec-fetch-site') === 'same-origin' ||
    origin.replace(/^https?:\/\//, '') === headers.get('host')
  )
}
