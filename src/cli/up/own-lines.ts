/**
 * Restores the tasks of this host's crontab lines after another host has cancelled them. That host cannot see the lines of
 * a daemon that is disconnected, such as a worker whose node is restarting.
 */

import { toExportedTask } from '../../model/task/options/export.ts'
import type { TaskOptions } from '../../model/task/options/options.ts'
import type { TaskView } from '../../model/task/views.ts'
import { APP_PREFIX } from '../../model/wire/audit.ts'
import { toCliFailure } from '../context.ts'
import type { ImportPlan } from '../crontab/import-plan.ts'
import type { TaskCalls } from './daemon.ts'
import type { UpReport } from './up-report.ts'

const CHECK_MS = 30_000
/** In the audit log, this text and a host's name identify the cancellation of a line that the host's crontab lacks. */
export const CRONTAB_CALLER_PREFIX = `${APP_PREFIX}crontab@`

interface OwnTask {
  readonly id: string
  /** The line, for the log. */
  readonly source: string
  readonly options: TaskOptions
  /** The time of the cancellation that was last undone. A newer one reaches the audit log only after it has taken effect. */
  restoredAt?: number
}

export class OwnLines {
  readonly #linesByFile = new Map<string, readonly OwnTask[]>()
  #checking: Promise<void> | undefined

  /** Replaces the lines of a shared crontab. `held` are the tasks whose lines have become invalid. */
  set(file: string, lines: ImportPlan['lines'], held: readonly TaskView[]): void {
    this.#linesByFile.set(file, [
      ...lines.map(({ id, line, options }) => ({ id, source: `${file}:${line}`, options })),
      ...held.map(task => {
        const { occurrences, paused, record, ...options } = toExportedTask(task)
        return { id: task.id, source: `an invalid line of ${file}`, options: options as TaskOptions }
      }),
    ])
  }

  /** Checks the lines periodically, until the returned function is called. */
  watch(node: TaskCalls, report: Pick<UpReport, 'warn'>): () => void {
    const timer = setInterval(() => {
      this.#checking ??= this.#restore(node, report)
        // The mesh may be unreachable, which the daemon reports itself.
        .catch(() => undefined)
        .finally(() => {
          this.#checking = undefined
        })
    }, CHECK_MS).unref()
    return () => clearInterval(timer)
  }

  async #restore(node: TaskCalls, report: Pick<UpReport, 'warn'>): Promise<void> {
    for (const [file, lines] of this.#linesByFile)
      for (const own of lines) {
        const { id, source, options } = own
        if ((await node.task(id)) !== null) continue
        // A cancellation by an operator or an application lasts until the next start or reload.
        const [last] = (await node.audit({ task: id, call: 'cancel', limit: 1 })).entries
        if (last?.by.startsWith(CRONTAB_CALLER_PREFIX) !== true || last.at === own.restoredAt) continue
        // A reload may have deleted the line in the meantime.
        if (this.#linesByFile.get(file) !== lines) break
        const outcome = await node.schedule(options).then(
          () => {
            own.restoredAt = last.at
            return `Restored ${id}`
          },
          (error: unknown) => `Cannot restore ${id} (${toCliFailure(error).message})`,
        )
        report.warn(`${outcome} from ${source}. It was cancelled by ${last.by}.`)
      }
  }
}
