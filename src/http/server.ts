/**
 * The node's HTTP server. It runs in the application thread, so it cannot respond while that thread is blocked. API
 * responses are JSON. Request bodies are size-limited, and are read only after authentication.
 */

import type { IncomingMessage, ServerResponse } from 'node:http'
import { PassThrough, Readable, type Writable } from 'node:stream'
import { getRequestListener, type HttpBindings, RequestError } from '@hono/node-server'
import { type Context, Hono } from 'hono'
import type { Endpoint } from '../adapters/network/addresses.ts'
import { setRepeatingTimer } from '../adapters/system/native-time.ts'
import type { ApiCaller } from '../api/contracts/access.ts'
import type { HttpServer, TlsFiles } from '../api/contracts/server.ts'
import { CarillonError, type ErrorCode, isCarillonError } from '../errors.ts'
import { textOfBytes } from '../lib/decode.ts'
import { readJson } from '../lib/json.ts'
import { createValidator, describeValue, invalid } from '../model/task/options/schema.ts'
import type { Origin } from '../model/task/policy/policy-text.ts'
import type { EventFilter } from '../model/wire/events.ts'
import { Authenticator, checkRole, resolveCors, unauthorized } from './access.ts'
import { audited } from './audited.ts'
import { ORIGIN_HEADER, PROGRAM_ORIGIN, type SignInKind } from './contract.ts'
import { dashboardResponse } from './dashboard.ts'
import { errorBody, PROBLEM_TYPE, problemBody, wantsProblem } from './error-responses.ts'
import { EventStreams, STREAM_HEADERS } from './event-streams.ts'
import { type ListeningServer, listenAt } from './listener.ts'
import type { NodeCalls, Route, RouteRequest } from './route.ts'
import { ROUTES } from './routes.ts'
import type { ErrorBody } from './schemas/shared.ts'

export interface HttpOptions extends Endpoint {
  readonly token: string
  /** How users sign in to the dashboard. Defaults to `file`. */
  readonly signIn?: SignInKind | undefined
  /** If omitted, the server uses plain HTTP. */
  readonly tls?: TlsFiles | undefined
}

/** A higher limit would allow larger bulk requests, but each connection could use more memory. */
const BODY_BYTES_MAX = 8 * 1024 * 1024
/** How often the credentials of an open event stream are rechecked. */
const CREDENTIALS_RECHECK_MS = 1000
/** The application's login is rechecked less often, because it may query a database. */
const LOGIN_RECHECK_MS = 30_000

const STATUS_BY_ERROR_CODE: Readonly<Partial<Record<ErrorCode, number>>> = {
  INVALID: 400,
  UNAUTHORIZED: 401,
  FORBIDDEN: 403,
  NOT_FOUND: 404,
  NO_RESULT: 404,
  CONFLICT: 409,
  TOO_OLD: 409,
  TOO_MANY: 429,
  QUEUE_FULL: 429,
  UNSUPPORTED: 501,
  CLOSED: 503,
  NOT_OWNER: 503,
  NOT_DURABLE: 503,
  ENGINE_STOPPED: 503,
  ABORTED: 503,
  UNREACHABLE: 503,
  STORE_UNREACHABLE: 503,
  STORE_FULL: 507,
}

export type Body = AsyncIterable<Uint8Array> | Iterable<Uint8Array>

/** Per-request context. The body is read from here instead of from the Request object. */
interface Bindings {
  readonly body: Body
  /** The server URL for the OpenAPI document. Set only when the API is mounted. */
  readonly basePath?: string
  /** The raw response. Set only on the node's own server, not when the API is mounted. */
  readonly outgoing?: ServerResponse | undefined
  /** Authenticates the caller through the application's login. */
  readonly login?: (() => Promise<ApiCaller | undefined>) | undefined
}

interface ApiOptions {
  readonly token: string | undefined
  readonly signIn: SignInKind
  /** If false, tokens and access keys are ignored, and only the application's login grants access. */
  readonly acceptsTokens: boolean
}

