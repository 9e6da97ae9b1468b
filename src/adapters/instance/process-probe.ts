/**
 * Finds out whether another instance's process has ended. It uses the same evidence as for a slot's holder: the process
 * table on this machine, and closed database sessions (failover/disconnected-holders.ts).
 */

import type { ProcessProbe } from '../../engine/instance/ports.ts'
import { sleep } from '../../lib/time/try-again.ts'
import { RECONNECT_GRACE_MS } from '../failover/disconnected-holders.ts'
import type { DatabaseSlots } from '../stores/databases/slots.ts'
import { hasProcessExited, thisProcess } from '../system/process-identity.ts'
import { REAL_TIME } from '../system/real-time.ts'

type Sessions = Pick<DatabaseSlots, 'sessionKey' | 'withoutSessions' | 'watchConnection'>

/** Whatever closed this process's connection may have closed all others too. They get this long to reconnect. */
const SHARED_LOSS_MS = 15_000
/** A description has the PID, the key of the database sessions if there is one, and the PID namespace. */
const DESCRIPTION = /^([1-9]\d{0,8}) (\d{1,15})? (.+)$/

export class DatabaseProcessProbe implements ProcessProbe {
  readonly #database: Sessions
  readonly #process = thisProcess()
  #connectionLostAt = Number.NEGATIVE_INFINITY

  /** `reconnect` must send a statement, so that other instances do not count this process as ended. */
  constructor(database: Sessions, reconnect: () => void) {
    this.#database = database
    database.watchConnection?.(() => {
      this.#connectionLostAt = performance.now()
      reconnect()
    })
  }

  get self(): string {
    return `${this.#process.pid} ${this.#database.sessionKey ?? ''} ${this.#process.machine}`
  }

  async findEnded(processes: readonly string[], isSteady: boolean): Promise<string[]> {
    const exited: string[] = []
    const bySessionKey = new Map<number, string>()
    for (const description of processes) {
      const [, pid, key, machine] = DESCRIPTION.exec(description) ?? []
      if (machine === undefined) continue
      if (hasProcessExited({ ...this.#process, pid: Number(pid), machine, start: undefined }))
        exited.push(description)
      else if (key !== undefined) bySessionKey.set(Number(key), description)
    }
    if (exited.length > 0 || !isSteady) return exited
    const disconnected = await this.#withoutSessions([...bySessionKey.keys()])
    if (disconnected.length > 0) await sleep(REAL_TIME, RECONNECT_GRACE_MS)
    return (await this.#withoutSessions(disconnected)).flatMap(key => bySessionKey.get(key) ?? [])
  }

  async #withoutSessions(keys: readonly number[]): Promise<readonly number[]> {
    if (keys.length === 0) return []
    const found = await this.#database.withoutSessions?.(keys).catch(() => undefined)
    return found === undefined || performance.now() - this.#connectionLostAt < SHARED_LOSS_MS ? [] : found
  }
}
