import { beforeEach, describe, expect, test } from 'vitest'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { EngineLink } from '../../../src/api/calls/engine-link.ts'
import { type AnyHandler, InlineExecutor } from '../../../src/api/handlers/inline-executor.ts'
import type { Executor, ExecutorHost, HandlerRun } from '../../../src/api/handlers/run.ts'
import { Worker } from '../../../src/api/workers/worker.ts'
import { channelPair } from '../../support/channel-pair.ts'
import { FakeEngine } from '../../support/fake-engine.ts'

let engine: FakeEngine
let worker: Worker
let link: EngineLink
let clock: VirtualClock

beforeEach(() => {
  const [ours, theirs] = channelPair()
  clock = new VirtualClock({ wallMs: 1_900_000_000_000 })
  engine = new FakeEngine(theirs)
  link = new EngineLink(ours)
  worker = new Worker(
    { link, clock, random: { float: () => 0.5 } },
    { worker: 'w', window: 4000, concurrency: 2 },
    {
      followUp: (run, task, index) => ({
        id: `${run.idempotencyKey}/${index}`,
        bytes: Buffer.from(String(task.name)),
      }),
      owned: async () => true,
      child: () => Buffer.alloc(0),
    },
  )
  link.start(worker)
})

function add(name: string, handle: AnyHandler, concurrency?: number): void {
  worker.add(name, new InlineExecutor(handle), concurrency)
}

/** Resolves when all frames have arrived. Virtual time does not advance. */
async function settled(): Promise<void> {
  for (let i = 0; i < 20; i++) await new Promise(resolve => setImmediate(resolve))
}

/** A handler whose runs end when the test says so. */
class Held {
  readonly runs: HandlerRun[] = []
  readonly #ends: Array<PromiseWithResolvers<unknown>> = []
  readonly handle: AnyHandler = run => {
    this.runs.push(run)
    const end = Promise.withResolvers<unknown>()
    this.#ends.push(end)
    return end.promise
  }

  get handles(): number[] {
    return this.runs.map(run => run.message.handle)
  }

  async end(i: number, value?: unknown): Promise<void> {
    this.#ends[i]?.resolve(value)
    await settled()
  }

  async fail(i: number, error: unknown): Promise<void> {
    this.#ends[i]?.reject(error)
    await settled()
  }
}

const runs = (...handles: number[]): void => engine.runs(handles.map(handle => ({ handle })))
const kinds = (): Array<[number, string]> => engine.outcomes.map(({ handle, kind }) => [handle, kind])
const bodyOf = (i: number): string => Buffer.from(engine.outcomes[i]?.body ?? []).toString()

describe('the hello message', () => {
  test('lists each handler with its window, and is sent once per turn', async () => {
    add('a', () => 1)
    add('b', () => 1, 50)
    await settled()
    const hello = {
      worker: 'w',
      window: 4000,
      handlers: [
        { name: 'a', window: 2 },
        { name: 'b', window: 50 },
      ],
      running: [],
      events: false,
      tenants: true,
      meta: true,
      handsOver: true,
      rounds: true,
    }
    expect(engine.of('hello').map(each => each.hello)).toEqual([hello])
    worker.announce(true)
    await settled()
    expect(engine.of('hello').at(-1)?.hello).toEqual({ ...hello, events: true })
  })

  test('lists the active runs and the new window when a handler is replaced', async () => {
    const held = new Held()
    add('a', held.handle)
    runs(7)
    await settled()
    add('a', () => 'new', 9)
    await settled()
    expect(engine.of('hello').at(-1)?.hello).toMatchObject({
      running: [7],
      handlers: [{ name: 'a', window: 9 }],
    })
    runs(8)
    await settled()
    expect(bodyOf(0)).toBe('"new"')
  })
})