/** The API's request handler, independent of any listening server. */
interface Api {
  fetch(request: Request, bindings: Bindings): Response | Promise<Response>
  readonly streams: EventStreams
  close(): void
}

interface AppTypes {
  Bindings: Bindings
  Variables: { caller: ApiCaller }
}
type App = Hono<AppTypes>
type AppContext = Context<AppTypes>

/** Starts the server. Rejects with LISTEN_FAILED. */
export async function startHttp(node: NodeCalls, options: HttpOptions): Promise<HttpServer> {
  const api = createApi(node, { token: options.token, signIn: options.signIn ?? 'file', acceptsTokens: true })
  const listener = createRequestListener((request, { incoming, outgoing }) =>
    api.fetch(request, { body: incoming, outgoing }),
  )
  const servers = new Set<ListeningServer>()
  const open = async (address: Endpoint, tls?: TlsFiles): Promise<ListeningServer> => {
    const server = await listenAt(address, {
      listener: (incoming, outgoing) => void listener(incoming, outgoing),
      streams: () => api.streams.size,
      tls,
    })
    servers.add(server)
    return server
  }
  const close = async (): Promise<void> => {
    api.close()
    await Promise.all(Array.from(servers, server => server.close()))
  }
  let closed: Promise<void> | undefined
  const main = await open(options, options.tls)
  try {
    // Local CLI commands use a plain loopback port, because the certificate is not valid for the loopback address.
    const local = options.tls === undefined ? main : await open({ host: '127.0.0.1', port: 0 })
    return {
      url: main.url,
      localUrl: local.url,
      close() {
        closed ??= close()
        return closed
      },
    }
  } catch (error) {
    await close()
    throw error
  }
}

/** Adapts a Fetch API handler to a node:http request listener. */
export function createRequestListener(
  answer: (request: Request, own: HttpBindings) => Response | Promise<Response>,
): (incoming: IncomingMessage, outgoing: ServerResponse) => Promise<void> {
  // Do not let Hono replace the application's global Request and Response.
  const options = { overrideGlobalObjects: false, errorHandler: listenerErrorResponse }
  return getRequestListener((request, own) => answer(request, own as HttpBindings), options)
}

export function createApi(node: NodeCalls, options: ApiOptions): Api {
  const closing = new AbortController()
  const streams = new EventStreams(node.feed)
  const close = (): void => {
    streams.close()
    // End pending long polls immediately.
    closing.abort(new CarillonError('CLOSED', 'the node is closing'))
  }
  return { fetch: createApp(node, options, closing.signal, streams).fetch, streams, close }
}

function createApp(
  node: NodeCalls,
  { token, signIn, acceptsTokens }: ApiOptions,
  closing: AbortSignal,
  streams: EventStreams,
): App {
  const app: App = new Hono()
  const access = new Authenticator(token, node.keys, node.members)
  const callerOf = async (context: AppContext): Promise<ApiCaller | undefined> =>
    (acceptsTokens ? await access.authenticate(authorizationOf(context), closing) : undefined) ??
    context.env.login?.()
  const parts = { node, callerOf, closing, streams }
  app.use(async (context, next) => {
    await next()
    // Disable keep-alive during shutdown, because further requests would be rejected.
    if (closing.aborted) context.header('connection', 'close')
  })
  app.use('/v1/*', async (context, next) => {
    const { method, raw } = context.req
    const { outgoing } = context.env
    // A mounted dashboard calls only its own origin, so it needs no CORS.
    if (outgoing === undefined) return next()
    const cors = await resolveCors(method, raw.headers, node.members)
    if (cors?.isPreflight === true) return context.body(null, 204, cors.headers)
    // Set the headers on the raw response, because event streams bypass Hono.
    for (const [name, value] of Object.entries(cors?.headers ?? {})) outgoing.setHeader(name, value)
    return next()
  })
  app.use('/v1/*', async (context, next) => {
    const caller = await callerOf(context)
    if (caller === undefined && isReadinessProbe(context) && !closing.aborted) {
      // Health probes send no token, so they get the readiness without the reason.
      const isReady = (await node.missing({ signal: closing })) === null
      return json(context, { ready: isReady }, isReady ? 200 : 503)
    }
    if (caller === undefined && !isPublicRoute(context)) {
      context.header('www-authenticate', 'Bearer')
      return errorResponse(context, unauthorized(authorizationOf(context), signIn))
    }
    if (closing.aborted) {
      context.header('connection', 'close')
      return errorResponse(
        context,
        new CarillonError(
          'CLOSED',
          'The node is shutting down and accepts no more requests. Use another node, or retry after the restart.',
        ),
      )
    }
    if (caller !== undefined) context.set('caller', caller)
    await next()
    return undefined
  })
  for (const route of ROUTES) {
    app.on(route.method, honoPathOf(route), context => handle(parts, route, context))
  }
  app.get('/', async ({ req, env }) => {
    const members = env.outgoing === undefined ? [] : await node.members.list()
    const { status, headers, body } = await dashboardResponse(req.raw.headers, members, { signIn })
    return new Response(body, { status, headers })
  })
  app.notFound(context => notFound(context))
  app.onError((error, context) => errorResponse(context, error))
  return app
}

