/** Builds the responses to the `status` and `hosts` calls. */

import { sleep } from '../../../lib/time/try-again.ts'
import type { StatusView } from '../../../model/task/views.ts'
import type { CallResponses } from '../../../model/wire/calls.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { DueRun } from '../../dispatch/due-run.ts'
import type { Workers } from '../../dispatch/workers.ts'
import type { CommandsParts } from '../commands.ts'
import type { QueueParts } from '../forecast/local-queues.ts'
import { mergedStatus } from '../merge-responses.ts'
import type { ProcessIncidents } from '../process-incidents.ts'
import type { HangingRunFinder } from './hanging.ts'

interface NodeStatusParts extends Pick<CommandsParts, 'lifecycle' | 'mesh'> {
  readonly clock: Pick<Clock, 'setTimer'>
  readonly queues: QueueParts
  readonly status: () => StatusView
  readonly standIns: { addCounts(own: StatusView): StatusView }
  readonly workers: () => Pick<Workers<DueRun>, 'hosts' | 'crontabHosts' | 'hasUnnamed' | 'hasHelloFrom'>
  readonly hangingRuns: HangingRunFinder
  readonly incidents: ProcessIncidents
}

/** The instance that runs the engine (instance/roster.ts). */
export interface HostInstance {
  readonly id: string
  readonly startedAt: number
  /** Returns the IDs of the connected standbys. */
  standbys(): readonly string[]
  /** False while the previous scheduler's standbys, or its clients that accept broadcasts, are still expected. */
  readonly isReconnected: () => boolean
  waitBriefly(isDone: () => boolean): Promise<void>
  addStandbys(status: StatusView, schedulers: readonly StatusView[]): StatusView
}

/** The status must be available while the store is slow, even if a count is then too low. */
const COUNT_WAIT_MS_MAX = 500

export class NodeStatus {
  /** Set only on a shared database. */
  instance: HostInstance | undefined
  readonly #parts: NodeStatusParts

  constructor(parts: NodeStatusParts) {
    this.#parts = parts
  }

  /** Returns this node's status without querying other nodes. */
  async own(): Promise<StatusView> {
    const counted = this.#countThrottledTenants()
    if (counted !== undefined) await counted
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
    if (this.instance !== undefined) await this.instance.waitBriefly(this.instance.isReconnected)
    const [own, others = []] = await Promise.all([this.#ofInstance(), this.#parts.mesh()?.others.statuses()])
    const isOtherReconnecting = own.isReconnecting !== true && others.some(each => each.isReconnecting)
    // Callers repeat the query without a pause.
    if (isOtherReconnecting) await this.instance?.waitBriefly(() => false)
    const merged = mergedStatus(isOtherReconnecting ? { ...own, isReconnecting: true } : own, others)
    return this.#parts.standIns.addCounts(this.instance?.addStandbys(merged, [own, ...others]) ?? merged)
  }

  /** Lists the hosts that this engine can send runs to. */
  async hosts(
    handler: string,
    label: string | undefined,
    tasks?: readonly string[],
  ): Promise<CallResponses['hosts']> {
    await this.instance?.waitBriefly(this.instance.isReconnected)
    const isReconnected = this.instance?.isReconnected() !== false
    const workers = this.#parts.workers()
    const { store: self, mesh } = this.#parts.status()
    const members = mesh?.stores ?? []
    const own = members.find(({ store }) => store === self)?.node
    const hasSilentMember = members.some(
      ({ node, state }) => state === 'live' && node !== own && !workers.hasHelloFrom(node),
    )
    // A database's slots belong to no host.
    const { isInDatabase } = this.#parts.lifecycle.context.store.options
    const isHostDown = !isInDatabase && members.some(({ state }) => state !== 'live')
    return {
      hosts: workers.hosts(handler, label),
      isComplete: isReconnected && !hasSilentMember,
      hasUnnamed: workers.hasUnnamed(handler, label),
      ...(tasks && { crontabHosts: workers.crontabHosts(tasks), isHostDown }),
    }
  }

  /** The views of the limits count the tasks of throttled tenants, which may be in an overflow. */
  #countThrottledTenants(): Promise<void> | undefined {
    const { queues, clock } = this.#parts
    const { overflowCounts } = queues.recordCache.backlog
    const read = overflowCounts.track(overflowCounts.isNeeded ? queues.limits.tenantsInViews() : [])
    if (read === undefined) return undefined
    const done = new AbortController()
    void read.then(() => done.abort())
    return sleep(clock, COUNT_WAIT_MS_MAX, done.signal)
  }

  /** An instance can be older than its engine. */
  #ofInstance(): Promise<StatusView> {
    if (this.instance === undefined) return this.own()
    const { id, startedAt, isReconnected } = this.instance
    return this.own().then(own => ({
      ...own,
      instance: id,
      startedAt,
      ...(!isReconnected() && { isReconnecting: true }),
    }))
  }
}
