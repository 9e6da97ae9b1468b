/** Sends one request per ID, with a bounded number in flight. */

/** The maximum number of requests in flight. */
const CONCURRENT_REQUESTS_MAX = 32

interface Settled<T> {
  readonly id: string
  readonly done?: T
  readonly error?: unknown
}

/** Calls `act` concurrently for different IDs and sequentially for a repeated ID. Yields the results in input order. */
export async function* mapConcurrently<T>(
  ids: Iterable<string> | AsyncIterable<string>,
  act: (id: string) => Promise<T>,
): AsyncGenerator<Settled<T>> {
  const open = new Map<string, Promise<Settled<T>>>()
  for await (const id of ids) {
    while (open.size >= CONCURRENT_REQUESTS_MAX || open.has(id)) yield await takeOldest(open)
    open.set(
      id,
      act(id).then(
        done => ({ id, done }),
        error => ({ id, error }),
      ),
    )
  }
  while (open.size > 0) yield await takeOldest(open)
}

async function takeOldest<T>(open: Map<string, Promise<Settled<T>>>): Promise<Settled<T>> {
  const [id, answer] = open.entries().next().value as [string, Promise<Settled<T>>]
  const known = await answer
  open.delete(id)
  return known
}