interface Parts {
  readonly node: NodeCalls
  readonly callerOf: (context: AppContext) => Promise<ApiCaller | undefined>
  readonly closing: AbortSignal
  readonly streams: EventStreams
}

async function handle(parts: Parts, route: Route, context: AppContext): Promise<Response> {
  const { node, closing } = parts
  const caller = context.get('caller') as ApiCaller | undefined
  if (caller !== undefined) checkRole(caller, route.role, route.at)
  const [id = ''] = Object.values(context.req.param())
  const request: RouteRequest = {
    id,
    query: queryOf(route, context),
    body: await bodyOf(route, context),
    signal: AbortSignal.any([context.req.raw.signal, closing]),
    requestId: requestIdOf(context),
    origin: originOf(context),
    caller,
    basePath: context.env.basePath ?? '/',
  }
  const { elevated } = route
  if (caller !== undefined && elevated?.applies(request.body) === true)
    checkRole(caller, elevated.role, `${route.at} ${elevated.condition}`)
  const isChange = caller !== undefined && isAudited(route)
  const body = await route.handle(isChange ? audited(node, caller.name) : node, request)
  if (route.events !== undefined) return openStream(parts, context, body)
  if (isChange) {
    const { id: createdId } = body as { id?: unknown }
    const subjectId = id === '' && typeof createdId === 'string' ? createdId : id
    node.changed({ by: caller.name, call: route.call, id: subjectId === '' ? null : subjectId })
  }
  return json(context, body, route.otherStatus?.when(body) === true ? route.otherStatus.status : 200)
}

function openStream({ streams, callerOf }: Parts, context: AppContext, filter: EventFilter): Response {
  const { outgoing } = context.env
  const response = outgoing ?? new PassThrough()
  streams.open(response, filter, () => {
    // Disable chunked encoding, which needs three writes per chunk. Closing the connection ends the response instead.
    outgoing?.removeHeader('transfer-encoding')
    outgoing?.writeHead(200, { ...STREAM_HEADERS, connection: 'close' })
  })
  endWhenUnauthorized(
    response,
    context.env.login === undefined ? CREDENTIALS_RECHECK_MS : LOGIN_RECHECK_MS,
    () => callerOf(context),
  )
  if (!(response instanceof PassThrough)) return ALREADY_SENT_RESPONSE.clone()
  // Nobody will read the stream if the client has disconnected or sent a HEAD request.
  if (context.req.raw.signal.aborted || context.req.raw.method === 'HEAD') response.destroy()
  context.req.raw.signal.addEventListener('abort', () => response.destroy())
  const events = Readable.toWeb(response, { strategy: { highWaterMark: 1 } })
  return new Response(events as ReadableStream, { headers: STREAM_HEADERS })
}

/**
 * Periodically reauthenticates a stream's caller, and ends the stream if the credentials have expired or been revoked.
 */
