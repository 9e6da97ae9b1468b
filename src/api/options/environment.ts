/**
 * The environment variables that concern security. The library and `carillon up` both read them here, so they behave alike: an explicit
 * option wins, and a variable that cannot be used fails the start or causes a warning.
 */

import { CarillonError } from '../../errors.ts'
import { createValidator } from '../../model/task/options/schema.ts'
import { ACCESS_KEY_PREFIX } from '../contracts/access.ts'
import type { Handlers } from '../types.ts'
import { meshSecretIn, TOKEN_PREFIX } from './mesh-options.ts'
import { encryptionKeys } from './node-options.ts'
import { type CreateNodeOptions, type MeshOptions, TOKEN } from './options.ts'

type Environment = Readonly<Record<string, string | undefined>>
type Options = CreateNodeOptions<Handlers>

/** Fills in the credentials that the options omit. Throws INVALID. */
export function withEnvironment(options: Options, env: Environment): Options {
  const { encryption, listen, join = [] } = options
  const http = typeof options.http === 'string' ? { listen: options.http } : options.http
  const monitor = typeof options.monitor === 'string' ? { listen: options.monitor } : options.monitor
  const apiToken = http && http.token === undefined && apiTokenIn(env)
  const metricsToken =
    monitor &&
    monitor.token === undefined &&
    checkedToken(env.CARILLON_METRICS_TOKEN, 'CARILLON_METRICS_TOKEN')
  const keys = encryption === undefined ? env.CARILLON_ENCRYPTION_KEYS : undefined
  return {
    ...options,
    ...(apiToken && { http: { ...http, token: apiToken } }),
    ...(metricsToken && { monitor: { ...monitor, token: metricsToken } }),
    ...(keys !== undefined && { encryption: parseKeys(keys, 'CARILLON_ENCRYPTION_KEYS') }),
    ...((listen !== undefined || join.length > 0) && { mesh: withMeshSecret(options, env) }),
  }
}

/**
 * Applies the mesh secrets of the environment, unless the options contain a secret or a join token. With a token, the
 * choice depends on the stored secret (see adapters/network/mesh-access.ts).
 */
export function withMeshSecret(
  { mesh = {}, join = [] }: Pick<Options, 'mesh' | 'join'>,
  env: Environment,
): MeshOptions {
  const isGiven = 'secret' in mesh || join.some(each => each.trim().startsWith(TOKEN_PREFIX))
  const secret = isGiven ? undefined : meshSecretIn(env)
  return secret === undefined ? mesh : { ...mesh, secret }
}

/**
 * Returns the node's admin token from CARILLON_TOKEN. The variable is ignored if it holds an access key meant for a
 * client, because that key would gain admin rights and could not be revoked.
 */
export function apiTokenIn(env: Environment): string | undefined {
  return holdsAccessKey(env) ? undefined : checkedToken(env.CARILLON_TOKEN, 'CARILLON_TOKEN')
}

/** Parses the keys of a variable or a file, which `source` names. An empty list is an error, because encryption was intended. */
export function parseKeys(text: string, source: string): NonNullable<Options['encryption']> {
  const keys = text.split(/[,\r\n]/).filter(key => key.trim() !== '')
  const rejection = (why: string): Error =>
    new CarillonError('INVALID', `${source}${why}`, { field: 'encryption' })
  if (keys.length === 0)
    throw rejection(' is empty. Expected encryption keys, newest first, separated by commas or line breaks.')
  try {
    encryptionKeys({ encryption: { keys } })
  } catch (error) {
    throw rejection(`: ${(error as Error).message}`)
  }
  return { keys }
}

/** Returns a warning if the node needs an API token but CARILLON_TOKEN contains an access key. */
export function unusedTokenWarning({ http }: Options, env: Environment): string | undefined {
  const needsToken = http !== undefined && (typeof http === 'string' || http.token === undefined)
  if (!needsToken || !holdsAccessKey(env)) return undefined
  return 'CARILLON_TOKEN holds an access key instead of an API token, so this node does not use it as its admin token. Clients can still use the key with its usual permissions.'
}

function holdsAccessKey(env: Environment): boolean {
  return env.CARILLON_TOKEN?.trim().startsWith(ACCESS_KEY_PREFIX) === true
}

const checkToken = createValidator(TOKEN)

function checkedToken(value: string | undefined, variable: string): string | undefined {
  const token = value?.trim() || undefined
  if (token !== undefined) checkToken(token, variable)
  return token
}
