/**
 * Spans, for programs that have a provider of OpenTelemetry: one for each schedule(), and one for each attempt of a run, on whatever node,
 * with a link to the first. The task carries the trace context (model/task/policy-text.ts).
 *
 * Without a provider nothing is loaded: whether there is one shows in the place that all copies of @opentelemetry/api share.
 */

import type { OutcomeKind } from '../../model/wire/worker-protocol.ts'
import type { HandlerRun } from './run.ts'

interface Tracing {
  /** Calls within a span for a call that schedules. */
  scheduling<T>(what: string, act: () => Promise<T>): Promise<T>
  /** The trace context of the caller, as a traceparent. */
  current(): string | undefined
  /** Starts an attempt within its span; returns what ends that. */
  running(run: TracedRun, start: () => void): void
}

interface TracedRun {
  readonly name: string
  readonly taskId: string
  readonly attempt: number
  readonly idempotencyKey: string
  /** The trace context of the call that scheduled it. */
  readonly trace: string | undefined
  /** Called once, with what ends the span: `body` is the JSON of an error, if it failed. */
  readonly onEnd: (end: EndSpan) => void
}

type EndSpan = (kind: OutcomeKind, body: string | undefined) => void

type Api = typeof import('@opentelemetry/api')

const SHARED = Symbol.for('opentelemetry.js.api.1')
let loaded: Tracing | undefined
let loading: Promise<void> | undefined

/** Undefined: there is no provider, or its API is still being loaded. */
export function tracing(): Tracing | undefined {
  const shared = (globalThis as Record<symbol, unknown>)[SHARED] as { readonly trace?: unknown } | undefined
  if (shared?.trace === undefined) return undefined
  loading ??= import('@opentelemetry/api').then(
    api => {
      loaded = tracingOf(api)
    },
    // The provider's own copy can't be reached from here.
    () => undefined,
  )
  return loaded
}

/** Resolves when the first spans can be made. */
export async function tracingLoaded(): Promise<void> {
  tracing()
  await loading
}

function tracingOf({
  trace,
  context,
  isSpanContextValid,
  ROOT_CONTEXT,
  SpanKind,
  SpanStatusCode,
}: Api): Tracing {
  const tracer = () => trace.getTracer('carillon')
  return {
    async scheduling(what, act) {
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
    running({ name, taskId, attempt, idempotencyKey, trace: from, onEnd }, start) {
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

/** The spans of the attempts that this process carries out, and the trace contexts that came for them. */
export class RunSpans {
  /** By handle, until the attempt starts or goes back. */
  readonly #traces = new Map<number, string>()
  /** By handle, of attempts under way. */
  readonly #ends = new Map<number, EndSpan>()

  /** Trace contexts are wanted. Asked for each hello. */
  get areMade(): boolean {
    return tracing() !== undefined
  }

  came(handle: number, trace: string): void {
    this.#traces.set(handle, trace)
  }

  start(spans: Tracing, run: HandlerRun, start: () => void): void {
    const { handle } = run.message
    const trace = this.#traces.get(handle)
    this.#traces.delete(handle)
    const { name, taskId, attempt, idempotencyKey } = run
    const onEnd = (end: EndSpan): void => void this.#ends.set(handle, end)
    spans.running({ name, taskId, attempt, idempotencyKey, trace, onEnd }, start)
  }

  /** The attempt has ended, or goes back. */
  ended(handle: number, kind: OutcomeKind, body?: string): void {
    if (this.#traces.size > 0) this.#traces.delete(handle)
    if (this.#ends.size === 0) return
    this.#ends.get(handle)?.(kind, body)
    this.#ends.delete(handle)
  }
}
