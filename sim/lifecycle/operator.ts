/**
 * Performs the operations of a lifecycle plan, as docs/operations describes them. The operator never calls `recover`,
 * and never destroys the only copy of a task, so no operation excuses a loss.
 */

import type { LocalNode } from '../../src/api/local-node.ts'
import { linesOfSnapshot } from '../../src/cli/backup/task-lines.ts'
import type { RemoteNode } from '../../src/cli/remote.ts'
import { isCarillonError } from '../../src/errors.ts'
import type { AnyTaskOptions } from '../../src/model/task/options/options.ts'
import { pickOf } from '../seeded-random.ts'
import type { Application } from './application.ts'
import { FATAL_HANDLER } from './checkers.ts'
import type { Fleet, LifecyclePorts, Machine } from './fleet.ts'
import type { Operation, Removal } from './plan.ts'

const STOP_POISON_MS_MAX = 900_000

export class Operator {
  readonly #ports: LifecyclePorts
  readonly #fleet: Fleet
  readonly #application: Application
  /** The names of the discarded machines that are still members of the mesh. */
  #absentMembers: string[] = []
  #poisonCount = 0

  constructor(ports: LifecyclePorts, fleet: Fleet, application: Application) {
    this.#ports = ports
    this.#fleet = fleet
    this.#application = application
  }

  perform(operation: Operation): Promise<void> {
    switch (operation.kind) {
      case 'restart':
        return this.#restart(operation.times, operation.crashShare)
      case 'crash-loop':
        return this.#crashLoop(operation.times)
      case 'poison':
        return this.#poison(operation.isRecurring)
      case 'grow':
        return this.#grow(operation.to)
      case 'deploy':
        return operation.style === 'rolling'
          ? this.#deployRolling()
          : this.#restartAll(operation.style === 'power-cut')
      case 'replace':
        return this.#replaceAll(operation.by)
      case 'shrink':
        return this.#shrink(operation.to, operation.by)
      case 'restore':
        return this.#restore(operation.to)
    }
  }

  /** Ages the stores. Every boot writes, and the interrupted runs finish before the next restart. */
  async #restart(times: number, crashShare: number): Promise<void> {
    const { history, random } = this.#ports
    for (let i = 0; i < times; i++) {
      const machine = pickOf(random, this.#fleet.machines)
      if (random.float() < crashShare) this.#fleet.crash(machine, random.float() < 0.2)
      else await this.#fleet.stop(machine, 'close')
      await this.#fleet.start(machine)
      await this.#application.release()
      await this.#application.awaitRuns()
      await history.sleep(50 + random.float() * 200)
    }
  }

  /** Crashes one machine repeatedly, for a reason that has nothing to do with the runs that it interrupts. */
  async #crashLoop(times: number): Promise<void> {
    const { history, random } = this.#ports
    const machine = pickOf(random, this.#fleet.machines)
    for (let i = 0; i < times; i++) {
      await history.sleep(random.float() * pickOf(random, [2000, 15_000]))
      this.#fleet.crash(machine, random.float() < 0.2)
      await history.sleep(random.float() * 2000)
      await this.#fleet.start(machine)
    }
  }

