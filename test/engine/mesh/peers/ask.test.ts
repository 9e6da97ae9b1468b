import { expect, test } from 'vitest'
import { VirtualClock } from '../../../../sim/virtual-clock.ts'
import { askAll } from '../../../../src/engine/mesh/peers/ask.ts'
import { OtherNodes } from '../../../../src/engine/mesh/peers/fan-out.ts'
import { InternalCalls } from '../../../../src/engine/mesh/peers/internal-calls.ts'
import type { LinkResponder } from '../../../../src/engine/mesh/peers/links.ts'
import { CarillonError } from '../../../../src/errors.ts'

const BEHAVIOURS: Record<string, (responder: LinkResponder) => void> = {
  healthy: ({ answered }) => answered('{"missing":[],"task":null,"runs":[]}'),
  malformed: ({ answered }) => answered('{"missing":7}'),
  failing: ({ refused }) => refused(new CarillonError('STORE_FAILED', 'The disk failed.')),
  lost: ({ lost }) => lost(),
  slow: () => undefined,
  full: () => undefined,
}
const REQUEST = { method: 'audit-offer', positions: [] } as const

function createPeers() {
  const clock = new VirtualClock()
  const link = (node: string) =>
    BEHAVIOURS[node] && {
      isFullForQueries: node === 'full',
      forget: () => undefined,
      call: (_: unknown, responder: LinkResponder) => clock.defer(() => BEHAVIOURS[node](responder)),
    }
  return { clock, link }
}

test('askAll accounts for every node', async () => {
  const peers = createPeers()
  const asking = askAll(peers, [...Object.keys(BEHAVIOURS), 'disconnected'], REQUEST, 100)
  await peers.clock.advanceBy(100)
  expect(await asking).toEqual({
    responses: new Map([['healthy', expect.objectContaining({ missing: [] })]]),
    unreachable: ['malformed', 'lost', 'slow', 'full', 'disconnected'],
    rejected: ['failing'],
  })
})

test.each([
  ['healthy', true],
  ['malformed', false],
])("a %s replica's response proves that a task is absent: %s", async (node, isWhole) => {
  const peers = createPeers()
  const view = () => ({ stores: [{ node, store: node, state: 'live' }] })
  const asking = new OtherNodes({
    ...peers,
    view,
    self: 'self',
    replicas: () => [node],
    mayLack: () => false,
  }).known('t')
  await peers.clock.advanceBy(100)
  expect(await asking).toMatchObject({ isWhole })
})

test("a malformed response from a task's owner rejects the engine's own call", async () => {
  const calls = new InternalCalls(
    {},
    { internalCall: (caller, call) => caller.answerText(call, '{"ids":null}') },
  )
  await expect(calls.ask({ method: 'outbox', id: 't', ids: [] })).rejects.toMatchObject({
    code: 'UNREACHABLE',
  })
})
