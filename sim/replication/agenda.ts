/** A synchronous event queue in virtual time. It avoids promises, so that minutes can be simulated in milliseconds. */

interface ScheduledEvent {
  readonly at: number
  readonly seq: number
  readonly run: () => void
}

export class Agenda {
  now = 0
  #seq = 0
  readonly #heap: ScheduledEvent[] = []

  after(ms: number, run: () => void): void {
    const heap = this.#heap
    const item = { at: this.now + Math.max(0, ms), seq: this.#seq++, run }
    heap.push(item)
    let i = heap.length - 1
    while (i > 0) {
      const parent = (i - 1) >> 1
      if (!isBefore(item, heap[parent] as ScheduledEvent)) break
      heap[i] = heap[parent] as ScheduledEvent
      i = parent
    }
    heap[i] = item
  }

  /** Runs all events that are due up to the time `at`. */
  runUntil(at: number): void {
    for (let item = this.#heap[0]; item !== undefined && item.at <= at; item = this.#heap[0]) {
      this.#pop()
      this.now = item.at
      item.run()
    }
    this.now = at
  }

  #pop(): void {
    const heap = this.#heap
    const last = heap.pop() as ScheduledEvent
    if (heap.length === 0) return
    let i = 0
    for (;;) {
      let child = 2 * i + 1
      if (child >= heap.length) break
      if (
        child + 1 < heap.length &&
        isBefore(heap[child + 1] as ScheduledEvent, heap[child] as ScheduledEvent)
      )
        child++
      if (!isBefore(heap[child] as ScheduledEvent, last)) break
      heap[i] = heap[child] as ScheduledEvent
      i = child
    }
    heap[i] = last
  }
}

function isBefore(a: ScheduledEvent, b: ScheduledEvent): boolean {
  return a.at < b.at || (a.at === b.at && a.seq < b.seq)
}
