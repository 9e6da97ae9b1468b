/**
 * A new owner preserves the order of calls that were sent before it acquired the range (engine/requests/call-order.ts).
 */

import { afterEach, expect, test } from 'vitest'
import { PeerLink } from '../../../src/engine/mesh/peers/links.ts'
import type { TaskRequest } from '../../../src/engine/requests/request-router.ts'
import { channelPair } from '../../support/channel-pair.ts'
import { type FixtureNode, MeshFixture } from './fixture.ts'

let bed: MeshFixture

afterEach(() => bed.stop())

/** Opens a session with the node, as another engine would. */
function linkTo({ engine }: FixtureNode): PeerLink {
  const [near, far] = channelPair()
  engine.attach(far, { engine: 'near', remote: true })
  const host = { requestTurnEnd: () => undefined, closed: () => undefined, failed: () => undefined }
  const link = new PeerLink('near', near, { callsMax: 100, bytesMax: 1e6 }, host, undefined)
  link.start()
  return link
}

test('calls after a rejected change are rejected until the sender has seen that rejection', async () => {
  bed = new MeshFixture(3)
  bed.handle('work')
  await bed.found()
  await bed.call(api => api.schedule({ id: 'kept', name: 'work', after: 600_000 }))
  const owner = bed.ownerOf('kept')
  const links = bed.up.filter(node => node !== owner).map(node => ({ node, link: linkTo(node), n: 0 }))
  const ask = async (of: (typeof links)[number], method: 'pause' | 'task', round = 0): Promise<string> => {
    const request = { method, id: 'kept', caller: '0011223344556677', n: ++of.n, madeAt: bed.clock.now() }
    let told = 'nothing'
    const asker = {
      answered: (json: string) => (told = json),
      refused: ({ code }: { code: string }) => (told = code),
      lost: () => (told = 'lost'),
      scheduled: () => undefined,
    }
    of.link.call(request as TaskRequest, asker, round)
    of.link.flush()
    await bed.advance(1000)
    return told
  }
  for (const each of links) expect(await ask(each, 'pause')).toBe('NOT_OWNER')
  owner.crash()
  await bed.settled()
  const heir = bed.ownerOf('kept')
  const each = links.find(({ node }) => node === heir) as (typeof links)[number]
  expect(await ask(each, 'task')).toBe('NOT_OWNER')
  expect(await ask(each, 'pause')).toBe('NOT_OWNER')
  expect(await ask(each, 'pause', 1)).toContain('"paused":true')
  expect(await ask(each, 'task', 1)).toContain('"state":"paused"')
})

test('malformed data in a call from another node is rejected without stopping the engine', async () => {
  bed = new MeshFixture(3)
  await bed.found()
  const link = linkTo(bed.ownerOf('t'))
  const codes: string[] = []
  for (const request of [
    { method: 'step-report', id: 't', steps: 'AA==', cleanUp: 'AA==', retryRound: 0, isRolledBack: true },
    { method: 'run-notes', notes: [], runs: [null] },
  ])
    link.call(request, {
      answered: () => undefined,
      lost: () => undefined,
      refused: ({ code }) => codes.push(code),
    })
  link.flush()
  await bed.advance(1000)
  expect(codes).toEqual(['INVALID', 'INVALID'])
  expect(bed.failures).toEqual([])
})
