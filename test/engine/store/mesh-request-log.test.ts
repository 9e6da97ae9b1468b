import { expect, test } from 'vitest'
import { CALLER_ENTRIES_MIN, MeshRequestLog } from '../../../src/engine/store/mesh-request-log.ts'

const COUNT = 3 * CALLER_ENTRIES_MIN

test.each([undefined, 'exists'])(
  "a full log rejects retries of a busy caller's oldest requests, also after a restart (response: %s)",
  answer => {
    const log = new MeshRequestLog(60_000, 0)
    log.learn('quiet', 0, 1, answer, { range: 2, actor: 0, n: 1 })
    // Alternating ranges prevent the requests from sharing a span.
    for (let n = 0; n < COUNT; n++) log.learn('busy', n, 1, answer, { range: n % 2, actor: 0, n: n + 1 })
    log.sweep(2)
    const restarted = new MeshRequestLog(60_000, 0)
    for (const op of log.takeOps(1, 2)) if (op.type === 'put') restarted.loadStoredBatch(1, op.value, 2)
    for (const each of [log, restarted]) {
      const oldestKept = COUNT - CALLER_ENTRIES_MIN
      expect(() => each.find('busy', oldestKept - 1, 1, 2)).toThrow(/too old/)
      expect(each.find('busy', oldestKept, 1, 2)).toMatchObject({ answer })
      expect(each.find('busy', COUNT, 1, 2)).toBeUndefined()
      expect(each.find('quiet', 0, 1, 2)).toMatchObject({ answer })
    }
  },
)
