/** A handler file that creates children and follow-ups of every kind. The payload is a prefix for their keys and payloads. */

import { NonRetryableError, type Run } from '../../src/index.ts'

export default async function compose(run: Run<string>): Promise<void> {
  const place = run.payload
  const parts = [1, 2, 3, 4].map(n => ({ name: 'part', payload: { place, n } }))
  const results = await run.all<number>(parts, { concurrency: 2 })
  await run.step('follow up', () => {
    for (const call of [1, 2, 3]) {
      const alert = (kind: string) => ({ name: 'alert', payload: `${place} ${kind} ${call}` })
      run.schedule({ ...alert('key'), key: place })
      run.schedule({ ...alert('id'), id: place, after: 500 })
      run.schedule({ ...alert('debounce'), key: `${place} debounce`, debounce: 500 })
      run.schedule({ ...alert('throttle'), key: `${place} throttle`, throttle: 500 })
    }
  })
  throw new NonRetryableError(`failed after ${results}`)
}
