/** New members lose the only member that knows whether the mesh is frozen. */

import { expect, onTestFinished, test, vi } from 'vitest'
import { Freeze } from '../../../src/engine/requests/controls/freeze.ts'
import { type FixtureNode, MeshFixture } from './fixture.ts'

test.each(['that member', 'a thaw', 'that member, after a restart'])(
  'new members with an unknown freeze state start no runs and report why (resolved by %s)',
  async end => {
    const bed = new MeshFixture(1, { routed: true })
    onTestFinished(() => bed.stop())
    await bed.found()
    const founder = bed.nodes[0] as FixtureNode
    // Keep the freeze state from reaching the new members.
    const word = vi.spyOn(Freeze.prototype, 'word', 'get').mockReturnValue({ freeze: 'unheard' })
    onTestFinished(() => word.mockRestore())
    const joined = [bed.add(), bed.add()]
    bed.handle('work')
    for (const node of joined) await bed.restart(node)
    await bed.advance(30_000)
    founder.crash()
    word.mockRestore()
    if (end.endsWith('restart'))
      for (const node of joined) {
        node.crash()
        await bed.restart(node)
      }
    await bed.advance(30_000)
    const tasks = Array.from({ length: 20 }, (_, i) => ({ id: `t${i}`, name: 'work' }))
    await bed.call(node => node.schedule(tasks))
    await bed.advance(120_000)
    expect(bed.entered).toEqual([])
    const refusals = async (): Promise<unknown> => (await bed.call(node => node.status())).mesh?.refusals
    const text = expect.stringMatching(/is not starting runs\. A new node must first ask .*`carillon thaw`/)
    expect(await refusals()).toEqual(joined.map(() => ({ code: 'FREEZE_UNHEARD', line: text })))
    expect(await bed.call(node => node.explain('t0'))).toMatchObject({
      verdict: 'waiting',
      reasons: expect.arrayContaining([{ code: 'frozen', text }]),
    })
    if (end !== 'a thaw') await bed.restart(founder)
    else expect(await bed.call(node => node.thaw())).toMatchObject({ thawed: true })
    await bed.advance(30_000)
    expect(bed.entered).toHaveLength(20)
    expect(await refusals()).toEqual([])
    // The answer is stored too.
    founder.crash()
    for (const node of joined) {
      node.crash()
      await bed.restart(node)
    }
    await bed.advance(10_000)
    expect(await refusals()).toEqual([])
  },
)

test('a new member that crashes at its admission starts no runs until it knows the freeze state', async () => {
  const bed = new MeshFixture(1, { routed: true })
  onTestFinished(() => bed.stop())
  bed.handle('work')
  await bed.found()
  const founder = bed.nodes[0] as FixtureNode
  await bed.done(founder.api.freeze({ for: '1h' }))
  const node = bed.add()
  // The crash follows the sync of the admission.
  const joined = vi.spyOn(Freeze.prototype, 'joined').mockImplementationOnce(() => node.crash())
  onTestFinished(() => joined.mockRestore())
  void node.start({ join: [founder.host.address] })
  await bed.advance(5000)
  expect(node.isUp).toBe(false)
  founder.crash()
  await bed.restart(node)
  await bed.advance(60_000)
  await bed.call(api => api.schedule({ name: 'work' }))
  await bed.advance(30_000)
  expect(bed.entered).toEqual([])
})
