/**
 * Runs the `@reboot` lines of `carillon up` on this host, once per start. They normally run as tasks. Scheduling a task needs a
 * quorum, and a host must start its services even while the other hosts are down. The lines then run directly.
 */

import { redact } from '../../lib/redact.ts'
import { printable } from '../../lib/text.ts'
import { hostLabel } from '../../model/task/hosts/hosts.ts'
import type { LoadedCrontab } from '../crontab/read-crontab.ts'
import type { Daemon, TaskCalls } from './daemon.ts'
import type { Settings } from './up-settings.ts'

/** How long the lines wait for the mesh. */
const MESH_WAIT_MS = 10_000

export class RebootLines {
  readonly #settings: Settings
  readonly #stopping = new AbortController()
  /** The lines that have started directly, by ID. */
  readonly #directRuns = new Map<string, Promise<void>>()
  readonly #createdAt = Date.now()
  #timer: NodeJS.Timeout | undefined
  #isWaiting = true

  constructor(settings: Settings) {
    this.#settings = settings
  }

  /** Runs the lines directly, unless `schedule` is called in time. */
  waitForMesh(daemon: Pick<Daemon, 'isFrozen'>): void {
    if (!this.#settings.isInMesh || this.#settings.crontabs.length === 0) return
    this.#timer = setTimeout(async () => {
      if (!(await daemon.isFrozen()) && this.#isWaiting) this.#runDirectly()
    }, MESH_WAIT_MS)
  }

  /**
   * Call this before each command. Returns false for a run from an earlier start, because this start runs the line itself. A
   * service that runs in the foreground leaves such a run at every shutdown.
   */
  admit({ taskId, scheduledAt }: { readonly taskId: string; readonly scheduledAt: number }): boolean {
    if (!taskId.startsWith('reboot:') || scheduledAt >= this.#createdAt) return true
    // Earlier versions left tasks whose IDs do not name the host.
    return !this.#settings.crontabs
      .flatMap(({ read }) => (read instanceof Error ? [] : [...read.reboots, ...this.#linesOf(read)]))
      .some(({ id, idAsWritten }) => taskId === id || taskId === idAsWritten)
  }

  /** Schedules the lines. Their IDs are stable, so each line replaces its task from an earlier start. */
  async schedule(node: TaskCalls, crontab: LoadedCrontab): Promise<void> {
    this.#isWaiting = false
    for (const { id, idAsWritten, command, payload, label } of this.#linesOf(crontab)) {
      if (this.#directRuns.has(id)) continue
      this.#settings.report.name([{ id, command }])
      // Reuse the old ID format if an earlier version left a task for this line.
      const hasLegacyTask = idAsWritten !== id && (await node.task(idAsWritten)) !== null
      await node.schedule({
        id: hasLegacyTask ? idAsWritten : id,
        name: 'command',
        payload,
        // `admit` must accept this run even if the clock was set back during the boot.
        at: Math.max(Date.now(), this.#createdAt),
        retry: false,
        label,
      })
    }
  }

  /** Ties the lines of a shared crontab to this host. The IDs and the label of a machine's own crontab already do that. */
  #linesOf({
    reboots,
    label,
  }: LoadedCrontab): Array<LoadedCrontab['reboots'][number] & Pick<LoadedCrontab, 'label'>> {
    const {
      isInMesh,
      node: { nodeName },
    } = this.#settings
    return reboots.map(line => {
      if (!isInMesh || label !== undefined || nodeName === undefined) return { ...line, label }
      const id = `${line.id}:${nodeName}`
      return { ...line, id, idAsWritten: id, label: hostLabel(nodeName) }
    })
  }

  /** Terminates the lines that still run directly after the grace period. */
  async stop(graceMs: number): Promise<void> {
    this.#isWaiting = false
    clearTimeout(this.#timer)
    const deadline = setTimeout(() => this.#stopping.abort(), graceMs)
    await Promise.all(this.#directRuns.values())
    clearTimeout(deadline)
  }

  #runDirectly(): void {
    for (const { file, read } of this.#settings.crontabs) {
      if (read instanceof Error) continue
      // A last line without a newline may be truncated, which only the stored tasks can show.
      for (const { id, line, payload } of this.#linesOf(read))
        if (line !== read.openLine) this.#directRuns.set(id, this.#runLine(`${file}:${line}`, payload))
    }
  }

  async #runLine(place: string, payload: object): Promise<void> {
    const { report } = this.#settings
    report.warn(`The mesh is not ready, so the @reboot line ${place} runs without a task or run history.`)
    try {
      const { shellHandler } = await import('../../adapters/shell/shell.ts')
      await shellHandler({ allow: true })({ payload, signal: this.#stopping.signal })
    } catch (error) {
      report.warn(`The @reboot line ${place} failed: ${printable(redact((error as Error).message))}`)
    }
  }
}
