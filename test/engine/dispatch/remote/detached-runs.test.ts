/** Tests forwarded runs that lose their owner, as seen by the engine that executes them. */

import { expect, test } from 'vitest'
import { ByteReader, ByteWriter } from '../../../../src/lib/bytes.ts'
import {
  readAttemptReport,
  writeReconciliation,
  writeResume,
} from '../../../../src/model/wire/attempt-reconciliation.ts'
import { MESSAGE } from '../../../../src/model/wire/frame.ts'
import {
  attemptName,
  type Hello,
  type OutcomeMessage,
  readOutcome,
  writeRun,
} from '../../../../src/model/wire/worker-protocol.ts'
import type { FakeWorker } from '../fixture.ts'
import { ForwardingWorld } from './forwarding-world.ts'

const RUN = { taskId: 'a', life: 1, firstLife: true, scheduledAt: 5, attempt: 1, wantsStarted: false }
const NAME = attemptName(RUN)
const WORKER = 'helper#forwarded'

/** A link that successive engines use, with one worker. */
class Place {
  readonly world = new ForwardingWorld()
  readonly worker: FakeWorker
  hello: Hello | undefined
  readonly said: string[] = []
  #reported: unknown[] = []

  constructor(window = 10) {
    this.world.afterTimer = () => this.turn()
    this.worker = this.world.helperWorker({ work: window })
  }

  open(): void {
    this.world.link.opened(responded => responded())
    this.turn()
  }

  run(handle: number): void {
    const out = new ByteWriter()
    out.u8(MESSAGE.runs)
    out.varuint(1)
    writeRun(out, { ...RUN, handle, handler: 0, fence: undefined, priority: 0 }, new Uint8Array(0), 0, 0)
    this.#send(out)
  }

  /** Returns the attempts that the node reports. */
  query(): unknown[] {
    const out = new ByteWriter()
    writeReconciliation(out, { asker: '', worker: WORKER, number: 1 })
    this.#send(out)
    return this.#reported
  }

  /** Resumes the node's first attempt under this handle. */
  resume(handle: number): void {
    const out = new ByteWriter()
    writeResume(out, handle, { worker: WORKER, number: 1, lines: 0 })
    this.#send(out)
    this.run(handle)
  }

  close(): void {
    this.world.link.closed()
    this.turn()
  }

  pass(ms: number): void {
    this.world.helper.clock.advance(ms)
    this.turn()
  }

  #send(out: ByteWriter): void {
    const reader = new ByteReader(out.take())
    this.world.link.handleMessage(reader.u8(), reader)
    this.turn()
  }

  turn(): void {
    const { forwardedRuns, helper, link } = this.world
    helper.dispatcher.flush()
    forwardedRuns.flush()
    this.worker.take()
    const out = new ByteWriter()
    link.takeOutgoing(out)
    const reader = new ByteReader(out.take())
    while (reader.remaining > 0) {
      const type = reader.u8()
      if (type === MESSAGE.hello) this.hello = JSON.parse(reader.utf8(1e6)) as Hello
      else if (type === MESSAGE.kept) this.#reported = JSON.parse(readAttemptReport(reader)[1])
      else if (type === MESSAGE.outcomes)
        for (let left = reader.varuint(); left > 0; left--) this.#ended(readOutcome(reader))
      else this.said.push(`${reader.varuint()} ${reader.utf8(1e6)}`)
    }
  }

  #ended({ handle, kind }: OutcomeMessage): void {
    this.said.push(`${handle} ${kind}`)
  }
}

function detached(): Place {
  const place = new Place()
  place.open()
  place.run(7)
  expect(place.worker.held.size).toBe(1)
  place.close()
  return place
}

test('a node is registered only while it has forwarded runs or their recent outcomes', () => {
  const place = new Place()
  place.open()
  expect(place.hello?.seats).toBeUndefined()
  place.run(7)
  place.pass(60_000)
  expect(place.hello?.seats).toMatchObject([{ node: 'helper', handlers: ['work'] }])
  place.worker.outcome([...place.worker.held.keys()][0])
  place.pass(15_000)
  expect(place.query()).toEqual([[NAME, 1, 'ended']])
  place.pass(25_000)
  expect(place.hello?.seats).toBeUndefined()
})

test('a detached run continues, and its buffered messages reach the next engine in order', () => {
  const place = detached()
  const [handle] = place.worker.held.keys()
  place.worker.line(MESSAGE.log, handle, '"a line"')
  place.open()
  expect(place.hello?.seats).toMatchObject([{ left: ['work'] }])
  expect(place.query()).toEqual([[NAME, 1, 'left']])
  place.resume(1)
  expect(place.hello?.seats?.[0].left).toBeUndefined()
  place.worker.outcome(handle)
  place.turn()
  expect(place.said).toEqual(['1 "a line"', '1 completed'])
  expect(place.worker.aborts).toEqual([])
})

test.each(['before', 'after'])('an outcome from %s the loss of the link reaches the next engine', when => {
  const place = new Place()
  place.open()
  place.run(7)
  if (when === 'after') place.close()
  place.worker.outcome([...place.worker.held.keys()][0])
  place.close()
  place.said.length = 0
  place.open()
  expect(place.query()).toEqual([[NAME, 1, 'ended']])
  place.resume(1)
  expect(place.said).toEqual(['1 completed'])
})

test('a run that was still waiting when its link was lost is reported as unstarted', () => {
  const place = new Place(0)
  place.open()
  place.run(7)
  place.close()
  place.open()
  expect(place.query()).toEqual([[NAME, 1, 'returned']])
  place.resume(1)
  expect(place.said).toEqual(['1 unstarted'])
})

test('an unclaimed detached run is aborted, and a late request does not restart it', () => {
  const place = detached()
  place.pass(15_000)
  place.open()
  expect(place.query()).toHaveLength(1)
  expect(place.worker.aborts).toEqual([])
  place.pass(10_000)
  expect(place.worker.aborts).toEqual(['a elsewhere'])
  const before = place.worker.held.size
  place.resume(1)
  expect(place.said).toEqual(['1 lost'])
  expect(place.worker.held.size).toBe(before)
})

test('a cancellation reaches a detached run', () => {
  const place = detached()
  place.world.askOwner = ({ method }) =>
    method === 'owned' ? { owned: false } : { run: { state: 'cancelled' } }
  place.pass(2000)
  expect(place.worker.aborts).toEqual(['a cancelled'])
})
