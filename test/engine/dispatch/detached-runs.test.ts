/** Tests runs that a closing engine hands over to its successor, as seen by the engine that executes them. */

import { expect, test } from 'vitest'
import { ByteReader, ByteWriter } from '../../../src/lib/bytes.ts'
import { MESSAGE } from '../../../src/model/wire/frame.ts'
import {
  ABORT_REASONS,
  attemptName,
  type Hello,
  type OutcomeMessage,
  readOutcome,
  SHUTDOWN_HANDLE,
  writeRun,
} from '../../../src/model/wire/worker-protocol.ts'
import type { FakeWorker } from './fixture.ts'
import { ForwardingWorld } from './forwarding-world.ts'

const RUN = { taskId: 'a', life: 1, firstLife: true, scheduledAt: 5, attempt: 1, wantsStarted: false }
const NAME = attemptName(RUN)

/** A link that successive engines use, with a worker that accepts every run. */
class Place {
  readonly #world = new ForwardingWorld()
  readonly worker: FakeWorker = this.#world.helperWorker({ work: 10 })
  hello: Hello | undefined
  readonly said: string[] = []

  open(): void {
    this.#world.link.opened(responded => responded())
    this.turn()
  }

  run(handle: number): void {
    this.#say(MESSAGE.runs, out => {
      out.varuint(1)
      writeRun(out, { ...RUN, handle, handler: 0, fence: undefined, priority: 0 }, new Uint8Array(0), 0, 0)
    })
  }

  leave(): void {
    this.#say(MESSAGE.abort, out => {
      out.varuint(SHUTDOWN_HANDLE)
      out.u8(ABORT_REASONS.indexOf('elsewhere'))
    })
  }

  close(): void {
    this.#world.link.closed()
    this.turn()
  }

  pass(ms: number): void {
    this.#world.helper.clock.advance(ms)
    this.turn()
  }

  closing(): void {
    this.#world.forwardedRuns.close()
  }

  #say(type: number, write: (out: ByteWriter) => void): void {
    const out = new ByteWriter()
    write(out)
    this.#world.link.handleMessage(type, new ByteReader(out.take()))
    this.turn()
  }

  turn(): void {
    const { forwardedRuns, helper, link } = this.#world
    helper.dispatcher.flush()
    forwardedRuns.flush()
    this.worker.take()
    const out = new ByteWriter()
    link.takeOutgoing(out)
    const reader = new ByteReader(out.take())
    while (reader.remaining > 0) {
      const type = reader.u8()
      if (type === MESSAGE.hello) this.hello = JSON.parse(reader.utf8(1e6)) as Hello
      else if (type === MESSAGE.outcomes)
        for (let left = reader.varuint(); left > 0; left--) this.#ended(readOutcome(reader))
      else this.said.push(`${reader.varuint()} ${reader.utf8(1e6)}`)
    }
  }

  #ended({ handle, kind }: OutcomeMessage): void {
    this.said.push(`${handle} ${kind}`)
  }
}

function left(): Place {
  const place = new Place()
  place.open()
  place.run(7)
  expect(place.worker.held.size).toBe(1)
  place.leave()
  expect(place.hello?.left).toEqual([NAME])
  place.close()
  return place
}

test('a detached run continues, and its buffered messages reach the next engine in order', () => {
  const place = left()
  const [handle] = place.worker.held.keys()
  place.worker.line(MESSAGE.log, handle as number, '"a line"')
  place.worker.outcome(handle as number)
  place.pass(5000)
  expect(place.said).toEqual([])
  place.open()
  expect(place.hello?.left).toEqual([NAME])
  place.run(1)
  expect(place.said).toEqual(['1 "a line"', '1 completed'])
  expect(place.worker.aborts).toEqual([])
  expect(place.worker.held.size).toBe(0)
})

test('an unclaimed detached run is aborted, and a late request does not restart it', () => {
  const place = left()
  place.pass(15_000)
  place.open()
  expect(place.worker.aborts).toEqual([])
  place.pass(25_000)
  expect(place.worker.aborts).toEqual(['a elsewhere'])
  const before = place.worker.held.size
  place.run(1)
  expect(place.said).toEqual(['1 lost'])
  expect(place.worker.held.size).toBe(before)
})

test('a closing engine does not keep detached runs', () => {
  const place = new Place()
  place.open()
  place.run(7)
  place.closing()
  place.leave()
  expect(place.hello?.left).toBeUndefined()
  place.close()
  expect(place.worker.aborts).toEqual(['a elsewhere'])
})
