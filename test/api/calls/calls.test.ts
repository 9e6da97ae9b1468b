import { beforeEach, describe, expect, test, vi } from 'vitest'
import { EngineCalls } from '../../../src/api/calls/calls.ts'
import { EngineLink } from '../../../src/api/calls/engine-link.ts'
import { CarillonError, isCarillonError } from '../../../src/errors.ts'
import type { DefinitionInput } from '../../../src/model/task/definition.ts'
import type { EngineEvent } from '../../../src/model/wire/engine-event.ts'
import { channelPair } from '../../support/channel-pair.ts'
import { FakeEngine } from '../../support/fake-engine.ts'

let engine: FakeEngine
let engineCalls: EngineCalls
let link: EngineLink
let now: number
let events: EngineEvent[]

beforeEach(() => {
  const [ours, theirs] = channelPair()
  now = 1_900_000_000_000
  events = []
  engine = new FakeEngine(theirs)
  link = new EngineLink(ours)
  const random = { float: () => 0.5, bytes: (length: number) => new Uint8Array(length).fill(0xab) }
  engineCalls = new EngineCalls(
    { link, random, now: () => now },
    { outstandingMax: 50_000, outstandingBytesMax: 10_000_000 },
    event => events.push(event),
  )
  link.start(engineCalls)
})

function input(id: string, payload?: string): DefinitionInput {
  return {
    id,
    isGenerated: false,
    ifAbsent: false,
    keyTtlMs: 0,
    name: 'x',
    madeAt: now,
    schedule: { kind: 'at', at: now },
    policyText: '',
    payload,
  }
}

/** Resolves when all frames have arrived. */
async function settled(): Promise<void> {
  for (let i = 0; i < 20; i++) await new Promise(resolve => setImmediate(resolve))
}

function acceptAll(): void {
  engine.onSchedule = ({ call, definitions }) => engine.scheduled(call, definitions.length)
}

