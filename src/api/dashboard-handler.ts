/**
 * Implements `node.dashboard()`, the request handler that an application mounts. The first request loads the HTTP code.
 */

import { type Fields, Type } from '../lib/json-schema.ts'
import { createValidator, invalid, object } from '../model/task/options/schema.ts'
import type { MountedApi, MountOptions } from './contracts/server.ts'
import { apiTokenIn } from './options/environment.ts'
import { TOKEN } from './options/options.ts'
import type { DashboardHandler, DashboardOptions } from './types.ts'

const checkShape = createValidator(
  object(
    {
      authorize: Type.Unknown(),
      token: TOKEN,
      path: Type.String({ pattern: '^(/[\\w.~-]+)*/?$', description: "a path like '/jobs'" }),
    } satisfies Fields<DashboardOptions<unknown>>,
    'an object of dashboard options',
  ),
)

/**
 * Creates the request handler that `node.dashboard()` returns. `ownToken` is the token of the node's own HTTP server,
 * if it has one. Throws INVALID for invalid options.
 */
export function createDashboardHandler<AppRequest>(
  options: DashboardOptions<AppRequest>,
  ownToken: string | undefined,
  mount: (options: MountOptions) => Promise<MountedApi>,
): DashboardHandler<AppRequest> {
  checkShape(options)
  const { authorize, path = '' } = options
  // If `authorize` is accidentally undefined, fail instead of falling back to token authentication.
  if (Object.hasOwn(options, 'authorize') && typeof authorize !== 'function')
    throw invalid(
      'authorize',
      authorize,
      'a function that returns the user\'s role, like request => request.user?.isAdmin && "admin"',
    )
  const token =
    options.token?.trim() ?? (authorize === undefined ? (apiTokenIn(process.env) ?? ownToken) : undefined)
  if (token !== undefined) checkShape({ token })
  let api: Promise<MountedApi> | undefined
  const handler = async (request: object, response?: object): Promise<Response | undefined> => {
    api ??= mount({ authorize: authorize as MountOptions['authorize'], token, path: path.replace(/\/$/, '') })
    return (await api).handle(request, response)
  }
  return handler as DashboardHandler<AppRequest>
}
