/** Loads the engine's code on demand, and starts the engines of an instance. */

import type { SchedulerLauncher } from '../../engine/instance/ports.ts'
import type { RunningScheduler, SchedulerHost } from './start-scheduler.ts'

export class Launcher implements SchedulerLauncher {
  running: RunningScheduler | undefined
  readonly #host: SchedulerHost

  constructor(host: SchedulerHost) {
    this.#host = host
  }

  async prepare(): Promise<void> {
    await this.#load()
    const { warmUp } = await import('./warm-up.ts')
    // An engine also starts without the warm-up, only more slowly.
    await warmUp(this.#host.clock).catch(() => undefined)
  }

  async #load(): Promise<void> {
    const { loadScheduler } = await import('./start-scheduler.ts')
    await loadScheduler(this.#host.data)
    this.#host.watcher.isPrepared = true
  }

  async launch(): Promise<RunningScheduler | undefined> {
    const { watcher } = this.#host
    // Loading can block for seconds on a busy machine, which would delay lease renewals.
    if (!watcher.isPrepared) await this.#load().then(() => watcher.read())
    const { startScheduler } = await import('./start-scheduler.ts')
    const { vacancy } = watcher
    const scheduler = vacancy && (await startScheduler(this.#host, vacancy))
    this.running = scheduler
    if (scheduler === undefined) watcher.refresh()
    void scheduler?.ended.then(() => {
      this.running = undefined
      watcher.refresh()
    })
    return scheduler
  }
}
