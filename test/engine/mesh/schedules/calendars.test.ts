/** A node must follow the calendars even if it has used none, because an edit can affect the tasks in its storage. */

import { expect, onTestFinished, test } from 'vitest'
import { MeshFixture } from '../fixture.ts'

test('a new member subscribes to the calendars only if the mesh has any', async () => {
  const bed = new MeshFixture(1, { routed: true })
  onTestFinished(() => bed.stop())
  await bed.found()
  const join = async (): Promise<boolean> => {
    const node = bed.add()
    await bed.restart(node)
    await bed.advance(10_000)
    // Without a subscription, this call only starts one.
    return node.engine.execution.calendars.known() !== undefined
  }
  expect(await join()).toBe(false)
  await bed.call(node => node.calendars.set('closed', { dates: '2030-12-25' }))
  expect(await join()).toBe(true)
})