function endWhenUnauthorized(
  response: Writable,
  everyMs: number,
  callerNow: () => Promise<ApiCaller | undefined>,
): void {
  const timer = setRepeatingTimer(everyMs, () => {
    callerNow().then(
      caller => caller === undefined && response.end(),
      // Keep the stream open, because a failed lookup does not mean that the key is invalid.
      () => undefined,
    )
  })
  response.once('close', () => timer.cancel())
}

/** Tells Hono that the response is being written directly to the socket. */
const ALREADY_SENT_RESPONSE = new Response(null, { headers: { 'x-hono-already-sent': 'true' } })

/** Returns whether the route emits an audit event. Routes for the `viewer` role never change anything. */
function isAudited({ method, role, isWork }: Route): boolean {
  return method !== 'GET' && role !== 'viewer' && isWork !== true
}

/** Reads the Idempotency-Key header. The IETF draft requires a quoted string, but most clients omit the quotes. */
function requestIdOf({ req }: AppContext): string | undefined {
  const given = req.header('idempotency-key')
  if (given === undefined) return undefined
  const text = /^"(.*)"$/.exec(given)?.[1] ?? given
  if (/^[\x20-\x7e]{1,255}$/.test(text)) return text
  throw invalid('Idempotency-Key', given, '1 to 255 printable ASCII characters')
}

/** Carillon's own clients identify themselves in a header. Any other caller is recorded as 'http'. */
function originOf({ req }: AppContext): Origin | undefined {
  const given = req.header(ORIGIN_HEADER)
  return given === PROGRAM_ORIGIN ? undefined : given === 'cli' ? given : 'http'
}

function authorizationOf({ req }: AppContext): string | undefined {
  return req.header('authorization')
}

function isReadinessProbe({ req }: AppContext): boolean {
  return req.path === '/v1/ready' && (req.method === 'GET' || req.method === 'HEAD')
}

function isPublicRoute({ req }: AppContext): boolean {
  return ROUTES.some(
    route => route.role === 'anyone' && route.method === req.method && patternOf(route).test(req.path),
  )
}

/** Sends JSON with a trailing newline, for readable output in terminals. */
function json(context: AppContext, body: object, status: number, type = 'application/json'): Response {
  context.header('content-type', type)
  return context.body(`${JSON.stringify(body)}\n`, status as 200)
}

const queryValidatorByRoute = new Map(ROUTES.map(route => [route, createValidator(route.query)]))

/** Validates the query parameters and converts integers from strings. */
function queryOf(route: Route, context: AppContext): Record<string, unknown> {
  const { properties } = route.query as unknown as { properties: Record<string, { type?: string }> }
  const query: Record<string, unknown> = Object.create(null) as Record<string, unknown>
  for (const [name, values] of Object.entries(context.req.queries())) {
    const [value] = values
    if (values.length > 1) throw invalid(name, values, 'a single value')
    const isNumber = Object.hasOwn(properties, name) && properties[name]?.type === 'integer'
    query[name] = isNumber && /^-?\d{1,15}$/.test(value as string) ? Number(value) : value
  }
  const plain = { ...query }
  queryValidatorByRoute.get(route)?.(plain)
  return plain
}

async function bodyOf(route: Route, context: AppContext): Promise<unknown> {
  if (route.body === undefined) return checkNoBody(route, context)
  return route.isBodyOptional === true && !hasBody(context) ? undefined : readJsonBody(context)
}

async function readJsonBody(context: AppContext): Promise<unknown> {
  const type = context.req.header('content-type')
  if (!/^application\/json *(?:;|$)/i.test(type ?? '')) {
    throw new HttpError(
      415,
      `The Content-Type header is ${type === undefined ? 'missing' : describeValue(type)}. Expected application/json.`,
    )
  }
  return readJson(await readBodyText(context), 'the body')
}