describe('a run', () => {
  test('exposes the fields that the engine sent', async () => {
    const held = new Held()
    add('a', held.handle)
    engine.runs([
      {
        handle: 5,
        taskId: 't',
        life: 3,
        firstLife: false,
        scheduledAt: 77,
        attempt: 2,
        fence: 'f',
        payload: { é: [1] },
      },
    ])
    await settled()
    const [run] = held.runs
    expect(run).toMatchObject({
      name: 'a',
      taskId: 't',
      attempt: 2,
      scheduledAt: 77,
      fence: 'f',
      payload: { é: [1] },
    })
    expect(run?.idempotencyKey).toBe('t~3@77')
    expect(run?.payload).toBe(run?.payload)
    runs(6)
    await settled()
    expect(held.runs[1]?.payload).toBeUndefined()
  })

  test.each<[string, AnyHandler, string, string]>([
    ['a value', () => ({ a: 1 }), 'completed', '{"a":1}'],
    ['nothing', () => undefined, 'completed', ''],
    ['null', () => null, 'completed', 'null'],
    ['a promise', async () => 'é', 'completed', '"é"'],
    // biome-ignore lint/suspicious/noThenProperty: what a handler may return
    ['a thenable', () => ({ then: (done: (value: number) => void) => done(3) }), 'completed', '3'],
  ])('completes if the handler returns %s', async (_, handle, kind, body) => {
    add('a', handle)
    runs(1)
    await settled()
    expect(kinds()).toEqual([[1, kind]])
    expect(bodyOf(0)).toBe(body)
    expect(engine.outcomes[0]).toMatchObject({ startedAt: clock.now(), endedAt: clock.now() })
  })

  test.each<[string, AnyHandler, string, object]>([
    ['an error', () => Promise.reject(new TypeError('no')), 'failed', { name: 'TypeError', message: 'no' }],
    [
      'at once',
      () => {
        throw new Error('now')
      },
      'failed',
      { name: 'Error', message: 'now' },
    ],
    ['a text', () => Promise.reject('text'), 'failed', { name: 'Error', message: 'text' }],
    [
      'what is not to be retried',
      () => Promise.reject(Object.assign(new Error('x'), { retryable: false, code: 'C' })),
      'fatal',
      { message: 'x', code: 'C' },
    ],
  ])('fails if the handler throws %s', async (_, handle, kind, error) => {
    add('a', handle)
    runs(1)
    await settled()
    expect(kinds()).toEqual([[1, kind]])
    expect(JSON.parse(bodyOf(0))).toMatchObject(error)
  })

  const cycle: unknown[] = []
  cycle.push(cycle)
  test.each([
    ['result[0] cannot be stored, because it is a circular reference', cycle],
    ['result cannot be stored, because it is a function', () => 1],
    ['result is 262146 bytes', 'é'.repeat(131_072)],
  ])('completes with the reason if its %s', async (reason, result) => {
    add('a', () => result)
    runs(1)
    await settled()
    expect(kinds()).toEqual([[1, 'completed']])
    expect(JSON.parse(bodyOf(0)).resultError).toContain(reason)
  })

  test('reports its start only if the engine requests it', async () => {
    add('a', new Held().handle)
    engine.runs([{ handle: 1, wantsStarted: true }, { handle: 2 }])
    await settled()
    expect(engine.of('started')).toEqual([{ type: 'started', handle: 1, at: clock.now() }])
  })

  test('sends logs and progress before its outcome, and drops them afterwards', async () => {
    let late: HandlerRun | undefined
    add('a', run => {
      late = run
      run.log('line %d', 1)
      run.progress({ done: 0.5 })
    })
    runs(3)
    await settled()
    late?.log('late')
    late?.progress(1)
    await settled()
    expect(engine.heard.map(({ type }) => type)).toEqual(['hello', 'log', 'progress', 'outcome'])
    const told = engine.heard.flatMap(each => ('json' in each ? [each.json] : []))
    expect(told).toEqual([JSON.stringify({ at: clock.now(), line: 'line 1' }), '{"done":0.5}'])
  })

  test('sends follow-up tasks only if it completes', async () => {
    add('a', run => {
      const id = run.schedule({ name: 'next' })
      if (run.payload === 'fail') throw new Error('no')
      return id
    })
    engine.runs([
      { handle: 1, taskId: 't', scheduledAt: 5 },
      { handle: 2, payload: 'fail' },
    ])
    await settled()
    const [done, failed] = engine.outcomes
    expect(bodyOf(0)).toBe('"t@5/0"')
    expect(done?.followUps.map(each => Buffer.from(each).toString())).toEqual(['next'])
    expect(failed?.followUps).toEqual([])
  })
})

