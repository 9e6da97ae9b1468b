/** Performs the routine operations and injects the faults of an instance simulation, one at a time. */

import type { LocalNode } from '../../src/api/local-node.ts'
import { pickOf } from '../seeded-random.ts'
import { checkOutage, FATAL_HANDLER } from './checkers.ts'
import type { Interruption } from './database-server.ts'
import type { Fleet } from './fleet.ts'
import type { Fault, InstancesPorts } from './history.ts'
import { INJECTED_FAILURE, type InstanceProcess } from './instance-process.ts'
import type { InstancesPlan, Operation } from './plan.ts'

/** Long enough for every handler. */
const GRACE_MS = 60_000
/** How long the effects of a fault may last after the fault has ended. */
const RECOVERY_MS = 20_000
/** A stall of this length costs no instance its attempts. */
const HARMLESS_STALL_MS = 3500
const POISON_MS_MAX = 15 * 60_000

export class Operator {
  readonly #ports: InstancesPorts
  readonly #fleet: Fleet
  readonly #plan: InstancesPlan

  constructor(ports: InstancesPorts, fleet: Fleet, plan: InstancesPlan) {
    this.#ports = ports
    this.#fleet = fleet
    this.#plan = plan
  }

  async perform(operation: Operation): Promise<void> {
    const { history, trace } = this.#ports
    if (this.#plan.hasBacklog === true)
      this.#fleet.application.addBacklog(this.#fleet.client, this.#plan.schedulers)
    await this.#pause([2000, 3500])
    this.#fleet.startLongWork()
    await history.sleep(500)
    this.#fleet.burst(this.#pick([200, 800]))
    await history.sleep(100)
    trace.note(`--- ${operation}`)
    history.count(`operation ${operation}`)
    history.recordMax('max backlog at an operation', this.#fleet.backlogSize)
    await this.#operations[operation]()
    await this.#fleet.growTo(this.#plan.nodes)
    await this.#fleet.settle()
  }

  readonly #operations: Readonly<Record<Operation, () => Promise<unknown>>> = {
    deploy: () => this.#deploy(),
    scale: () => this.#scale(),
    'replace-scheduler': () => this.#fleet.add().then(() => this.#close([this.#scheduler])),
    'close-together': () => this.#fleet.add().then(() => this.#close(this.#fleet.nodes.slice(0, -1))),
    'restart-all': () => this.#restartAll(),
    drain: () => this.#drain(),
    'kill-scheduler': () => this.#kill([this.#scheduler]),
    'kill-standby': () => this.#kill([this.#standby]),
    'kill-all': () => this.#kill(this.#fleet.nodes),
    'power-cut': () => this.#kill(this.#pick([[this.#scheduler], [this.#standby], this.#fleet.nodes]), true),
    'stall-scheduler': () => this.#stall(this.#scheduler),
    'stall-standby': () => this.#stall(this.#standby),
    'cut-off': () => this.#cutOff(this.#pick([this.#scheduler, this.#standby])),
    'fail-engine': () => this.#failEngine(),
    outage: () => this.#withoutMoves('an outage', () => this.#fault([], () => this.#outage('refused', 0))),
    silence: () =>
      this.#withoutMoves('a silent database', () => this.#fault([], () => this.#outage('silent', 0))),
    'lose-writes': () => this.#fault([], () => this.#outage('refused', this.#pick([50, 2000]))),
    'lose-messages': () => this.#fault([], () => this.#loseMessages()),
    'close-abruptly': () => this.#closeAbruptly(),
    'close-in-outage': () => this.#closeInOutage(),
    'kill-in-handover': () => this.#killInHandover(),
    poison: () => this.#poison(),
  }

  // --- Routine operations

  async #deploy(): Promise<void> {
    for (const node of this.#fleet.nodes) {
      await this.#fleet.add()
      await this.#close([node])
    }
  }

