import { MessageChannel } from 'node:worker_threads'
import { describe, expect, onTestFinished, test } from 'vitest'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { AppChannel } from '../../../src/adapters/threads/app-channel.ts'
import { MessagePortChannel } from '../../../src/adapters/threads/channels.ts'
import { GatewayClient } from '../../../src/engine/client/gateway-client.ts'
import { AppOutbox } from '../../../src/engine/client/user-channel.ts'
import { Session } from '../../../src/engine/requests/session.ts'
import { ByteReader } from '../../../src/lib/bytes.ts'
import type { EngineEvent } from '../../../src/model/wire/engine-event.ts'
import { JSON_BYTES_MAX, MESSAGE } from '../../../src/model/wire/frame.ts'
import type { WorkerChannel, WorkerChannelEvents } from '../../../src/ports/worker-channel.ts'

const RESULT_BYTES = 100_000
const EVENTS_MAX = 40
const RUN = { type: 'run', run: { result: 'x'.repeat(RESULT_BYTES) } } as unknown as EngineEvent
const nothing = (): void => undefined

type Emit = (event: EngineEvent) => void

function throughSession(channel: WorkerChannel): Emit {
  const host = { requestTurnEnd: nothing, closed: nothing }
  const session = new Session(channel, { takeOutgoing: nothing } as never, host as never)
  session.start()
  return event => {
    session.event(event)
    session.flush()
  }
}

function throughGatewayClient(channel: WorkerChannel): Emit {
  let gateway!: WorkerChannelEvents
  const start = (events: WorkerChannelEvents): void => {
    gateway = events
  }
  const open = () => ({ node: 'a', isHosted: true, channel: { start, send: nothing, close: nothing } })
  const options = { callDeadlineMs: 1000, unansweredMax: 1, unansweredBytesMax: 1, farewellMs: 1000 }
  const host = { open, greet: nothing, stopped: nothing }
  const client = new GatewayClient(new VirtualClock({ wallMs: 0 }), options, host as never)
  client.chooseGateway()
  client.attach(channel)
  return event => {
    const outbox = new AppOutbox()
    outbox.event(event)
    gateway.frame(outbox.out.take())
  }
}

/** The application's end reads only while the test awaits `readAll`. */
function connect(through: (channel: WorkerChannel) => Emit) {
  const { port1, port2 } = new MessageChannel()
  const warnings: string[] = []
  const channel = new AppChannel(port2, EVENTS_MAX * RESULT_BYTES, line => void warnings.push(line))
  onTestFinished(() => channel.close())
  const emit = through(channel)
  let runCount = 0
  let onLastEvent = nothing
  new MessagePortChannel(port1).start({
    frame(bytes) {
      const reader = new ByteReader(bytes)
      if (reader.u8() !== MESSAGE.event) return
      if (JSON.parse(reader.utf8(JSON_BYTES_MAX)).type === 'run') runCount++
      else onLastEvent()
    },
    closed: nothing,
  })
  const finishRuns = (count: number): void => {
    for (let i = 0; i < count; i++) emit(RUN)
  }
  /** Returns the number of `run` events that have arrived so far. */
  const readAll = async (): Promise<number> => {
    await new Promise<void>(resolve => {
      onLastEvent = resolve
      emit({ type: 'clock-jump', byMs: 1 })
    })
    return runCount
  }
  return { channel, warnings, finishRuns, readAll }
}

describe.each([
  ['an engine', throughSession],
  ['a gateway client', throughGatewayClient],
])('%s', (_, through) => {
  test('drops the run events that exceed the limit, warns once, and resumes later', async () => {
    const { channel, warnings, finishRuns, readAll } = connect(through)
    finishRuns(5 * EVENTS_MAX)
    expect(await readAll()).toBe(EVENTS_MAX)
    expect(warnings).toEqual([expect.stringContaining('Listeners miss the "run" and "retry" events')])
    await expect.poll(() => channel.admitEvent('run', 0)).toBe(true)
    finishRuns(1)
    expect(await readAll()).toBe(EVENTS_MAX + 1)
  })
})

test('unread messages of other types do not count towards the limit', () => {
  const { channel, warnings } = connect(throughSession)
  channel.send(new Uint8Array(2 * EVENTS_MAX * RESULT_BYTES))
  for (let i = 0; i < EVENTS_MAX; i++) expect(channel.admitEvent('run', RESULT_BYTES)).toBe(true)
  expect(warnings).toEqual([])
})
