/** Runs an asynchronous action on every item of a list, in batches of bounded size. */

const BATCH_SIZE = 50

export async function inParallel<T>(list: readonly T[], act: (item: T) => Promise<void>): Promise<void> {
  for (let at = 0; at < list.length; at += BATCH_SIZE)
    await Promise.all(list.slice(at, at + BATCH_SIZE).map(act))
}
