/** Follows memory use, and prepares a crash report while memory is nearly exhausted. A dying process cannot write one. */

import { INCIDENT_TEXT_MAX, type ProcessIncident } from '../../model/task/monitoring/process-incident.ts'
import { formatRoughDuration } from '../../model/task/schedule/duration.ts'
import type { MemorySample } from './messages.ts'

/** Memory is nearly exhausted at this fraction of its limit, or if it would get there within LOOKAHEAD_SAMPLES. */
const CRITICAL_FRACTION = 0.8
const LOOKAHEAD_SAMPLES = 4
/** The history covers an hour. */
const HISTORY_INTERVAL_MS = 5000
const HISTORY_LENGTH = 720
/** Growth is measured from the latest sample that is at most this factor above the minimum. */
const BASELINE_FACTOR = 1.1
const NAMES = { heap: 'heap', resident: 'resident memory' } as const

interface Reading {
  readonly at: number
  readonly heap: number
  readonly resident: number
}

export class MemoryTrend {
  readonly #history: Reading[] = []
  readonly #latest: Reading[] = []

  /** Returns the report that applies if the process dies now, or undefined if enough memory is left. */
  add(at: number, sample: MemorySample): Pick<ProcessIncident, 'text' | 'runs'> | undefined {
    const reading = { at, heap: sample.heap.bytes, resident: sample.resident.bytes }
    if (at - (this.#history.at(-1)?.at ?? Number.NEGATIVE_INFINITY) >= HISTORY_INTERVAL_MS)
      this.#history.push(reading)
    if (this.#history.length > HISTORY_LENGTH) this.#history.shift()
    if (this.#latest.push(reading) > LOOKAHEAD_SAMPLES + 1) this.#latest.shift()
    const [earlier = reading] = this.#latest
    const kind = (['heap', 'resident'] as const).find(
      each =>
        reading[each] + Math.max(0, reading[each] - earlier[each]) >= sample[each].limit * CRITICAL_FRACTION,
    )
    if (kind === undefined || sample.active === undefined) return undefined
    const { count, runs } = sample.active
    const listed = runs.map(({ id, name }) => `${name} (${id})`).join(', ') || 'none'
    const more = count > runs.length ? ` and ${count - runs.length} more` : ''
    const memory = `Its ${NAMES[kind]} ${this.#growthText(kind, reading)}, with a limit of ${mib(sample[kind].limit)}`
    const text = `A process stopped abruptly, and probably ran out of memory. ${memory}. Active runs: ${listed}${more}`
    return { text: text.slice(0, INCIDENT_TEXT_MAX), runs: runs.map(({ id }) => id) }
  }

  #growthText(kind: keyof typeof NAMES, last: Reading): string {
    const readings = [...this.#history, ...this.#latest]
    const lowest = Math.min(...readings.map(each => each[kind]))
    const first = readings.findLast(each => each[kind] <= lowest * BASELINE_FACTOR) ?? last
    if (first === last) return `was steady at ${mib(last[kind])}`
    return `grew from ${mib(first[kind])} to ${mib(last[kind])} in ${formatRoughDuration(last.at - first.at)}`
  }
}

function mib(bytes: number): string {
  return `${Math.round(bytes / 2 ** 20)} MiB`
}