describe('concurrency', () => {
  test('runs beyond the concurrency of a handler wait in FIFO order', async () => {
    const [a, b] = [new Held(), new Held()]
    add('a', a.handle)
    add('b', b.handle, 1)
    engine.runs([1, 2, 3, 4, 5, 6].map(handle => ({ handle, handler: handle % 3 === 0 ? 1 : 0 })))
    await settled()
    expect([a.handles, b.handles]).toEqual([[1, 2], [3]])
    await a.end(1)
    expect([a.handles, kinds()]).toEqual([[1, 2, 4], [[2, 'completed']]])
    await b.fail(0, new Error('x'))
    expect(b.handles).toEqual([3, 6])
  })

  test('raising the concurrency starts waiting runs', async () => {
    const held = new Held()
    add('a', held.handle, 1)
    runs(1, 2, 3)
    await settled()
    add('a', held.handle, 3)
    expect(held.handles).toEqual([1, 2, 3])
  })

  test('20,000 synchronous runs complete without a stack overflow', async () => {
    let count = 0
    add('a', () => count++)
    engine.runs(Array.from({ length: 20_000 }, (_, handle) => ({ handle })))
    await settled()
    expect(count).toBe(20_000)
    expect(engine.outcomes).toHaveLength(20_000)
  })

  test('the worker yields after starting runs for 2 ms, and resumes with the next handler', async () => {
    const order: string[] = []
    // Each start of `a` blocks the thread for 1 ms.
    let elapsed = 0
    const ticking = {
      now: () => clock.now(),
      monotonic: () => elapsed,
      defer: (call: () => void) => clock.defer(call),
      setTimer: (delayMs: number, call: () => void) => clock.setTimer(delayMs, call),
    }
    const [ours, theirs] = channelPair()
    const other = new FakeEngine(theirs)
    const own = new EngineLink(ours)
    const slicing = new Worker(
      { link: own, clock: ticking, random: { float: () => 0.5 } },
      { worker: 'w', window: 99, concurrency: 9 },
      {
        followUp: () => {
          throw new Error('no follow-ups')
        },
        owned: async () => true,
        child: () => Buffer.alloc(0),
      },
    )
    own.start(slicing)
    const start = (name: string, handle: AnyHandler) => slicing.add(name, new InlineExecutor(handle))
    start('a', () => {
      elapsed++
      order.push('a')
    })
    start('b', () => order.push('b'))
    other.runs([0, 0, 0, 0, 1].map((handler, handle) => ({ handle, handler })))
    await settled()
    expect(order).toEqual(['a', 'a'])
    while (await clock.step()) await settled()
    expect(order).toEqual(['a', 'a', 'b', 'a', 'a'])
  })

  test('runs stuck behind slow runs are returned to the engine, newest first', async () => {
    const held = new Held()
    add('a', held.handle)
    runs(1, 2, 3, 4)
    await settled()
    expect(kinds()).toEqual([])
    for (let i = 0; i < 3; i++) {
      await clock.step()
      await settled()
    }
    expect([held.handles, kinds()]).toEqual([
      [1, 2],
      [
        [4, 'unstarted'],
        [3, 'unstarted'],
      ],
    ])
  })

  test('the worker announces a larger window for a fast handler', async () => {
    add('a', () => 1)
    engine.runs(Array.from({ length: 500 }, (_, handle) => ({ handle })))
    await settled()
    expect(engine.of('hello').at(-1)?.hello.handlers).toEqual([{ name: 'a', window: 1 + 2000 }])
  })
})

