/** Two owners have created the same task. The runs of the losing generation belong to the run history on every replica. */

import { expect, onTestFinished, test } from 'vitest'
import { type FixtureNode, MeshFixture } from '../fixture.ts'

test.each(['active', 'cancelled'])(
  'every node lists the runs of a generation that loses to one that is %s',
  async state => {
    const bed = new MeshFixture(2, { routed: true, replicas: 2 })
    onTestFinished(() => bed.stop())
    bed.handle('work')
    await bed.found()
    await bed.advance(10_000)
    const [loser, winner] = bed.nodes as [FixtureNode, FixtureNode]
    bed.switch.partition([loser.host], [winner.host])
    await bed.advance(10_000)
    await bed.done(loser.api.schedule({ id: 't', name: 'work' }), 20_000)
    await bed.advance(1000)
    await bed.done(winner.api.schedule({ id: 't', name: 'work', after: '1h' }), 20_000)
    if (state === 'cancelled') await bed.done(winner.api.cancel('t'), 20_000)
    bed.switch.heal()
    await bed.settled()
    await bed.advance(10_000)
    // Each node must answer from its own history.
    bed.switch.partition([loser.host], [winner.host])
    await bed.advance(20_000)
    for (const node of bed.nodes) expect(await bed.done(completedTasks(node), 20_000)).toEqual(['t'])
  },
)

async function completedTasks({ api }: FixtureNode): Promise<string[]> {
  const tasks: string[] = []
  for await (const { task } of api.runs({ state: 'completed' })) tasks.push(task)
  return tasks
}
