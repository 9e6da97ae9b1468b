import { setImmediate } from 'node:timers/promises'
import { expect, test, vi } from 'vitest'
import { SeededRandom } from '../../../../sim/seeded-random.ts'
import { PlainTasks } from '../../../../src/engine/requests/inbox/plain-tasks.ts'

const GENERATED_ID = '0m5d4sdb4000_00pkjq2c8'

test('a call waits for the commit of a task that left the inbox during the lookup', async () => {
  const commit = Promise.withResolvers<void>()
  const reader = new PlainTasks({
    random: new SeededRandom('inbox'),
    ownership: () => ({ owns: () => true }),
    store: {
      rangeOf: () => 0,
      lastGenerationOf: () => undefined,
      load: async () => [{ id: GENERATED_ID }],
      whenCommitDecided: () => commit.promise,
    },
  } as unknown as ConstructorParameters<typeof PlainTasks>[0])
  const answer = vi.fn()
  const answered = reader.waitFor(GENERATED_ID)?.then(answer)
  await setImmediate()
  expect(answer).not.toHaveBeenCalled()
  commit.resolve()
  await answered
  expect(answer).toHaveBeenCalled()
})