  #scale(): Promise<void> {
    const fleet = this.#fleet
    return this.#withoutMoves('scaling', async () => {
      await fleet.growTo(this.#plan.nodes + this.#pick([2, 8]))
      await this.#pause([0, 3000])
      await this.#close(fleet.nodes.filter(({ isScheduler }) => !isScheduler))
    })
  }

  /** The client's calls and the due runs wait while no node is up, but nothing may be lost or repeated. */
  async #restartAll(): Promise<void> {
    const { history } = this.#ports
    const downtime = history.begin()
    history.downtimes.push(downtime)
    await this.#close(this.#fleet.nodes)
    await this.#fleet.growTo(this.#plan.nodes)
    downtime.until = history.now
  }

  async #drain(): Promise<void> {
    const node = this.#pick(this.#fleet.nodes)
    await this.#fleet.add()
    await this.#pause([1500])
    node.closing.abort()
    const { history } = this.#ports
    const shutdown = node.beginShutdown()
    await history.within(
      GRACE_MS,
      `draining ${node.name}`,
      node.process.run(() => (node.api as LocalNode).drain()),
    )
    shutdown.until = history.now
    await node.close(GRACE_MS)
  }

  async #close(nodes: readonly InstanceProcess[], graceMs = GRACE_MS): Promise<void> {
    const { history, random } = this.#ports
    const spreadMs = this.#pick([0, 100, 1000])
    this.#fleet.burst(spreadMs + 500)
    await Promise.all(
      nodes.map(node => history.sleep(100 + random.float() * spreadMs).then(() => node.close(graceMs))),
    )
  }

  async #withoutMoves(what: string, act: () => Promise<void>): Promise<void> {
    const { server } = this.#fleet
    const { moveCount } = server
    await act()
    if (server.moveCount > moveCount) this.#ports.history.fail('slots', `${what} moved a slot`)
  }

  // --- Faults

  /** `targets` are the nodes that the fault hits. Without any, it hits the database. */
  async #fault(
    victims: readonly InstanceProcess[],
    inject: () => Promise<unknown>,
    targets = victims,
  ): Promise<void> {
    const { history, trace } = this.#ports
    const fault = {
      ...history.begin(),
      victims: victims.map(({ name }) => name),
      part: this.#partOf(targets),
    }
    history.injectedFaults.push(fault)
    await inject()
    trace.note('the fault ends')
    await this.#fleet.growTo(this.#plan.nodes)
    await history.sleep(RECOVERY_MS)
    fault.until = history.now
  }

  #partOf(targets: readonly InstanceProcess[]): Fault['part'] {
    const { nodes, server } = this.#fleet
    if (targets.length === 0) return 'database'
    if (nodes.every(node => targets.includes(node))) return 'all nodes'
    const holders = [...server.slots.values()].map(({ connection }) => connection)
    return targets.some(({ connection }) => holders.includes(connection)) ? 'scheduler' : 'standby'
  }

  #kill(nodes: readonly InstanceProcess[], isPowerCut = false): Promise<void> {
    return this.#fault(nodes, () => {
      for (const node of nodes) node.exit(isPowerCut)
      return this.#pause([100, 5000])
    })
  }

  #stall(node: InstanceProcess): Promise<void> {
    const ms = this.#pick([HARMLESS_STALL_MS, 5000 + this.#ports.random.float() * 5000, 20_000])
    this.#ports.trace.note(`${node.name} stalls`)
    return this.#fault(ms > HARMLESS_STALL_MS ? [node] : [], async () => {
      node.process.stop(true)
      await this.#pause([ms])
      node.process.stop(false)
    }, [node])
  }

  #cutOff(node: InstanceProcess): Promise<void> {
    const how = this.#interruption
    this.#ports.trace.note(`${node.name} is cut off (${how})`)
    return this.#fault([node], async () => {
      node.connection.interrupt(how)
      await this.#pause([300, 3000, 20_000])
      node.connection.restore()
    })
  }

  #failEngine(): Promise<void> {
    const node = this.#scheduler
    return this.#fault([], async () => {
      await node.process.run(async () => node.instance?.engine?.failed(INJECTED_FAILURE))
      if (this.#pick([false, false, true])) await node.close(GRACE_MS)
    }, [node])
  }

  /** A server that refuses connections has crashed. The processes then reconnect at different times. */
  async #outage(how: Interruption, lagMs: number): Promise<void> {
    const { history, trace } = this.#ports
    const { server } = this.#fleet
    trace.note(`the database is down (${how})`)
    for (const connection of server.connections) connection.interrupt(how)
    if (how === 'refused') server.crash(lagMs)
    const from = history.now
    await this.#pause(how === 'silent' ? [10_000, 25_000] : [200, 3000, 25_000])
    checkOutage(history, { from, until: history.now }, how === 'silent')
    if (how === 'refused') server.startedAt = history.now
    await Promise.all(server.connections.map(each => this.#pause([0, 300, 1500]).then(() => each.restore())))
  }

  async #loseMessages(): Promise<void> {
    this.#fleet.server.messageLossRate = 0.3
    await this.#pause([50, 200])
    this.#fleet.server.messageLossRate = 0
  }

  #closeAbruptly(): Promise<void> {
    const nodes = this.#pick([[this.#scheduler], [this.#standby], this.#fleet.nodes])
    return this.#fault(nodes, () => this.#close(nodes, 0))
  }

  #closeInOutage(): Promise<void> {
    const node = this.#pick([this.#scheduler, this.#standby])
    return this.#fault([node], async () => {
      const closed = this.#pause([0, 400, 6000]).then(() => node.close(this.#pick([0, 2000])))
      await this.#pause([0, 350])
      node.connection.interrupt(this.#interruption)
      await closed
    })
  }

  /** Kills or closes the successor while its engine starts. */
  async #killInHandover(): Promise<void> {
    const { history, random } = this.#ports
    const { server } = this.#fleet
    await this.#fleet.add()
    const scheduler = this.#scheduler
    const [slot = 1] = [...server.slots].find(([, row]) => row.connection === scheduler.connection) ?? []
    const successor = (): InstanceProcess[] =>
      this.#fleet.nodes.filter(({ connection }) => connection === server.slots.get(slot)?.connection)
    const closed = scheduler.close(GRACE_MS)
    await history.within(
      GRACE_MS,
      'the handover',
      history.until(() => successor().length > 0, 5),
    )
    await history.sleep(random.float() * 60 * this.#plan.latencyMs)
    const nodes = successor()
    await (this.#pick([true, false]) ? this.#kill(nodes) : this.#fault(nodes, async () => nodes[0]?.close(0)))
    await closed
  }

  /** Schedules a task that crashes every process that runs it, and waits until the task has failed. */
  async #poison(): Promise<void> {
    const { history } = this.#ports
    const fleet = this.#fleet
    const { client } = fleet
    fleet.hasTraffic = false
    fleet.onCrash = node => void this.#kill([node])
    await history.sleep(RECOVERY_MS)
    const task = fleet.application.schedule(client, FATAL_HANDLER, 'at-least-once', this.#pick([0, 50, 500]))
    const hasFailed = async (): Promise<boolean> => {
      const view = await client.process.run(async () =>
        client.api?.task(task.id ?? 'none').catch(() => undefined),
      )
      return view?.state === 'dead'
    }
    await history.within(POISON_MS_MAX, 'stopping a poison task', history.until(hasFailed, 5000))
    await history.sleep(RECOVERY_MS)
  }

  // --- Random choices

  get #scheduler(): InstanceProcess {
    return this.#pick(this.#fleet.nodes.filter(({ isScheduler }) => isScheduler))
  }

  /** A scheduler, if there is no standby. */
  get #standby(): InstanceProcess {
    return this.#pick(this.#fleet.nodes.filter(({ isScheduler }) => !isScheduler)) ?? this.#scheduler
  }

  get #interruption(): Interruption {
    return this.#pick(['refused', 'silent'])
  }

  #pause(choicesMs: readonly number[]): Promise<void> {
    return this.#ports.history.sleep(this.#pick(choicesMs))
  }

  #pick<const T>(choices: readonly T[]): T {
    return pickOf(this.#ports.random, choices)
  }
}
