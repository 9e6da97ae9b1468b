/** Starts the processes of an instance simulation, and sends traffic to them. */

import { pickOf } from '../seeded-random.ts'
import { Application } from './application.ts'
import { DatabaseServer } from './database-server.ts'
import type { InstancesPorts } from './history.ts'
import { InstanceProcess } from './instance-process.ts'
import type { InstancesPlan } from './plan.ts'

const START_MS_MAX = 60_000

export class Fleet {
  readonly server: DatabaseServer
  readonly application: Application
  /** A process that only makes calls. It outlives all nodes. */
  readonly client: InstanceProcess
  hasTraffic = true
  /** Called when a handler crashes its process. */
  onCrash: (node: InstanceProcess) => void = node => node.exit()
  readonly #ports: InstancesPorts
  readonly #plan: InstancesPlan
  readonly #started: InstanceProcess[] = []

  constructor(ports: InstancesPorts, plan: InstancesPlan) {
    this.#ports = ports
    this.#plan = plan
    this.server = new DatabaseServer({ ...ports, random: ports.random.fork('server') }, plan)
    this.application = new Application({ ...ports, random: ports.random.fork('application') })
    this.client = new InstanceProcess(ports, this.server, 'client')
  }

  /** The nodes that are up, oldest first. */
  get nodes(): InstanceProcess[] {
    return this.#started.filter(({ isUp }) => isUp)
  }

  async start(): Promise<void> {
    const { client } = this
    const options =
      this.#plan.hasClientWorker === true
        ? this.application.optionsOf(client, () => this.onCrash(client))
        : { handlers: {} }
    await this.growTo(this.#plan.nodes)
    await client.process.run(
      async () => void this.application.watch(await client.start({ schedulers: 0 }, options)),
    )
    await this.settle()
    await this.#ports.history.sleep(2000)
    this.#sendTraffic()
  }

  async growTo(count: number): Promise<void> {
    await Promise.all(Array.from({ length: count - this.nodes.length }, () => this.add()))
  }

  async add(): Promise<void> {
    const { application } = this
    const node = new InstanceProcess(this.#ports, this.server, `n${this.#started.length}`)
    this.#started.push(node)
    const options = application.optionsOf(node, () => this.onCrash(node))
    const started = node.process.run(async () =>
      application.listen(node, await node.start(this.#plan, options)),
    )
    await this.#ports.history.within(START_MS_MAX, `starting ${node.name}`, started)
    if (this.#plan.hasSchedules === true) application.declareSchedules(node)
  }

  /** Waits until each slot has a scheduler of its own, and all nodes are ready. */
  settle(): Promise<void> {
    const { history } = this.#ports
    const isSettled = (): boolean =>
      this.nodes.filter(({ isScheduler }) => isScheduler).length === this.#plan.schedulers &&
      this.nodes.every(({ instance }) => instance?.notReadyReason === undefined)
    return history.within(START_MS_MAX, 'finding schedulers', history.until(isSettled))
  }

  /** The number of due tasks that wait behind the schedulers' queues. */
  get backlogSize(): number {
    return this.nodes.reduce(
      (sum, { instance }) => sum + (instance?.engine?.execution.recordCache.backlog.size ?? 0),
      0,
    )
  }

  /** Starts long runs and takes a permit, so that an operation meets work that outlasts it. */
  startLongWork(): void {
    const { application, client } = this
    application.holdPermit(client, 8000)
    for (let i = 0; i < 4; i++) application.schedule(client, 'plain', 'at-least-once', 6000)
  }

  /** Makes many calls in the next `ms`, so that an operation meets messages in transit. */
  burst(ms: number): void {
    const { history, random } = this.#ports
    for (let i = 0; i < 12; i++) history.clock.setTimer(random.float() * ms, () => this.#act(true))
  }

  #sendTraffic(): void {
    const { history, random } = this.#ports
    this.#act(false)
    history.clock.setTimer(random.float() * 1200, () => this.#sendTraffic())
  }

  #act(isQuick: boolean): void {
    if (this.hasTraffic)
      this.application.act(pickOf(this.#ports.random, [this.client, ...this.nodes]), isQuick)
  }
}
