/**
 * The page and the API within the server of an app, below a path, and behind the app's login. Frameworks are told apart by what they hand over,
 * so none is imported.
 *
 * A browser sends the app's cookies also where another site makes it ask. So the login counts only for requests of the app's own origin, by headers
 * that no script can set: that holds also where the app allows all origins (CORS).
 */

import type { IncomingMessage, ServerResponse } from 'node:http'
import { type ApiCaller, ROLES } from '../api/contracts/access.ts'
import type { MountedApi, MountOptions } from '../api/contracts/server.ts'
import { CarillonError } from '../errors.ts'
import { shown } from '../model/task/options/schema.ts'
import { type ParsedRequest, parsedBody } from './parsed-body.ts'
import type { NodeCalls } from './route.ts'
import { apiOf, type Body, listenerOf } from './server.ts'

/** What Fastify has around the objects of node:http, and Hono around a Request. */
interface Wrapped extends ParsedRequest {
  readonly raw?: object
  readonly req?: { readonly raw?: object }
  hijack?(): void
}

export function mountApi(
  node: NodeCalls,
  { authorize, token, path }: MountOptions,
  log?: (line: string) => void,
): MountedApi {
  const signIn = authorize !== undefined ? 'app' : 'mounted'
  const api = apiOf(node, { token, signIn, takesKeys: authorize === undefined || token !== undefined })
  /** What went wrong is for the app's log: the caller may be anybody. */
  const failed = (error: unknown): never => {
    log?.(
      `The authorize callback of node.dashboard() failed: ${error instanceof Error ? error.message : String(error)}`,
    )
    throw new Error("the application's authorize callback failed. See the application's log.")
  }
  const answer = async (
    given: object,
    { url, method, headers, signal }: Pick<Request, 'url' | 'method' | 'headers' | 'signal'>,
    body: Body,
  ): Promise<Response> => {
    const below = new URL(url)
    if (`${below.pathname}/`.startsWith(`${path}/`)) below.pathname = below.pathname.slice(path.length)
    const login =
      authorize &&
      (async () => ofOwnOrigin(await userOf(authorize, given).catch(failed), headers, below.host))
    return api.fetch(new Request(below, { method, headers, signal }), { body, login })
  }
  return {
    close: api.close,
    async answer(given: Wrapped, response: Wrapped | undefined) {
      const request = given.req?.raw ?? given
      if (!('socket' in request) && !('raw' in request)) {
        const { url, method, headers: all, signal, body } = request as Request
        // Compression is left to the app: Next.js takes `content-encoding` off a Response, and sends its body as it is.
        const headers = new Headers([...all].filter(([name]) => name !== 'accept-encoding'))
        return answer(given, { url, method, headers, signal }, (body ?? []) as Body)
      }
      const incoming = (given.raw ?? given) as IncomingMessage
      response?.hijack?.()
      const listener = listenerOf(async each => {
        const body = incoming.readableEnded ? parsedBody(given, each.headers) : incoming
        const answered = await answer(given, each, body)
        // A server that closes would wait for the idle connection of a stream that has ended.
        if (incoming.httpVersionMajor === 1 && answered.headers.get('content-type') === 'text/event-stream')
          answered.headers.set('connection', 'close')
        return answered
      })
      await listener(incoming, (response?.raw ?? response) as ServerResponse)
      return undefined
    },
  }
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
    `it returned the role ${shown(role)}. Return ${ROLES.join(', ')}, { name, role }, or false.`,
  )
}

/** Browsers name the site over TLS and on localhost, and elsewhere the origin of whatever can change or read something. Programs name neither. */
function ofOwnOrigin(caller: ApiCaller | undefined, headers: Headers, host: string): ApiCaller | undefined {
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
