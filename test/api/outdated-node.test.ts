import { expect, test } from 'vitest'
import { listed } from '../node/fixture.ts'
import { ClientFixture } from '../support/client-fixture.ts'

test.each([{ queueState: 'queued' }, { failure: 'abc' }, { queueState: 'dead', text: 'x' }] as const)(
  'a client rejects the task list of an older node that ignores a field of %j',
  async filter => {
    const fixture = new ClientFixture()
    await fixture.add()
    fixture.onCall = ({ engine }, call, { method }) => {
      if (method !== 'scan-tasks') engine.answer(call, true, { tasks: [], after: null, cursor: null })
      else
        engine.answer(call, false, {
          name: 'CarillonError',
          code: 'INVALID',
          message: 'unknown method',
          field: 'method',
        })
    }
    await fixture.open()
    await expect(fixture.done(listed(fixture.client.tasks(filter)))).rejects.toThrow(
      'Cannot list tasks by queue state',
    )
  },
)
