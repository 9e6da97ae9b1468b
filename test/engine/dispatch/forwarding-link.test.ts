import { expect, test } from 'vitest'
import { ForwardingLink, type ForwardingLinkHost } from '../../../src/engine/dispatch/forwarding-link.ts'
import { ProxiedRuns } from '../../../src/engine/mesh/client/proxied-runs.ts'
import { ByteReader, ByteWriter } from '../../../src/lib/bytes.ts'
import { MESSAGE } from '../../../src/model/wire/frame.ts'
import { type RunHeader, writeRun } from '../../../src/model/wire/worker-protocol.ts'

test.each([
  { title: 'a trace applies to its run in a later message', reopens: false, expected: 'trace' },
  { title: 'a trace from a lost connection is discarded', reopens: true, expected: undefined },
])('$title', ({ reopens, expected }) => {
  const ignore = (): void => undefined
  const host = {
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

test('a client relays the trace of a run in a later message', () => {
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
