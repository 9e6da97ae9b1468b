/**
 * Creates OpenTelemetry spans for each `schedule()` call and each attempt. The task carries the trace context (see
 * model/task/policy/policy-text.ts), so an attempt on any node links to the scheduling span.
 *
 * The OpenTelemetry API is loaded only if a provider is registered under its global symbol.
 */

import type { OutcomeKind } from '../../model/wire/worker-protocol.ts'
import type { HandlerRun } from './run.ts'

interface Tracing {
  /** Calls `act` inside a producer span for a `schedule()` call. */
  traceSchedule<T>(what: string, act: () => Promise<T>): Promise<T>
  /** Returns the active trace context as a W3C traceparent. */
  current(): string | undefined
  /** Starts an attempt inside a consumer span. */
  traceAttempt(run: TracedRun, start: () => void): void
}

interface TracedRun {
  readonly name: string
  readonly taskId: string
  readonly attempt: number
  readonly idempotencyKey: string
  /** The trace context of the call that scheduled the task. */
  readonly trace: string | undefined
  /** Receives the function that ends the span. For a failed attempt, that function's `body` is the error as JSON. */
  readonly onEnd: (end: EndSpan) => void
}

type EndSpan = (kind: OutcomeKind, body: string | undefined) => void

type Api = typeof import('@opentelemetry/api')

const OTEL_GLOBAL = Symbol.for('opentelemetry.js.api.1')
let loaded: Tracing | undefined
let loading: Promise<void> | undefined

/** Returns undefined if no tracer provider is registered, or if the OpenTelemetry API is still loading. */
export function tracing(): Tracing | undefined {
  const shared = (globalThis as Record<symbol, unknown>)[OTEL_GLOBAL] as
    | { readonly trace?: unknown }
    | undefined
  if (shared?.trace === undefined) return undefined
  loading ??= import('@opentelemetry/api').then(
    api => {
      loaded = createTracing(api)
    },
    // Tracing stays off if the OpenTelemetry API cannot be resolved from this package.
    () => undefined,
  )
  return loaded
}

/** Resolves once the OpenTelemetry API has loaded, or immediately if there is no provider. */
export async function tracingLoaded(): Promise<void> {
  tracing()
  await loading
}

function createTracing({
  trace,
  context,
  isSpanContextValid,
  ROOT_CONTEXT,
  SpanKind,
  SpanStatusCode,
}: Api): Tracing {
  const tracer = () => trace.getTracer('carillon')
  return {
    async traceSchedule(what, act) {
      const span = tracer().startSpan(`schedule ${what}`, { kind: SpanKind.PRODUCER })
      try {
        return await context.with(trace.setSpan(context.active(), span), act)
      } catch (error) {
        span.recordException(error as Error)
        span.setStatus({ code: SpanStatusCode.ERROR, message: (error as Error).message })
        throw error
      } finally {
        span.end()
      }
    },
    current() {
      const active = trace.getSpanContext(context.active())
      if (active === undefined || !isSpanContextValid(active)) return undefined
      return `00-${active.traceId}-${active.spanId}-${(active.traceFlags & 255).toString(16).padStart(2, '0')}`
    },
    traceAttempt({ name, taskId, attempt, idempotencyKey, trace: from, onEnd }, start) {
      const [, traceId = '', spanId = '', flags = ''] = from?.split('-') ?? []
      const links =
        from === undefined
          ? []
          : [{ context: { traceId, spanId, traceFlags: Number.parseInt(flags, 16), isRemote: true } }]
      const attributes = {
        'messaging.system': 'carillon',
        'messaging.operation.type': 'process',
        'messaging.destination.name': name,
        'messaging.message.id': idempotencyKey,
        'carillon.task': taskId,
        'carillon.attempt': attempt,
      }
      const span = tracer().startSpan(`run ${name}`, {
        kind: SpanKind.CONSUMER,
        root: true,
        links,
        attributes,
      })
      onEnd((kind, body) => {
        span.setAttribute('carillon.outcome', kind)
        if (kind === 'failed' || kind === 'fatal') {
          const error = JSON.parse(body ?? '{}') as { name?: string; message?: string; stack?: string }
          span.recordException({ name: 'Error', message: '', ...error })
          span.setStatus({ code: SpanStatusCode.ERROR, message: error.message ?? '' })
        }
        span.end()
      })
      context.with(trace.setSpan(ROOT_CONTEXT, span), start)
    },
  }
}

/** Tracks the spans and incoming trace contexts of the attempts in this process. */
export class RunSpans {
  /** Trace contexts by run handle, retained until the attempt starts or is returned to the engine. */
  readonly #traces = new Map<number, string>()
  /** The functions that end the spans of running attempts, by run handle. */
  readonly #endSpanByHandle = new Map<number, EndSpan>()

  /** Whether the engine should send trace contexts. The worker reports this in every hello message. */
  get isEnabled(): boolean {
    return tracing() !== undefined
  }

  setTraceContext(handle: number, trace: string): void {
    this.#traces.set(handle, trace)
  }

  start(spans: Tracing, run: HandlerRun, start: () => void): void {
    const { handle } = run.message
    const trace = this.#traces.get(handle)
    this.#traces.delete(handle)
    const { name, taskId, attempt, idempotencyKey } = run
    const onEnd = (end: EndSpan): void => void this.#endSpanByHandle.set(handle, end)
    spans.traceAttempt({ name, taskId, attempt, idempotencyKey, trace, onEnd }, start)
  }

  /** Called when an attempt ends or is returned to the engine. */
  ended(handle: number, kind: OutcomeKind, body?: string): void {
    if (this.#traces.size > 0) this.#traces.delete(handle)
    if (this.#endSpanByHandle.size === 0) return
    this.#endSpanByHandle.get(handle)?.(kind, body)
    this.#endSpanByHandle.delete(handle)
  }
}
