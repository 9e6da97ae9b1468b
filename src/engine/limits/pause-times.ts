/**
 * The pauses that apply on this node, with a timer for their ends. pauses.ts shares the pauses with other nodes.
 *
 * A pause is remembered after its end, because pacing and the misfire policy depend on that time.
 */

import type { Clock, Timer } from '../../ports/clock.ts'

interface PauseTimesParts {
  readonly clock: Pick<Clock, 'setTimer'>
  /** The monotonic time of the limits. */
  readonly now: () => number
  readonly ended: (name: string, tenant: string | undefined) => void
}

interface PauseTime {
  readonly until: number
  readonly why: string
}

/** The maximum number of pauses of single tenants. Beyond it, a rate limit error pauses all tenants. */
export const TENANT_PAUSES_MAX = 50_000

/** Names the pause of a limit or handler, or of one of its tenants. No limit or handler has a slash in its name. */
export function pauseKey(name: string, tenant: string | undefined): string {
  return tenant === undefined ? name : `${name}/${tenant}`
}

export function parsePauseKey(key: string): [name: string, tenant: string | undefined] {
  const at = key.indexOf('/')
  return at < 0 ? [key, undefined] : [key.slice(0, at), key.slice(at + 1)]
}

export class PauseTimes {
  readonly #parts: PauseTimesParts
  readonly #current = new Map<string, PauseTime>()
  /** The end of each past pause, oldest first. */
  readonly #past = new Map<string, number>()
  /** The limits and handlers with a current pause, for any tenant. */
  readonly names = new Set<string>()
  /** The end of the first current pause, or Infinity. */
  nextEndAt = Number.POSITIVE_INFINITY
  #timer: Timer | undefined
  #isStopped = false

  constructor(parts: PauseTimesParts) {
    this.#parts = parts
  }

  get isUnused(): boolean {
    return this.#current.size + this.#past.size === 0
  }

  /** Replaces any earlier pause with the same key. */
  set(key: string, forMs: number, why: string): void {
    const until = this.#parts.now() + forMs
    this.#past.delete(key)
    this.#current.set(key, { until, why })
    this.names.add(parsePauseKey(key)[0])
    if (until < this.nextEndAt) this.update()
  }

  /** Describes the current pause of all tenants, or else that of `tenant`. */
  reasonOf(name: string, tenant?: string): string | undefined {
    if (this.names.size === 0 || !this.names.has(name)) return undefined
    const now = this.#parts.now()
    return [name, pauseKey(name, tenant)]
      .map(key => this.#current.get(key))
      .find(pause => pause !== undefined && pause.until > now)?.why
  }

  /** Returns the end of the latest pause that covers the tenant, or -Infinity. */
  endOf(name: string, tenant?: string): number {
    const endOf = (key: string): number =>
      this.#current.get(key)?.until ?? this.#past.get(key) ?? Number.NEGATIVE_INFINITY
    return Math.max(endOf(name), endOf(pauseKey(name, tenant)))
  }

  /** Lists the tenants that have a pause of their own. */
  tenantsOf(name: string): string[] {
    return [...this.#current.keys()]
      .map(parsePauseKey)
      .flatMap(([of, tenant]) => (of === name ? (tenant ?? []) : []))
  }

  /** Ends the pauses that are over, and sets the timer. */
  update(): void {
    const { clock, now, ended } = this.#parts
    const at = now()
    this.#timer?.cancel()
    this.nextEndAt = Number.POSITIVE_INFINITY
    this.names.clear()
    for (const [key, { until }] of this.#current) {
      const [name, tenant] = parsePauseKey(key)
      if (until > at) {
        this.nextEndAt = Math.min(this.nextEndAt, until)
        this.names.add(name)
        continue
      }
      this.#current.delete(key)
      this.#past.set(key, until)
      ended(name, tenant)
    }
    for (const key of this.#past.keys()) {
      if (this.#past.size <= TENANT_PAUSES_MAX) break
      this.#past.delete(key)
    }
    // With many pauses, one scan ends several of them.
    const delayMs = Math.max(1, this.nextEndAt - at, this.#current.size / 100)
    if (this.#current.size > 0 && !this.#isStopped) this.#timer = clock.setTimer(delayMs, () => this.update())
  }

  stop(): void {
    this.#isStopped = true
    this.#timer?.cancel()
  }
}
