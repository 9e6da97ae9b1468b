/** Builds the response to a `status` call. */

import type { StatusView } from '../../model/task/views.ts'
import type { CommandsParts } from './commands.ts'
import type { HangingRunFinder } from './hanging.ts'
import { mergedStatus } from './merge-responses.ts'
import type { ProcessIncidents } from './process-incidents.ts'

interface NodeStatusParts extends Pick<CommandsParts, 'lifecycle' | 'mesh'> {
  readonly status: () => StatusView
  readonly standIns: { addCounts(own: StatusView): StatusView }
  readonly hangingRuns: HangingRunFinder
  readonly incidents: ProcessIncidents
}

/** The instance that runs the engine (instance/roster.ts). */
export interface HostInstance {
  readonly id: string
  readonly startedAt: number
  /** Returns the IDs of the connected standbys. */
  standbys(): readonly string[]
  /** Waits briefly for the previous scheduler's standbys. Resolves to false if some are still expected. */
  reconnected(): Promise<boolean>
  addStandbys(status: StatusView, schedulers: readonly StatusView[]): StatusView
}

export class NodeStatus {
  /** Set only on a shared database. */
  instance: HostInstance | undefined
  readonly #parts: NodeStatusParts

  constructor(parts: NodeStatusParts) {
    this.#parts = parts
  }

  /** Returns this node's status without querying other nodes. */
  async own(): Promise<StatusView> {
    const hanging = await this.#parts.hangingRuns.find()
    const incidents = this.#parts.incidents.all
    return {
      ...this.#parts.status(),
      ...(incidents.length > 0 && { incidents }),
      hanging,
      held: this.#parts.lifecycle.steps.held.views(),
    }
  }

  /** Merges the statuses of all reachable nodes, unless `isOwn` is true. */
  async read(isOwn: boolean): Promise<StatusView> {
    if (isOwn) return this.#ofInstance()
    const isReconnecting = this.instance !== undefined && !(await this.instance.reconnected())
    const [own, others = []] = await Promise.all([this.#ofInstance(), this.#parts.mesh()?.others.statuses()])
    const merged = mergedStatus(isReconnecting ? { ...own, isReconnecting } : own, others)
    return this.#parts.standIns.addCounts(this.instance?.addStandbys(merged, [own, ...others]) ?? merged)
  }

  /** An instance can be older than its engine. */
  #ofInstance(): Promise<StatusView> {
    if (this.instance === undefined) return this.own()
    const { id, startedAt } = this.instance
    return this.own().then(own => ({ ...own, instance: id, startedAt }))
  }
}
