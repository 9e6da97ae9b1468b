/** A crash that leaves no stored start still counts if a rate limit delays the run's next attempt. */

import { afterEach, expect, test, vi } from 'vitest'
import { Recovery } from '../../../src/engine/runs/crash-recovery.ts'
import { BEGAN_AT, MeshFixture } from './fixture.ts'

let bed: MeshFixture

afterEach(() => bed.stop())

test.each(['queue', 'backlog'])('a run that waits in the %s causes three crashes', async place => {
  bed = new MeshFixture(1)
  await bed.found()
  const node = bed.nodes[0]!
  await bed.done(node.api.schedule({ id: 'x', name: 'deadly' }))
  for (let crashes = 0; crashes < 3; crashes++) {
    if (place === 'backlog') await bed.done(node.api.pauseQueue('deadly', { for: '90s' }))
    node.api.handle('deadly', () => node.crash(), { limit: { rate: '1/2m' } })
    await bed.clock.runUntil(() => bed.up.length === 0, 600_000)
    await bed.restart(node)
    await bed.advance(10_000)
  }
  expect(await bed.call(api => api.runs('x'))).toMatchObject([{ error: { name: 'SetAside' } }])
})

test('a draining backlog does not prevent an isolation, and newer tasks commit no starts', async () => {
  bed = new MeshFixture(1)
  await bed.found()
  const node = bed.nodes[0]!
  const handleMail = () => node.api.handle('mail', () => node.sleep(1500), { limit: { rate: '1/s' } })
  await bed.done(node.api.schedule(Array.from({ length: 120 }, () => ({ name: 'mail' }))))
  await bed.done(node.api.schedule({ id: 'x', name: 'deadly' }))
  for (let crashes = 0; crashes < 3; crashes++) {
    if (crashes === 2) handleMail()
    node.api.handle('deadly', () => node.sleep(5000).then(() => node.crash()))
    await bed.clock.runUntil(() => bed.up.length === 0, 600_000)
    await bed.restart(node)
  }
  handleMail()
  await bed.advance(120_000)
  expect(await bed.call(api => api.runs('x'))).toMatchObject([{ error: { name: 'SetAside' } }])
  using enter = vi.spyOn(Recovery.prototype, 'enter')
  await bed.done(node.api.schedule({ name: 'mail', at: BEGAN_AT }))
  await bed.advance(3000)
  expect(enter).not.toHaveBeenCalled()
})
