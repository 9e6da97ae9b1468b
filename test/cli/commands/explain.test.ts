import { expect, test } from 'vitest'
import type { Explanation } from '../../../src/model/task/views.ts'
import { carillon, FakeNode, NOW } from '../fake-node.ts'

const LOST = '12D3KooWabcdefghQk3vXz8T'
const OTHER = '12D3KooWabcdefgh7hTqLm2P'

class Told extends FakeNode {
  override async explain(): Promise<Explanation> {
    const attempt = { endedAt: NOW + 9000, latenessMs: 1940, error: 'gone' }
    return {
      ...{ task: 'nightly', name: 'report', at: NOW, verdict: 'ran', run: null, nextAt: null },
      reasons: [{ code: 'completed', text: 'it completed at 2026-11-27T12:00:09.123Z, after 2 attempts' }],
      attempts: [
        { ...attempt, attempt: 1, node: LOST, worker: 'web-1:812:x', startedAt: NOW, end: 'lost' },
        { ...attempt, attempt: 2, node: OTHER, worker: '', startedAt: NOW + 5000, end: 'completed' },
      ],
      owner: OTHER,
      ownerThen: LOST,
    }
  }
}

test('explain shows all times in one time zone and abbreviates node ids', async () => {
  const { out } = await carillon(['explain', 'nightly'], { node: new Told(), zone: 'Asia/Kolkata' })
  expect(out.split('\n')).toEqual([
    'nightly, 2026-11-27 17:30:00: ran',
    '  it completed at 2026-11-27 17:30:09, after 2 attempts',
    '',
    'TRY  STARTED              LATE  END        NODE      WORKER       ERROR',
    '  1  2026-11-27 17:30:00  1.9s  lost       Qk3vXz8T  web-1:812:x  gone',
    '  2  2026-11-27 17:30:05  1.9s  completed  7hTqLm2P               gone',
    '',
    'Node Qk3vXz8T was responsible for the task at that time. Node 7hTqLm2P is responsible now.',
    '',
  ])
})
