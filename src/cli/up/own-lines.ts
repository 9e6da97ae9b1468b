/**
 * Restores the tasks of this host's crontab lines after another host has cancelled them. That host cannot see the lines of
 * a daemon that is disconnected, such as a worker whose node is restarting.
 */

import { APP_PREFIX } from '../../model/wire/audit.ts'
import { toCliFailure } from '../context.ts'
import type { ImportPlan } from '../crontab/import-plan.ts'
import type { TaskCalls } from './daemon.ts'
import type { UpReport } from './up-report.ts'

const CHECK_MS = 30_000
/** In the audit log, this text and a host's name identify the cancellation of a line that the host's crontab lacks. */
export const CRONTAB_CALLER_PREFIX = `${APP_PREFIX}crontab@`

export class OwnLines {
  readonly #linesByFile = new Map<string, ImportPlan['lines']>()
  #checking: Promise<void> | undefined

  /** Replaces the lines of a shared crontab. */
  set(file: string, lines: ImportPlan['lines']): void {
    this.#linesByFile.set(file, lines)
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
      for (const { id, line, options } of lines) {
        if ((await node.task(id)) !== null) continue
        // A cancellation by an operator or an application lasts until the next start or reload.
        const [last] = (await node.audit({ task: id, call: 'cancel', limit: 1 })).entries
        if (last?.by.startsWith(CRONTAB_CALLER_PREFIX) !== true) continue
        // A reload may have deleted the line in the meantime.
        if (this.#linesByFile.get(file) !== lines) break
        const outcome = await node.schedule(options).then(
          () => `Restored ${id}`,
          (error: unknown) => `Cannot restore ${id} (${toCliFailure(error).message})`,
        )
        report.warn(`${outcome} from ${file}:${line}. It was cancelled by ${last.by}.`)
      }
  }
}
