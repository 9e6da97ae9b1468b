/** A handler file that schedules a debounced follow-up twice. The payload is the follow-up's key. */

import type { Run } from '../../src/index.ts'

export default function check(run: Run<string>): void {
  for (const call of [1, 2])
    run.schedule({ name: 'alert', key: run.payload, payload: `${run.payload} ${call}`, debounce: 300 })
}
