import { setImmediate as nextIteration } from 'node:timers/promises'
import { MessageChannel } from 'node:worker_threads'
import { expect, test } from 'vitest'
import { BatchingPortChannel, UNINTERRUPTED_MS_MAX } from '../../../src/adapters/threads/batching-channel.ts'

function open(onFrame: (n: number) => void = () => undefined, hasDueTimer = () => false) {
  const { port1: sender, port2 } = new MessageChannel()
  const channel = new BatchingPortChannel(port2, hasDueTimer)
  const events: Array<number | string> = []
  const closed = new Promise(resolve =>
    channel.start({
      frame([n]) {
        events.push(n)
        onFrame(n)
      },
      closed: () => resolve(events.push('closed')),
    }),
  )
  return { channel, sender, events, closed, send: (n: number) => sender.postMessage(Uint8Array.of(n)) }
}

test('the event loop continues while the sender answers every frame with another one', async () => {
  const { channel, events, send } = open(() => send(0))
  send(0)
  while (events.length === 0) await nextIteration()
  channel.close()
  expect(events.length).toBeLessThan(10)
})

test('the event loop continues again after a period of immediate deliveries', async () => {
  const { channel, events, send } = open(() => {
    // Node.js would deliver 1,000 of these frames in one iteration.
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, UNINTERRUPTED_MS_MAX / 10)
    send(0)
  })
  send(0)
  let mostInOneIteration = 0
  while (events.length < 40) {
    const before = events.length
    await nextIteration()
    mostInOneIteration = Math.max(mostInOneIteration, events.length - before)
  }
  channel.close()
  expect(mostInOneIteration).toBeLessThan(15)
})

test('the event loop continues immediately while a timer is due', async () => {
  const { channel, events, send } = open(
    () => send(0),
    () => true,
  )
  send(0)
  for (let iteration = 0; iteration < 10 || events.length === 0; iteration++) await nextIteration()
  channel.close()
  expect(events.length).toBeLessThan(50)
})

test('waiting frames arrive in order before the closing of the other port', async () => {
  const { sender, events, closed, send } = open()
  for (const n of [1, 2, 3]) send(n)
  sender.close()
  await closed
  expect(events).toEqual([1, 2, 3, 'closed'])
})

test('closing the channel discards the waiting frames', async () => {
  const { channel, events, closed, send } = open(n => n === 2 && channel.close())
  for (const n of [1, 2, 3]) send(n)
  await closed
  await nextIteration()
  expect(events).toEqual([1, 2, 'closed'])
})