describe('an abort', () => {
  test.each([
    ['cancelled', /was cancelled/],
    ['timeout', /within its timeout/],
    ['replaced', /was replaced/],
    ['overlap', /next occurrence/],
    ['closing', /node is closing/],
  ] as const)(
    'with reason %s triggers the signal of an active run, which keeps its slot',
    async (reason, why) => {
      const held = new Held()
      add('a', held.handle, 1)
      runs(1, 2)
      await settled()
      const signal = held.runs[0]?.signal as AbortSignal
      engine.abort(1, reason)
      await settled()
      expect([signal.aborted, signal.reason.code]).toEqual([true, 'ABORTED'])
      expect(signal.reason.message).toMatch(why)
      expect([held.handles, kinds()]).toEqual([[1], []])
      await held.end(0, 'late')
      expect([held.handles, kinds()]).toEqual([[1, 2], [[1, 'completed']]])
    },
  )

  test('is seen by a handler that asks for the signal only afterwards', async () => {
    const held = new Held()
    add('a', held.handle)
    runs(1)
    await settled()
    engine.abort(1, 'cancelled')
    await settled()
    expect(held.runs[0]?.signal.aborted).toBe(true)
  })

  test('returns a waiting run to the engine without starting it', async () => {
    const held = new Held()
    add('a', held.handle, 1)
    runs(1, 2, 3)
    await settled()
    engine.abort(2, 'cancelled')
    engine.abort(99, 'cancelled')
    await settled()
    expect(kinds()).toEqual([[2, 'unstarted']])
    expect(engine.outcomes[0]).toMatchObject({ startedAt: 0, endedAt: 0 })
    await held.end(0)
    expect(held.handles).toEqual([1, 3])
  })
})

describe('an external executor', () => {
  /** An executor without a thread: the test ends its runs. */
  class Elsewhere implements Executor {
    readonly runs: HandlerRun[] = []
    readonly aborts: string[] = []
    host!: ExecutorHost

    start(run: HandlerRun, host: ExecutorHost): void {
      this.runs.push(run)
      this.host = host
    }

    abort(run: HandlerRun, reason: string): void {
      this.aborts.push(`${run.message.handle} ${reason}`)
    }
  }

  let elsewhere: Elsewhere

  beforeEach(async () => {
    elsewhere = new Elsewhere()
    worker.add('a', elsewhere, 2)
    engine.runs([1, 2, 3].map(handle => ({ handle, wantsStarted: true })))
    await settled()
  })

  test('reports the start and the outcome asynchronously', async () => {
    const [first] = elsewhere.runs as [HandlerRun]
    expect(engine.of('started')).toEqual([])
    await clock.advanceBy(10)
    const startedAt = clock.now()
    elsewhere.host.started(first)
    await clock.advanceBy(10)
    elsewhere.host.ended(first, 'completed', '"far"', true)
    await clock.advanceBy(1)
    await settled()
    expect(engine.of('started')).toEqual([{ type: 'started', handle: 1, at: startedAt }])
    expect(engine.outcomes[0]).toMatchObject({ kind: 'completed', startedAt, endedAt: startedAt + 10 })
    expect([bodyOf(0), elsewhere.runs.map(run => run.message.handle)]).toEqual(['"far"', [1, 2, 3]])
  })

  test('reports lost and unstarted attempts', async () => {
    const [first, second] = elsewhere.runs as [HandlerRun, HandlerRun]
    elsewhere.host.started(first)
    elsewhere.host.ended(first, 'lost', undefined, true)
    elsewhere.host.ended(second, 'unstarted', undefined, true)
    await settled()
    expect(kinds()).toEqual([
      [1, 'lost'],
      [2, 'unstarted'],
    ])
    for (const outcome of engine.outcomes) expect(outcome).toMatchObject({ startedAt: 0, endedAt: 0 })
  })

  test('receives aborts for its runs, even after it was replaced', async () => {
    add('a', () => 1, 2)
    engine.abort(2, 'timeout')
    await settled()
    expect([elsewhere.aborts, kinds()]).toEqual([['2 timeout'], []])
  })
})