describe('schedule', () => {
  test('tasks scheduled in one event-loop turn are sent in order as one message', async () => {
    acceptAll()
    const answers = ['a', 'b', 'c'].map(id => engineCalls.schedule([input(id)]))
    await Promise.all(answers)
    expect(engine.frameCount).toBe(1)
    const [message, ...more] = engine.of('schedule')
    expect(more).toEqual([])
    expect(message?.definitions.map(({ id }) => id)).toEqual(['a', 'b', 'c'])
    expect(message?.definitions.map(each => each.requestNumber)).toEqual([0, 1, 2])
    expect(message?.definitions[0]?.caller).toBe('ab'.repeat(8))
  })

  test('tasks scheduled after an await in the same turn are batched too', async () => {
    acceptAll()
    await Promise.all(
      Array.from({ length: 64 }, async (_, i) => {
        await undefined
        return engineCalls.schedule([input(`t${i}`)])
      }),
    )
    expect(engine.frameCount).toBeLessThanOrEqual(2)
  })

  test('each caller receives its own results', async () => {
    const error = { name: 'CarillonError', message: 'no', code: 'CONFLICT' }
    engine.onSchedule = ({ call }) => engine.scheduled(call, ['created', 'exists', error, 'replaced'])
    const first = engineCalls.schedule([input('a')])
    const second = engineCalls.schedule([input('b'), input('c')])
    const third = engineCalls.schedule([input('d')])
    expect((await first).answers).toEqual(['created'])
    const [b, c] = (await second).answers ?? []
    expect(b).toBe('exists')
    expect(isCarillonError(c, 'CONFLICT')).toBe(true)
    expect((await third).answers).toEqual(['replaced'])
  })

  test('the result list is undefined if all tasks were created', async () => {
    acceptAll()
    expect(await engineCalls.schedule([input('a'), input('b')])).toEqual({ answers: undefined, copies: 1 })
  })

  test('a list that exceeds one message is split, and its results are merged', async () => {
    engine.onSchedule = ({ call, definitions }) => {
      const last = definitions.at(-1)?.id === 't24999'
      engine.scheduled(call, last ? definitions.map(() => 'exists' as const) : definitions.length)
    }
    const { answers } = await engineCalls.schedule(Array.from({ length: 25_000 }, (_, i) => input(`t${i}`)))
    expect(engine.of('schedule').map(each => each.definitions.length)).toEqual([10_000, 10_000, 5000])
    expect(answers?.length).toBe(25_000)
    expect(answers?.[19_999]).toBe('created')
    expect(answers?.[20_000]).toBe('exists')
  })

  test('a message holds fewer tasks when payloads are large', async () => {
    acceptAll()
    const payload = JSON.stringify('x'.repeat(200_000))
    await engineCalls.schedule(Array.from({ length: 10 }, (_, i) => input(`t${i}`, payload)))
    for (const { definitions } of engine.of('schedule')) expect(definitions.length).toBeLessThanOrEqual(3)
    expect(engine.of('schedule').flatMap(each => each.definitions)).toHaveLength(10)
  })

  test('the error for a list beyond the in-flight limit advises a split', async () => {
    await expect(engineCalls.schedule(Array(50_001).fill(input('a')))).rejects.toThrow(
      /50001 tasks.*Split the list/,
    )
  })

  test('calls beyond the in-flight limit are rejected until responses arrive', async () => {
    const first = engineCalls.schedule(Array.from({ length: 50_000 }, (_, i) => input(`t${i}`)))
    await expect(engineCalls.schedule([input('more')])).rejects.toMatchObject({ code: 'TOO_MANY' })
    await settled()
    acceptAll()
    for (const { call, definitions } of engine.of('schedule')) engine.scheduled(call, definitions.length)
    await first
    await engineCalls.schedule([input('more')])
  })

  test('one list may exceed the byte limit, but further tasks are rejected until it is acknowledged', async () => {
    const payload = JSON.stringify('x'.repeat(200_000))
    const first = engineCalls.schedule(Array.from({ length: 60 }, (_, i) => input(`t${i}`, payload)))
    await expect(engineCalls.schedule([input('more')])).rejects.toMatchObject({
      code: 'TOO_MANY',
      message: expect.stringContaining('bytes of tasks'),
    })
    await settled()
    acceptAll()
    for (const { call, definitions } of engine.of('schedule')) engine.scheduled(call, definitions.length)
    await first
    await engineCalls.schedule([input('more')])
  })

  test('small calls count with their overhead, and those beyond the memory limit share one error', async () => {
    const errors: unknown[] = []
    for (let i = 0; i < 8000; i++) engineCalls.schedule([input(`t${i}`)]).catch(error => errors.push(error))
    await settled()
    expect([...new Set(errors)]).toMatchObject([{ code: 'TOO_MANY' }])
    expect(engine.of('schedule').flatMap(each => each.definitions)).toHaveLength(8000 - errors.length)
  })

  test('the acknowledgement mark is the lowest pending request number', async () => {
    const one = engineCalls.schedule([input('a'), input('b')])
    await settled()
    const two = engineCalls.schedule([input('c')])
    await settled()
    const [first, second] = engine.of('schedule')
    expect([first?.mark, second?.mark]).toEqual([0, 0])
    engine.scheduled(first?.call as number, 2)
    await one
    const change = engineCalls.change('cancel', 'a')
    const three = engineCalls.schedule([input('d')])
    await settled()
    expect(engine.of('schedule')[2]?.mark).toBe(2)
    engine.scheduled(second?.call as number, 1)
    await two
    engineCalls.schedule([input('e')]).catch(() => undefined)
    await settled()
    expect(engine.of('schedule')[3]?.mark).toBe(3) // the cancel
    engine.answer(engine.of('call')[0]?.call as number, true, {
      id: 'a',
      cancelled: true,
      firm: true,
      copies: 1,
    })
    await change
    engineCalls.schedule([input('f')]).catch(() => undefined)
    await settled()
    expect(engine.of('schedule')[4]?.mark).toBe(4)
    engine.scheduled(engine.of('schedule')[2]?.call as number, 1)
    await three
  })

  test('an aborted call rejects, and its late response is ignored', async () => {
    const controller = new AbortController()
    const waiting = engineCalls.schedule([input('a')], controller.signal)
    controller.abort(new Error('enough'))
    await expect(waiting).rejects.toMatchObject({ code: 'ABORTED', cause: { message: 'enough' } })
    await expect(engineCalls.schedule([input('b')], controller.signal)).rejects.toMatchObject({
      code: 'ABORTED',
    })
    await settled()
    expect(engine.of('schedule')[0]?.definitions).toHaveLength(1)
    engine.scheduled(engine.of('schedule')[0]?.call as number, 1)
    await settled()
  })
})

describe('calls', () => {
  test('are sent in call order', async () => {
    acceptAll()
    engineCalls.schedule([input('a')]).catch(() => undefined)
    engineCalls.change('cancel', 'a').catch(() => undefined)
    engineCalls.schedule([input('a')]).catch(() => undefined)
    engineCalls.call<'status'>({ method: 'status' }).catch(() => undefined)
    engineCalls.schedule([input('b')]).catch(() => undefined)
    await settled()
    const order = engine.heard.map(each =>
      each.type === 'schedule'
        ? each.definitions.map(({ id }) => id).join()
        : each.type === 'call'
          ? each.request.method
          : '?',
    )
    expect(order).toEqual(['a', 'cancel', 'a', 'status', 'b'])
    expect(engine.frameCount).toBe(1)
  })

  test('carry a request ID if they change a task', async () => {
    engineCalls.change('pause', 'a').catch(() => undefined)
    engineCalls.change('resume', 'a').catch(() => undefined)
    await settled()
    const requests = engine.of('call').map(({ request }) => request)
    expect(requests).toEqual([
      { method: 'pause', id: 'a', caller: 'ab'.repeat(8), n: 0, madeAt: now },
      { method: 'resume', id: 'a', caller: 'ab'.repeat(8), n: 1, madeAt: now },
    ])
  })

  test('reject with the code and field of the engine error', async () => {
    engine.onCall = call =>
      engine.answer(call, false, {
        name: 'CarillonError',
        message: 'no task "a"',
        code: 'NOT_FOUND',
        field: 'id',
      })
    const error = await engineCalls
      .call<'runs'>({ method: 'runs', id: 'a', limit: 1 })
      .catch((each: unknown) => each)
    expect(error).toBeInstanceOf(CarillonError)
    expect(error).toMatchObject({ code: 'NOT_FOUND', message: 'no task "a"', field: 'id' })
  })

  test('unsubscribe from a result when the caller aborts', async () => {
    const controller = new AbortController()
    const waiting = engineCalls.call<'result'>({ method: 'result', id: 'a' }, controller.signal)
    await settled()
    controller.abort()
    await expect(waiting).rejects.toMatchObject({ code: 'ABORTED' })
    await settled()
    const [result, forget] = engine.of('call')
    expect(forget?.request).toEqual({ method: 'forget', call: result?.call })
  })
})

