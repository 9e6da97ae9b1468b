import { expect, test } from 'vitest'
import { ForwardingLink, type ForwardingLinkHost } from '../../../src/engine/dispatch/forwarding-link.ts'
import { ByteReader, ByteWriter } from '../../../src/lib/bytes.ts'
import { MESSAGE } from '../../../src/model/wire/frame.ts'
import { type RunHeader, writeRun } from '../../../src/model/wire/worker-protocol.ts'

test.each([
  { title: 'a trace applies to the run that follows it', reopens: false, expected: 'trace' },
  { title: 'a trace from a lost connection is discarded', reopens: true, expected: undefined },
])('$title', ({ reopens, expected }) => {
  const ignore = (): void => undefined
  const host = {
    detached: { offer: () => [] },
    opened: ignore,
    closed: ignore,
    requestTurnEnd: ignore,
    onRunReceived: ignore,
  }
  const link = new ForwardingLink('owner', host as unknown as ForwardingLinkHost)
  link.opened()
  const trace = new ByteWriter()
  trace.varuint(7)
  trace.ascii('trace')
  link.handleMessage(MESSAGE.trace, new ByteReader(trace.view()))
  if (reopens) link.opened()
  link.announce('worker', new Map([['mail', 1]]), 1)
  const runs = new ByteWriter()
  runs.varuint(1)
  const run = { handle: 7, handler: 0, taskId: 'a', life: 1, scheduledAt: 0, attempt: 1, priority: 0 }
  writeRun(runs, run as RunHeader, new Uint8Array(0), 0, 0)
  link.handleMessage(MESSAGE.runs, new ByteReader(runs.view()))
  expect([...link.forwardedRuns].map(each => each.trace)).toEqual([expected])
})
