/** A mesh fixture with the operations and assertions that the voter tests share. */

import { expect } from 'vitest'
import { type FixtureNode, MeshFixture, type MeshFixtureOptions } from '../fixture.ts'

export class VoterFixture extends MeshFixture {
  constructor(size: number, options: MeshFixtureOptions = {}) {
    super(size, { routed: true, ...options })
    this.handle('work')
  }

  /** The voters, as the first running node knows them. */
  get voters(): FixtureNode[] {
    const names = this.up[0]?.engine.mesh?.ranges.voters.nodeSets[0] ?? []
    return this.nodes.filter(({ host }) => names.includes(host.name))
  }

  get leader(): FixtureNode {
    const leader = this.up.find(
      ({ engine, host }) => engine.mesh?.ranges.voters.status()?.leader === host.name,
    )
    expect(leader, 'the Raft leader').toBeDefined()
    return leader as FixtureNode
  }

  async join(zone = ''): Promise<FixtureNode> {
    const join = this.up.map(({ host }) => host.address)
    const node = this.add()
    await this.done(node.start({ join, zone }))
    await this.advance(3000)
    return node
  }

  async drainTogether(...nodes: FixtureNode[]): Promise<void> {
    await this.done(Promise.all(nodes.map(({ api }) => api.drain().then(() => api.closed))), 90_000)
    for (const node of nodes) await node.stop()
  }

  async stopTogether(...nodes: FixtureNode[]): Promise<void> {
    await this.done(Promise.all(nodes.map(({ engine }) => engine.stop(0))), 20_000)
    for (const node of nodes) await node.stop()
  }

  /** Asserts that new exactly-once tasks are accepted, and that each runs once. */
  async expectStrictTasksRun(): Promise<void> {
    const before = this.entered.length
    const tasks = Array.from({ length: 12 }, () => ({ name: 'work', guarantee: 'exactly-once' }) as const)
    await this.done((this.up[0] as FixtureNode).api.schedule(tasks), 20_000)
    await this.advance(1000)
    expect(this.entered.length - before).toBe(tasks.length)
  }

  /** Schedules a task with a rate limit on each of the nodes, and returns the nodes that ran such a task. */
  async nodesThatRunLimitedTasks(nodes = this.up): Promise<FixtureNode[]> {
    const ran = new Set<FixtureNode>()
    const name = `limited-${Math.round(this.now)}`
    for (const node of nodes) node.api.handle(name, () => void ran.add(node), { limit: { rate: '100/s' } })
    await this.advance(1000)
    for (const { api } of nodes) await this.done(api.schedule({ name }), 20_000)
    await this.advance(6000)
    return [...ran]
  }
}
