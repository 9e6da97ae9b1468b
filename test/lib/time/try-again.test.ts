import { expect, test } from 'vitest'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { LongPolls } from '../../../src/lib/long-poll.ts'
import { backoffMs, sleep, tryAgain, waitUntil } from '../../../src/lib/time/try-again.ts'

/** Returns the promise's value or error message, and the elapsed virtual time. */
async function timed(begin: (clock: VirtualClock) => Promise<unknown>): Promise<[unknown, number]> {
  const clock = new VirtualClock()
  const from = clock.monotonic()
  const ended = begin(clock)
    .catch((error: Error) => error.message)
    .then((end): [unknown, number] => [end, clock.monotonic() - from])
  await clock.advanceBy(60_000)
  return ended
}

test('backoff doubles up to the maximum, and jitter subtracts up to half', () => {
  const backoff = { firstMs: 100, maxMs: 500 }
  expect([0, 1, 2, 3, 5000].map(pauses => backoffMs(backoff, pauses))).toEqual([100, 200, 400, 500, 500])
  expect([0, 0.5].map(chance => backoffMs(backoff, 1, chance))).toEqual([100, 150])
})

test('a sleep ends at its time, or when its signal aborts', async () => {
  expect(await timed(clock => sleep(clock, 300))).toEqual([undefined, 300])
  expect(await timed(clock => sleep(clock, 300, AbortSignal.abort()))).toEqual([undefined, 0])
  const aborted = timed(clock => {
    const over = new AbortController()
    clock.setTimer(50, () => over.abort())
    return sleep(clock, 300, over.signal)
  })
  expect(await aborted).toEqual([undefined, 50])
})

test('waitUntil ends at the first successful poll or at the timeout', async () => {
  let looks = 0
  const patience = { pauseMs: 100, forMs: 250 }
  expect(await timed(clock => waitUntil(clock, () => ++looks === 2, patience))).toEqual([undefined, 100])
  expect(await timed(clock => waitUntil(clock, async () => false, patience))).toEqual([undefined, 250])
})

test('transient errors are retried until the timeout, and only the first is reported', async () => {
  const told: string[] = []
  const failing = (errors: string[]) =>
    timed(clock =>
      tryAgain(clock, async () => (errors.length > 0 ? Promise.reject(new Error(errors.shift())) : 'done'), {
        ...{ pauseMs: 100, forMs: 200 },
        isTransient: error => (error as Error).message !== 'fatal',
        onFirstRetry: ({ message }) => told.push(message),
      }),
    )
  expect(await failing(['a', 'b'])).toEqual(['done', 200])
  expect(await failing(['c', 'd', 'e', 'f'])).toEqual(['e', 200])
  expect(await failing(['fatal'])).toEqual(['fatal', 0])
  expect(told).toEqual(['a', 'c'])
})

test('a long poll ends on a matching event or at its timeout, capped at 5 s', async () => {
  const polled = (waitMs: number, news: string) =>
    timed(clock => {
      const polls = new LongPolls<string>(clock)
      clock.setTimer(100, () => polls.notify(news))
      return polls.wait(
        waitMs,
        each => each === 'mine',
        () => polls.size,
      )
    })
  expect(await polled(300, 'mine')).toEqual([0, 100])
  expect(await polled(300, 'other')).toEqual([0, 300])
  expect(await polled(1e9, 'other')).toEqual([0, 5000])
})
