/** A concurrency limiter that works like `p-limit`, including its effect on stacks and async contexts. */

export function createLimiter(max: number): <T>(work: () => Promise<T>) => Promise<T> {
  const waiting: Array<() => void> = []
  let active = 0
  const startNext = (): void => {
    if (active >= max || waiting.length === 0) return
    active++
    waiting.shift()?.()
  }
  return work =>
    new Promise(resolve => {
      void new Promise<void>(start => waiting.push(start)).then(async () => {
        const result = work()
        resolve(result)
        await result.catch(() => undefined)
        active--
        startNext()
      })
      startNext()
    })
}