/** Rejects a body on a route that takes none, because the caller expects the body to have an effect. */
async function checkNoBody(route: Route, context: AppContext): Promise<void> {
  if (!hasBody(context)) return
  const text = (await readBodyText(context)).trim()
  if (text !== '' && text !== '{}' && text !== 'null')
    throw invalid(
      'the body',
      text,
      `an empty body, because ${route.method} ${route.path} takes no options in the body`,
    )
}

/**
 * Returns true if the request has a body. HTTP/2 needs neither Content-Length nor Transfer-Encoding, so an API that is
 * mounted in the application's server also checks for Content-Type.
 */
function hasBody({ req, env }: AppContext): boolean {
  const length = req.header('content-length')
  if (length !== undefined) return length !== '0'
  return (
    req.header('transfer-encoding') !== undefined ||
    (env.outgoing === undefined && req.header('content-type') !== undefined)
  )
}

/** Reads the body and enforces the size limit, regardless of Content-Length. */
async function readBodyText({ req, env }: AppContext): Promise<string> {
  const tooLong = new HttpError(
    413,
    `The request body is larger than ${BODY_BYTES_MAX} bytes. Split it into smaller requests.`,
  )
  if (Number(req.header('content-length') ?? 0) > BODY_BYTES_MAX) throw tooLong
  const chunks: Uint8Array[] = []
  let length = 0
  for await (const chunk of env.body) {
    length += chunk.length
    if (length > BODY_BYTES_MAX) throw tooLong
    chunks.push(chunk)
  }
  return textOfBytes(Buffer.concat(chunks), 'the body')
}

/** An error with an HTTP status of its own. */
class HttpError extends CarillonError {
  readonly status: number

  constructor(status: number, message: string) {
    super('INVALID', message)
    this.status = status
  }
}

function notFound(context: AppContext): Response {
  const { path, method } = context.req
  const others = ROUTES.filter(route => patternOf(route).test(path)).map(route => route.method)
  if (others.length === 0) {
    const hint =
      context.env.outgoing === undefined && !path.startsWith('/v1/')
        ? " If the dashboard is mounted under a path, pass that path: node.dashboard({ path: '/jobs' })."
        : ''
    return errorResponse(
      context,
      new CarillonError('NOT_FOUND', `The API has no route ${method} ${path.slice(0, 200)}.${hint}`),
    )
  }
  context.header('allow', others.join(', '))
  return errorResponse(
    context,
    new HttpError(
      405,
      `${method} is not allowed for ${path.slice(0, 200)}. Allowed methods: ${others.join(', ')}.`,
    ),
  )
}

function errorResponse(context: AppContext, error: unknown): Response {
  const { status, body } = describeError(error)
  context.header('vary', 'accept')
  return wantsProblem(context.req.header('accept'))
    ? json(context, problemBody(body, status), status, PROBLEM_TYPE)
    : json(context, body, status)
}

function describeError(error: unknown): { readonly status: number; readonly body: ErrorBody } {
  if (error instanceof HttpError) return { status: error.status, body: errorBody(error) }
  if (isCarillonError(error))
    return { status: STATUS_BY_ERROR_CODE[error.code] ?? 500, body: errorBody(error) }
  return { status: 500, body: internalErrorBody(error instanceof Error ? error.message : String(error)) }
}

/** Handles requests with an invalid host or path, which are rejected before routing. */
function listenerErrorResponse(error: unknown): Response {
  const why = error instanceof Error ? error.message : String(error)
  const { status, body } =
    error instanceof RequestError
      ? { status: 400, body: errorBody(new CarillonError('INVALID', `Malformed HTTP request: ${why}`)) }
      : { status: 500, body: internalErrorBody(why) }
  return new Response(`${JSON.stringify(body)}\n`, {
    status,
    headers: { 'content-type': 'application/json' },
  })
}

function internalErrorBody(why: string): ErrorBody {
  return { error: { code: 'INTERNAL', message: `Internal error: ${why}` } }
}

function honoPathOf(route: Route): string {
  return route.path.replace(/\{(\w+)\}/, ':$1')
}

function patternOf(route: Route): RegExp {
  return new RegExp(`^${route.path.replace(/\{\w+\}/, '[^/]+')}$`)
}
