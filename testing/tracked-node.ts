/**
 * Wraps the real node in a proxy whose calls advance virtual time until they complete. This is the node object that
 * tests receive.
 */

import { checkHandlerParameters } from '../src/api/handlers/check-handler.ts'
import type { HandlerOptions } from '../src/api/handlers/define-handler.ts'
import type { Middleware } from '../src/api/handlers/handler-types.ts'
import type { CalendarCalls } from '../src/api/settings/calendars.ts'
import type { CallOptions, Handler, Node, Task } from '../src/api/types.ts'
import type { RunHistory, RunsFilter } from '../src/model/task/options/run-filter.ts'
import { readCalendar } from '../src/model/task/schedule/calendars/read.ts'
import type { EngineEvent } from '../src/model/wire/engine-event.ts'

/** A call that an application repeats at each start. */
export type Registration = readonly [method: 'handle' | 'use' | 'on' | 'off', args: readonly unknown[]]

interface CallTracker {
  /** Tracks a call, advancing virtual time until it settles. */
  call<T>(promise: Promise<T>): Promise<T>
  /** Awaits a result without advancing virtual time. */
  wait<T>(promise: Promise<T>, what: string): Promise<T>
  wrapHandler(handler: Handler, takesBatches: boolean): Handler
  wrapMiddleware(middleware: Middleware): Middleware
  registered(registration: Registration): void
  /** Returns how far the node's clock is ahead of the virtual time. */
  skewMs(): number
}

/** Smaller clock steps are not reported, which matches the engine's threshold. */
const CLOCK_JUMP_MS_MIN = 1000

type Listener = (event: EngineEvent) => void

export function trackedNode(node: Node, tracker: CallTracker): Node {
  const listeners = new Map<Listener, Listener>()

  /**
   * The engine sees each skip of idle time as a clock step. This filter passes on only the steps caused by `skew()`.
   */
  const filterClockJumps = (listener: Listener): Listener => {
    const known = listeners.get(listener)
    if (known !== undefined) return known
    let reportedSkewMs = tracker.skewMs()
    const filtered = (event: EngineEvent): void => {
      const byMs = tracker.skewMs() - reportedSkewMs
      reportedSkewMs += byMs
      if (Math.abs(byMs) > CLOCK_JUMP_MS_MIN) listener({ ...event, byMs } as EngineEvent)
    }
    listeners.set(listener, filtered)
    return filtered
  }

  const overrides: Record<string, (...args: never[]) => unknown> = {
    handle(name: string, handler: Handler, options?: HandlerOptions) {
      const isOwn = typeof handler === 'function'
      if (isOwn) checkHandlerParameters(handler, 'handler')
      const recorded = isOwn ? tracker.wrapHandler(handler, options?.batch !== undefined) : handler
      return node.handle(name, recorded, options as HandlerOptions & { readonly batch?: undefined })
    },
    use: (middleware: Middleware) =>
      node.use(typeof middleware === 'function' ? tracker.wrapMiddleware(middleware) : middleware),
    result: (id: string, options?: CallOptions) => tracker.wait(node.result(id, options), `the end of ${id}`),
    on(type: EngineEvent['type'], listener: Listener) {
      node.on(type, type === 'clock-jump' ? filterClockJumps(listener) : listener)
      return proxy
    },
    off(type: EngineEvent['type'], listener: Listener) {
      node.off(type, type === 'clock-jump' ? filterClockJumps(listener) : listener)
      return proxy
    },
    async schedule(...args: Parameters<Node['schedule']>) {
      const scheduled = (await tracker.call(node.schedule(...args))) as unknown
      return Array.isArray(scheduled) ? scheduled.map(tracked) : tracked(scheduled as Task)
    },
    tasks: (...args: Parameters<Node['tasks']>) => trackedEach(node.tasks(...args)),
    runs(of: string | RunsFilter, options?: CallOptions) {
      if (typeof of !== 'object' || of === null) return tracker.call(node.runs(of, options))
      const history = node.runs(of)
      return {
        [Symbol.asyncIterator]: () => trackedEach(history),
        page: () => tracker.call(history.page()),
        counts: () => tracker.call(history.counts()),
      } satisfies RunHistory
    },
  }

  for (const method of ['handle', 'use', 'on', 'off'] as const) {
    const register = overrides[method]
    overrides[method] = (...args) => {
      const result = register?.(...args)
      tracker.registered([method, args])
      return result
    }
  }

  async function* trackedEach<T>(all: AsyncIterable<T>): AsyncGenerator<T> {
    const each = all[Symbol.asyncIterator]()
    for (;;) {
      const { done, value } = await tracker.call(each.next())
      if (done === true) return
      yield value
    }
  }

  const tracked = (task: Task): Task => ({
    id: task.id,
    name: task.name,
    status: task.status,
    copies: task.copies,
    ...(task.ended === true && { ended: true }),
    result: options => tracker.wait(task.result(options), `the result of ${task.id} (${task.name})`),
  })

  const calls = node.calendars as CalendarCalls
  const calendars: Node['calendars'] = {
    list: options => tracker.call(calls.list(options)),
    // Pass the parser, because virtual time would advance while the node lazily loads it.
    set: (name, calendar, options) => tracker.call(calls.set(name, calendar, options, readCalendar)),
    remove: (name, options) => tracker.call(calls.remove(name, options)),
  }

  const bulk: Node['bulk'] = {
    count: (...args) => tracker.call(node.bulk.count(...args)),
    preview: (...args) => tracker.call(node.bulk.preview(...args)),
    start: (...args) => tracker.call(node.bulk.start(...args)),
    get: (...args) => tracker.call(node.bulk.get(...args)),
    list: (...args) => tracker.call(node.bulk.list(...args)),
    wait: (...args) => tracker.call(node.bulk.wait(...args)),
    stop: (...args) => tracker.call(node.bulk.stop(...args)),
  }

  const proxy: Node = new Proxy(node, {
    get(_, property) {
      if (property === 'calendars') return calendars
      if (property === 'bulk') return bulk
      if (typeof property === 'string' && Object.hasOwn(overrides, property)) return overrides[property]
      const value: unknown = Reflect.get(node, property, node)
      if (typeof value !== 'function') return value
      return (...args: unknown[]) => {
        const result: unknown = value.apply(node, args)
        return result instanceof Promise ? tracker.call(result) : result
      }
    },
  })
  return proxy
}
