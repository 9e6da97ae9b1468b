/** Roles, access keys and the API addresses of mesh members. The node stores them, and the HTTP server enforces them. */

/**
 * The roles of access keys. Each role also has the permissions of the roles listed before it. A `viewer`
 * reads. A `worker` schedules, triggers and cancels tasks. An `operator` pauses, resumes and retries tasks.
 * An `admin` manages members, keys and alerts.
 */
export const ROLES = ['viewer', 'worker', 'operator', 'admin'] as const

export type Role = (typeof ROLES)[number]

export function hasRole(role: Role, needed: Role | 'anyone'): boolean {
  return needed === 'anyone' || ROLES.indexOf(role) >= ROLES.indexOf(needed)
}

/** The prefix of access keys. */
export const ACCESS_KEY_PREFIX = 'crk_'

/** The caller name for requests that authenticate with a node's token instead of an access key. */
export const TOKEN_CALLER_NAME = 'token'

/** Manages the access keys of the mesh. */
export interface AccessKeyCalls {
  /** Returns the name and role of a key, or `undefined` if the key is unknown, expired or revoked. */
  find(key: string, options?: { readonly signal?: AbortSignal | undefined }): Promise<ApiCaller | undefined>
  /** Lists the access keys, without their secret values. */
  list(): Promise<readonly AccessKeyView[]>
  /** Creates an access key. The secret `key` is returned only once. Rejects with `CONFLICT` if the name is taken. */
  add(options: NewAccessKey): Promise<AccessKeyView & { readonly key: string }>
  /** Revokes an access key on all nodes. Returns `false` if no key has this name. */
  revoke(name: string): Promise<boolean>
}

export interface MemberApis {
  /** Lists the members' API addresses. The list may be incomplete if the mesh does not respond. */
  list(): Promise<readonly MemberApi[]>
  /** Returns true if a mesh member serves the dashboard from this origin. */
  isDashboardOrigin(origin: string): Promise<boolean>
  /**
   * Returns true for any member's token. Every node accepts such a token, since its holder could create an access key
   * anyway.
   */
  isMemberToken(text: string): Promise<boolean>
}

/** An authenticated caller. */
export interface ApiCaller {
  /** The name of the access key, or "token" for a node's own token. */
  readonly name: string
  /** Each role includes the roles before it: `viewer`, `worker`, `operator`, `admin`. */
  readonly role: Role
}

/** An access key without its secret. Times are in epoch milliseconds. */
export interface AccessKeyView {
  readonly name: string
  /** Each role includes the roles before it: `viewer`, `worker`, `operator`, `admin`. */
  readonly role: Role
  /** Creation time, in epoch milliseconds. */
  readonly createdAt: number
  /** Expiry time, in epoch milliseconds. Null if the key never expires. */
  readonly endsAt: number | null
}

/** Options for creating an access key. A key without `ttl` never expires. */
export interface NewAccessKey {
  readonly name: string
  readonly role: Role
  readonly ttl?: string | number | undefined
}

/** A mesh member and the URLs of its API, in order of preference. */
export interface MemberApi {
  readonly node: string
  readonly store: string
  readonly state: 'live' | 'away' | 'gone'
  /** True for the node that served this request. */
  readonly self: boolean
  /** URLs of the node's HTTP API, in order of preference. */
  readonly urls: readonly string[]
}