test('the stack trace of a rejection includes the caller', async () => {
  async function mine(): Promise<void> {
    await engineCalls.change('pause', 'a')
  }
  const refused = mine().catch((error: Error) => error.stack)
  await settled()
  const error = { name: 'CarillonError', message: 'no', code: 'NOT_FOUND' }
  engine.answer(engine.of('call')[0]?.call as number, false, error as never)
  expect(await refused).toMatch(/at (?:async )?mine/)
})

describe('engine link failures', () => {
  test.each(['a closed channel', 'an event', 'a message that can not be read', 'an unknown message'])(
    '%s rejects all pending calls',
    async how => {
      const waiting = [
        engineCalls.schedule([input('a')]),
        engineCalls.call<'status'>({ method: 'status' }),
        engineCalls.change('cancel', 'a'),
      ]
      await settled()
      const last = engineCalls.schedule([input('b')])
      if (how === 'a closed channel') engine.close()
      else if (how === 'an event')
        engine.event({
          type: 'stopped',
          error: { name: 'Error', message: 'the disk failed', code: 'STORE_FAILED' },
        })
      else if (how === 'an unknown message') engine.raw(99)
      else engine.raw(33, 1, 1, 200)
      for (const each of [...waiting, last])
        await expect(each).rejects.toMatchObject({ code: 'ENGINE_STOPPED' })
      await expect(engineCalls.schedule([input('c')])).rejects.toMatchObject({ code: 'ENGINE_STOPPED' })
      if (how === 'an event') {
        const error = await engineCalls.call<'status'>({ method: 'status' }).catch((each: unknown) => each)
        expect(error).toMatchObject({ message: expect.stringContaining('the disk failed') })
        expect(events).toHaveLength(1)
      }
    },
  )

  test('a response without a pending call is ignored', async () => {
    engine.scheduled(77, 1)
    engine.answer(78, true, {})
    acceptAll()
    await engineCalls.schedule([input('a')])
  })
})

describe('generated task IDs', () => {
  test('are grouped across the calls of one turn, and the next turn starts a new group', async () => {
    acceptAll()
    const turn = (): string[] =>
      Array.from({ length: 4 }, () => {
        const id = engineCalls.mintId()
        engineCalls.schedule([input(id)]).catch(() => undefined)
        return id.slice(12, 16)
      })
    expect(turn()).toEqual(['_000', '_001', '_001', '_002'])
    await settled()
    expect(turn()).toEqual(['_003', '_004', '_004', '_005'])
  })

  test('differ between callers', () => {
    const [ours] = channelPair()
    const random = { float: () => 0, bytes: (length: number) => new Uint8Array(length).fill(1) }
    const other = new EngineCalls(
      { link: new EngineLink(ours), random, now: () => now },
      { outstandingMax: 1 },
      vi.fn(),
    )
    expect(other.mintId()).not.toBe(engineCalls.mintId())
  })
})

describe('a repeated send()', () => {
  const stamps = () =>
    engine.of('call').map(({ request }) => {
      const { caller: by, n } = request as { caller: string; n: number }
      return `${by} ${n}`
    })
  const send = (value: string, ...more: [named?: Uint8Array, isMade?: boolean]) =>
    engineCalls.change('send', 't', undefined, { name: 'go', value }, ...more).catch(error => error.code)
  const error = { name: 'CarillonError', message: 'too few', code: 'NOT_DURABLE' }

  test('reuses the request ID after NOT_DURABLE, but not after a success', async () => {
    engine.onCall = call => engine.answer(call, engine.of('call').length > 1, { ...error, run: 'r' })
    expect(await send('1')).toBe('NOT_DURABLE')
    await send('2')
    await send('1')
    await send('1')
    const [first, other, again, next] = stamps()
    expect(again).toBe(first)
    expect(new Set([first, other, next]).size).toBe(3)
  })

  test('reuses a client-generated request ID, but never overrides an explicit one', async () => {
    engine.onCall = call => engine.answer(call, false, error)
    const [a, b, c] = [1, 2, 3].map(byte => new Uint8Array(8).fill(byte))
    await send('1', a, true)
    await send('1', b, true)
    await send('1', c, false)
    expect(stamps()).toEqual([`${'01'.repeat(8)} 0`, `${'01'.repeat(8)} 0`, `${'03'.repeat(8)} 0`])
  })
})
