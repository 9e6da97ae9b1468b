/** The text that logs and alerts use for dead tasks that `keep.deadLetters` has discarded. */

export function discardedText({ count, limit }: { readonly count: number; readonly limit: number }): string {
  const what = count === 1 ? '1 dead letter was' : `${count} dead letters were`
  return `${what} discarded, because keep.deadLetters is ${limit}. Raise the limit, or retry failed tasks sooner`
}
