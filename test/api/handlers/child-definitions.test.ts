import { expect, test } from 'vitest'
import { ChildDefinitions, createTaskDefaults } from '../../../src/api/handlers/child-definitions.ts'
import type { HandlerRun } from '../../../src/api/handlers/run.ts'
import { ByteReader } from '../../../src/lib/bytes.ts'
import { Definition } from '../../../src/model/task/definition.ts'

test('the id of a follow-up task comes from its run, and does not count as generated', () => {
  const defaults = createTaskDefaults('balanced', {
    mintId: () => 'generated',
    idOfKey: () => 'key',
    now: () => 1000,
  })
  const children = new ChildDefinitions(defaults, 'node', {
    call: () => Promise.reject(new Error('no call')),
  })
  const { id, bytes } = children.followUp({ id: 'run', message: {} } as HandlerRun, { name: 'next' }, 0)
  const definition = new Definition(new ByteReader(bytes), bytes.length)
  expect([definition.id, definition.isGenerated]).toEqual([id, false])
})
