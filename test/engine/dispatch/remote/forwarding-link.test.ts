import { expect, test, vi } from 'vitest'
import { ProxiedRuns } from '../../../../src/engine/client/proxied-runs.ts'
import {
  ForwardingLink,
  type ForwardingLinkHost,
} from '../../../../src/engine/dispatch/remote/forwarding-link.ts'
import { ByteReader, ByteWriter } from '../../../../src/lib/bytes.ts'
import { MESSAGE } from '../../../../src/model/wire/frame.ts'
import { type RunHeader, writeRun } from '../../../../src/model/wire/worker-protocol.ts'

test.each([
  { title: 'a trace applies to its run in a later message', reopens: false, expected: 'trace' },
  { title: 'a trace from a lost connection is discarded', reopens: true, expected: undefined },
])('$title', ({ reopens, expected }) => {
  const ignore = (): void => undefined
  const host = {
    clock: { monotonic: () => 0 },
    newRunNumber: () => 1,
    opened: ignore,
    closed: ignore,
    requestTurnEnd: ignore,
    onRunReceived: ignore,
  }
  const link = new ForwardingLink('owner', host as unknown as ForwardingLinkHost)
  link.opened(responded => responded())
  link.handleMessage(MESSAGE.trace, traceMessage())
  if (reopens) link.opened(responded => responded())
  link.announce('worker', new Map([['mail', 1]]), 1)
  for (const handle of [6, 7]) link.handleMessage(MESSAGE.runs, runsMessage(handle))
  expect([...link.forwardedRuns].map(each => each.trace)).toEqual([undefined, expected])
})

test('a link follows a stall until a later ping is answered, and reads the clock once per turn', () => {
  let now = 0
  const ignore = (): void => undefined
  const clock = { monotonic: vi.fn(() => now) }
  const host = { clock, opened: ignore, requestTurnEnd: ignore }
  const link = new ForwardingLink('owner', host as unknown as ForwardingLinkHost)
  const responses: Array<() => void> = []
  link.opened(responded => responses.push(responded))
  const followsStallAfter = (ms: number): boolean => {
    clock.monotonic.mockClear()
    for (let i = 0; i < 3; i++) link.handleMessage(MESSAGE.trace, traceMessage())
    now += ms
    link.followsStall()
    const followsStall = link.followsStall()
    link.endTurn()
    link.takeOutgoing(new ByteWriter())
    expect(clock.monotonic).toHaveBeenCalledOnce()
    return followsStall
  }
  expect([1500, 1500].map(followsStallAfter)).toEqual([false, false])
  link.afterRoundTrip(ignore)
  expect(followsStallAfter(2500)).toBe(true)
  link.afterRoundTrip(ignore)
  responses[0]?.()
  expect(followsStallAfter(1)).toBe(true)
  responses[1]?.()
  expect(followsStallAfter(1)).toBe(false)
})

test('a client forwards the trace of a run in a later message', () => {
  const toWorker = new ByteWriter()
  const proxy = new ProxiedRuns({ monotonic: () => 0 }, toWorker)
  proxy.fromGateway(MESSAGE.trace, traceMessage(), new ByteWriter())
  for (const handle of [6, 7]) proxy.fromGateway(MESSAGE.runs, runsMessage(handle), new ByteWriter())
  expect(Buffer.from(toWorker.view()).includes('trace')).toBe(true)
})

function traceMessage(): ByteReader {
  const trace = new ByteWriter()
  trace.varuint(7)
  trace.ascii('trace')
  return new ByteReader(trace.view())
}

function runsMessage(handle: number): ByteReader {
  const runs = new ByteWriter()
  runs.varuint(1)
  const run = { handle, handler: 0, taskId: `a${handle}`, life: 1, scheduledAt: 0, attempt: 1, priority: 0 }
  writeRun(runs, run as RunHeader, new Uint8Array(0), 0, 0)
  return new ByteReader(runs.view())
}