describe('shutdown', () => {
  test('drain returns waiting and incoming runs, and lets active runs finish', async () => {
    const held = new Held()
    add('a', held.handle, 1)
    runs(1, 2)
    await settled()
    worker.drain()
    runs(3)
    await settled()
    expect(kinds()).toEqual([
      [2, 'unstarted'],
      [3, 'unstarted'],
    ])
    await held.end(0, 'done')
    expect(kinds().at(-1)).toEqual([1, 'completed'])
  })

  test('a draining worker withdraws its capacity, so that the engine does not resend a returned run', async () => {
    add('a', () => 1)
    await settled()
    worker.drain()
    runs(1)
    await settled()
    expect(engine.heard.map(({ type }) => type)).toEqual(['hello', 'hello', 'outcome'])
    expect(engine.of('hello').at(-1)?.hello.handlers).toEqual([{ name: 'a', window: 0 }])
  })

  test('a run for an unannounced handler is returned to the engine', async () => {
    add('a', () => 1)
    engine.runs([{ handle: 4, handler: 1 }])
    await settled()
    expect(kinds()).toEqual([[4, 'unstarted']])
  })

  test('losing the engine aborts the handlers and discards their results', async () => {
    const held = new Held()
    add('a', held.handle)
    runs(1)
    await settled()
    engine.close()
    await settled()
    expect(held.runs[0]?.signal.reason.message).toBe('the node is closing')
    await held.end(0)
    expect(engine.outcomes).toEqual([])
  })
})

describe('a worker that its handlers can crash', () => {
  test('flushes the start notice and earlier outcomes before it invokes a handler', async () => {
    const [ours, theirs] = channelPair()
    const careful = new FakeEngine(theirs)
    const ownLink = new EngineLink(ours)
    const own = new Worker(
      { link: ownLink, clock, random: { float: () => 0.5 } },
      { worker: 'w', window: 4000, concurrency: 1, tellsStarts: true, graceMs: 700 },
      {
        followUp: () => ({ id: '', bytes: Buffer.alloc(0) }),
        owned: async () => true,
        child: () => Buffer.alloc(0),
      },
    )
    ownLink.start(own)
    const frames: number[] = []
    const flush = ownLink.flush.bind(ownLink)
    ownLink.flush = () => {
      frames.push(-1)
      flush()
    }
    own.add('a', new InlineExecutor(run => void frames.push(run.message.handle)))
    await settled()
    expect(careful.of('hello').at(-1)?.hello).toMatchObject({ tellsStarts: true, graceMs: 700 })
    frames.length = 0
    careful.runs([{ handle: 1 }, { handle: 2 }])
    await settled()
    expect(frames.slice(0, 4)).toEqual([-1, 1, -1, 2])
    expect(careful.of('started').map(({ handle }) => handle)).toEqual([1, 2])
    expect(careful.outcomes.map(({ handle, kind }) => [handle, kind])).toEqual([
      [1, 'completed'],
      [2, 'completed'],
    ])
  })

  test('returns waiting runs when a handler is released, and becomes idle after the last run', async () => {
    const held = new Held()
    add('a', held.handle, 1)
    await settled()
    runs(1, 2)
    await settled()
    let isIdle = false
    worker.release('a')
    void worker.idle().then(() => {
      isIdle = true
    })
    runs(3)
    await settled()
    expect(kinds()).toEqual([
      [2, 'unstarted'],
      [3, 'unstarted'],
    ])
    expect(engine.of('hello').at(-1)?.hello.handlers).toEqual([{ name: 'a', window: 0 }])
    expect(isIdle).toBe(false)
    await held.end(0)
    expect(isIdle).toBe(true)
  })
})
