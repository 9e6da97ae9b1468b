import { expect, test } from 'vitest'
import { followUpsOf } from '../../../../src/engine/mesh/ranges/follow-ups.ts'
import type { LiveRecord } from '../../../../src/engine/runs/live-run.ts'
import { ByteReader } from '../../../../src/lib/bytes.ts'
import { Definition } from '../../../../src/model/task/definition.ts'
import { writeNotice } from '../../../../src/model/task/steps/notices.ts'
import { definitionOf, recordOf } from '../../../support/tasks.ts'

test('the cancel of a child task is not delivered before the task itself', () => {
  const bytes = writeNotice('cancel', 'run/c0.1.1', 'run/c0.1.1', 1000)
  const notice = recordOf(new Definition(new ByteReader(bytes), bytes.length)) as LiveRecord
  const child = recordOf(definitionOf({ id: 'run/c0.1.1' })) as LiveRecord
  let waiting = [child, notice]
  const store = { rangeOf: () => 5, outboxRecord: (_range, id) => waiting.find(record => record.id === id) }
  const delivered = (): string[] => followUpsOf(waiting, store, () => true).map(({ id }) => id)
  expect(delivered()).toEqual([child.id])
  waiting = [notice]
  expect(delivered()).toEqual([notice.id])
})
