/**
 * Serves the dashboard and the API from the application's own server, under a path and behind its login. Frameworks are
 * detected by the shape of their request objects, so none is imported.
 *
 * To prevent CSRF, the application's login is accepted only for same-origin requests. The check uses headers that
 * scripts cannot set, so it works even if the application's CORS policy allows all origins.
 */

import type { IncomingMessage, ServerResponse } from 'node:http'
import { type ApiCaller, ROLES } from '../api/contracts/access.ts'
import type { MountedApi, MountOptions } from '../api/contracts/server.ts'
import { CarillonError } from '../errors.ts'
import { describeValue } from '../model/task/options/schema.ts'
import { type ParsedRequest, parsedBody } from './parsed-body.ts'
import type { NodeCalls } from './route.ts'
import { type Body, createApi, createRequestListener } from './server.ts'

/** Fastify's wrapper around node:http objects, or Hono's wrapper around a Request. */
interface FrameworkObject extends ParsedRequest {
  readonly raw?: object
  readonly req?: { readonly raw?: object }
  /** The URL before Express, NestJS or Fastify removed the mount path or rewrote the URL. */
  readonly originalUrl?: string
  hijack?(): void
}

export function mountApi(
  node: NodeCalls,
  { authorize, token, path }: MountOptions,
  log?: (line: string) => void,
): MountedApi {
  const signIn = authorize !== undefined ? 'app' : 'mounted'
  const api = createApi(node, {
    token,
    signIn,
    acceptsTokens: authorize === undefined || token !== undefined,
  })
  /**
   * Handles an exception from the application's `authorize` callback. The details go only to the log, because the
   * caller is not authenticated.
   */
  const onAuthorizeError = (error: unknown): never => {
    log?.(
      `The authorize callback of node.dashboard() failed: ${error instanceof Error ? error.message : String(error)}`,
    )
    throw new Error("the application's authorize callback failed. See the application's log.")
  }
  const answer = async (
    given: FrameworkObject,
    { url, method, headers, signal }: Pick<Request, 'url' | 'method' | 'headers' | 'signal'>,
    body: Body,
  ): Promise<Response> => {
    const innerUrl = new URL(url)
    const outerUrl = given.originalUrl ?? innerUrl.pathname
    if (`${innerUrl.pathname}/`.startsWith(`${path}/`))
      innerUrl.pathname = innerUrl.pathname.slice(path.length)
    const login =
      authorize &&
      (async () =>
        requireSameOrigin(await userOf(authorize, given).catch(onAuthorizeError), headers, innerUrl.host))
    const basePath = basePathOf(outerUrl, innerUrl.pathname)
    return api.fetch(new Request(innerUrl, { method, headers, signal }), { body, login, basePath })
  }
  return {
    close: api.close,
    async handle(given: FrameworkObject, response: FrameworkObject | undefined) {
      const request = given.req?.raw ?? given
      if (!('socket' in request) && !('raw' in request)) {
        const { url, method, headers: all, signal, body } = request as Request
        // Leave compression to the application, because Next.js removes `content-encoding` without decompressing the
        // body.
        const headers = new Headers([...all].filter(([name]) => name !== 'accept-encoding'))
        return answer(given, { url, method, headers, signal }, (body ?? []) as Body)
      }
      const incoming = (given.raw ?? given) as IncomingMessage
      response?.hijack?.()
      const listener = createRequestListener(async each => {
        const body = incoming.readableEnded ? parsedBody(given, each.headers) : incoming
        const answered = await answer(given, each, body)
        // Close the connection when the stream ends. Otherwise, the idle connection would delay the server's shutdown.
        if (incoming.httpVersionMajor === 1 && answered.headers.get('content-type') === 'text/event-stream')
          answered.headers.set('connection', 'close')
        return answered
      })
      await listener(incoming, (response?.raw ?? response) as ServerResponse)
      return undefined
    },
  }
}

/**
 * Returns the mount path. Some routers remove that path without a trace. The result is then `..`, which leads from
 * `v1/openapi.json` to any mount path.
 */
function basePathOf(outerUrl: string, innerPath: string): string {
  const [outerPath = ''] = outerUrl.split('?')
  const prefix = outerPath.endsWith(innerPath) ? outerPath.slice(0, -innerPath.length) : ''
  // A client would read a prefix with two leading slashes as a host name.
  return /^\/[^/\\]/.test(prefix) ? prefix : '..'
}

async function userOf(
  authorize: (request: object) => unknown,
  request: object,
): Promise<ApiCaller | undefined> {
  const user = await authorize(request)
  if (!user) return undefined
  const { name = 'app', role } = (typeof user === 'object' ? user : { role: user }) as Partial<ApiCaller>
  if (role !== undefined && ROLES.includes(role)) return { name: String(name), role }
  throw new Error(
    `it returned the role ${describeValue(role)}. Return ${ROLES.join(', ')}, { name, role }, or false.`,
  )
}

/**
 * Throws FORBIDDEN for a signed-in cross-origin request. Browsers send Sec-Fetch-Site over TLS and on localhost.
 * Elsewhere, they send Origin on cross-origin requests that can change or read data. Other clients send neither header.
 */
function requireSameOrigin(
  caller: ApiCaller | undefined,
  headers: Headers,
  host: string,
): ApiCaller | undefined {
  const site = headers.get('sec-fetch-site')
  const origin = headers.get('origin')
  const isOwn =
    site === null
      ? origin === null || URL.parse(origin)?.host === host
      : site === 'same-origin' || site === 'none'
  if (caller === undefined || isOwn) return caller
  throw new CarillonError(
    'FORBIDDEN',
    "The application's login is not accepted for cross-origin requests. Send the request from the same origin.",
  )
}