  async #poison(isRecurring: boolean): Promise<void> {
    const { history } = this.#ports
    const id = `fatal-${this.#poisonCount++}`
    const timing = isRecurring ? { every: '10s' } : { after: '1s' }
    await this.#fleet.call(`scheduling ${id}`, node =>
      node.schedule({ id, name: FATAL_HANDLER, payload: isRecurring, retry: 100, ...timing }),
    )
    const isStopped = async (): Promise<boolean> => {
      await history.sleep(3000)
      const task = await this.#fleet.call(`reading ${id}`, node => node.task(id))
      return task?.state === (isRecurring ? 'paused' : 'dead')
    }
    // The task is not cancelled, so it must stay stopped through all later operations.
    await history.within(STOP_POISON_MS_MAX, `stopping ${id}`, history.until(isStopped))
  }

  async #grow(to: number): Promise<void> {
    const fleet = this.#fleet
    if (!fleet.isMesh) {
      fleet.isMesh = true
      await this.#restartAll(false)
    }
    if (this.#ports.random.float() < 0.5)
      await Promise.all(Array.from({ length: to - fleet.machines.length }, () => fleet.add()))
    while (fleet.machines.length < to) await fleet.add()
    await fleet.stabilize()
    await this.#application.probe()
  }

  async #deployRolling(): Promise<void> {
    const { machines } = this.#fleet
    for (const machine of machines) {
      await this.#fleet.stop(machine, 'close')
      if (machines.length > 2 || (machines.length === 2 && this.#absentMembers.length === 0))
        await this.#application.probe()
      await this.#fleet.start(machine)
      await this.#application.release()
    }
  }

  async #restartAll(isPowerCut: boolean): Promise<void> {
    const { history, random } = this.#ports
    const fleet = this.#fleet
    await Promise.all(
      fleet.machines.map(each => (isPowerCut ? fleet.crash(each, true) : fleet.stop(each, 'close'))),
    )
    await Promise.all(
      fleet.machines.map(each => history.sleep(random.float() * 2000).then(() => fleet.start(each))),
    )
  }

  async #replaceAll(by: Removal): Promise<void> {
    for (const machine of [...this.#fleet.machines]) {
      await this.#fleet.add()
      await this.#remove(machine, by)
    }
  }

  async #shrink(to: number, by: Removal): Promise<void> {
    const { machines } = this.#fleet
    while (machines.length > to) await this.#remove(pickOf(this.#ports.random, machines), by)
  }

  async #remove(machine: Machine, by: Removal): Promise<void> {
    const fleet = this.#fleet
    // One node out of three or more members cannot tell a scale-down from a partition, so it must reject writes.
    if (fleet.machines.length === 2) await this.#forgetAbsentMembers()
    // Only a drain waits by itself until the other nodes have the data.
    if (by !== 'drain') await fleet.stabilize()
    if (by === 'loss') fleet.crash(machine, true)
    else await fleet.stop(machine, by)
    fleet.discard(machine)
    if (by !== 'drain') this.#absentMembers.push(machine.host.name)
    if (by === 'loss') await fleet.stabilize()
    await this.#application.probe()
    if (this.#ports.random.float() < 0.2) await this.#forgetAbsentMembers()
  }

  async #forgetAbsentMembers(): Promise<void> {
    for (const name of this.#absentMembers.splice(0)) {
      await this.#fleet.stabilize()
      this.#ports.trace.note(`${name} is forgotten`)
      await this.#fleet.call(`forgetting ${name}`, node => node.forget(name))
    }
  }

  /** Takes a backup, discards every machine, and restores the tasks on new machines. */
  async #restore(to: number): Promise<void> {
    const fleet = this.#fleet
    const tasks = await fleet.call('the backup', backUp)
    for (const machine of [...fleet.machines]) {
      fleet.crash(machine, true)
      fleet.discard(machine)
    }
    this.#absentMembers = []
    fleet.isMesh = to > 1
    while (fleet.machines.length < to) await fleet.add()
    await fleet.call('the restore', async node => {
      for (const result of await node.scheduleEach(tasks, {})) if (isCarillonError(result)) throw result
    })
  }
}

/** Reads the tasks as `carillon backup` does. The command itself writes a real file, which is not deterministic. */
async function backUp(node: LocalNode): Promise<AnyTaskOptions[]> {
  const snapshots = await node.openBackup()
  const tasks: AnyTaskOptions[] = []
  for await (const line of linesOfSnapshot(node as unknown as RemoteNode, snapshots))
    if ('task' in line) tasks.push(line.task as unknown as AnyTaskOptions)
  await node.closeBackup(snapshots.id)
  return tasks
}
