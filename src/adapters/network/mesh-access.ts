/**
 * Chooses the mesh secrets of a node or a client at startup. The secrets come from the options, from storage or from a
 * join token, in that order.
 */

import { CarillonError } from '../../errors.ts'
import { isLocal, isMdns } from './addresses.ts'
import type { Credentials } from './credentials.ts'
import { isTokenOfMesh, readToken } from './join-token.ts'
import { continuesRotation, DEFAULT_MESH_NAME, generateSecret, type MeshAccess } from './mesh-secret.ts'

/** How a node or a client joins the mesh. */
export interface JoinSettings {
  readonly join: readonly string[]
  /** A join token, instead of addresses. The token is redeemed if there is no secret, or if its issuer rejects the stored secret. */
  readonly token: string | undefined
  /** The mesh name. Defaults to the name in the token or in storage, or else `carillon`. */
  readonly name: string | undefined
  /** The mesh secrets, newest first. Defaults to the stored secrets, or else a generated secret. */
  readonly secrets: readonly string[] | undefined
  /** The secrets in the environment of a process that joins with a token. They may belong to another mesh. */
  readonly environmentSecrets?: readonly string[] | undefined
}

export interface ChosenAccess {
  /** Undefined if the join token must be redeemed. */
  readonly access: MeshAccess | undefined
  /** True if the join token replaces `access` in case the token's issuer rejects it. */
  readonly fallsBackToToken?: boolean
  /** The remedy in case the mesh rejects the secrets, if the usual remedies would have no effect. */
  readonly remedy?: string | undefined
}

/**
 * Generates a secret if there is none and this node bootstraps the mesh. A database never stores a configured secret,
 * so there the environment always wins over a redeemed token. Only a token of the member's own mesh (`meshId`) can
 * replace a member's secret. Rejects with INVALID or a store error.
 */
export async function chooseMeshAccess(
  settings: JoinSettings,
  credentials: Pick<Credentials, 'access' | 'keep' | 'discardRotated'> | undefined,
  isInDatabase: boolean,
  meshId?: string,
): Promise<ChosenAccess> {
  const { token, secrets, join, environmentSecrets } = settings
  const name = token === undefined ? (settings.name ?? DEFAULT_MESH_NAME) : readToken(token).mesh
  if (secrets !== undefined) {
    // Configured secrets are never stored.
    await credentials?.discardRotated(secrets)
    return { access: { name, secrets } }
  }
  const stored = await credentials?.access()
  if (stored === undefined) {
    if (token !== undefined) return { access: undefined }
    if (join.length > 0) throw missingSecretError(join)
    const access = { name, secrets: [generateSecret()] }
    return { access: (await credentials?.keep(access)) ?? access }
  }
  const isForeign = token !== undefined && meshId !== undefined && !isTokenOfMesh(readToken(token), meshId)
  if (
    environmentSecrets === undefined ||
    !(isInDatabase || continuesRotation(stored.secrets, environmentSecrets))
  )
    return {
      access: stored,
      fallsBackToToken: token !== undefined && !isInDatabase && !isForeign,
      remedy:
        token === undefined ? undefined : storedSecretRemedy(environmentSecrets, isInDatabase, isForeign),
    }
  const access = { name: stored.name, secrets: environmentSecrets }
  if (isInDatabase) await credentials?.discardRotated(environmentSecrets)
  // The next step of the rotation shares a secret only with this step.
  if (JSON.stringify(access.secrets) !== JSON.stringify(stored.secrets)) await credentials?.keep(access)
  return { access }
}

function storedSecretRemedy(
  environmentSecrets: readonly string[] | undefined,
  isInDatabase: boolean,
  isTokenForeign: boolean,
): string {
  if (isInDatabase)
    return 'This process uses the secret in its database, and ignores the token. Set CARILLON_SECRET to use another secret'
  const ignored =
    environmentSecrets === undefined ? '' : ', and ignores CARILLON_SECRET unless it joins through an address'
  const remedy = isTokenForeign
    ? 'It ignores the token, because another mesh has issued it. Run `carillon token` on a member of its own mesh'
    : 'To replace that secret, join with a new token from `carillon token`'
  return `This process uses the secret that it saved earlier${ignored}. ${remedy}`
}

function missingSecretError(join: readonly string[]): CarillonError {
  const what = join.some(each => isLocal(each) || isMdns(each))
    ? 'Set the same mesh.secret on all nodes (generate it with `openssl rand -base64 32`)'
    : 'Set CARILLON_SECRET or mesh.secret (see the file MESH_SECRET on a member)'
  return new CarillonError(
    'INVALID',
    `join is set without a secret. ${what}, or join with a token (run \`carillon token\` on a member).`,
    { field: 'mesh.secret' },
  )
}
