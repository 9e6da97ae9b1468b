/** The lanes whose tasks the dispatcher needs. The lanes add themselves, and the reader serves them at the end of a turn. */

interface RequestingLane {
  readonly name: string
  isListedForRefill: boolean
}

export class LaneRequests<L extends RequestingLane> {
  /** For each queue name, the lanes that have few runs left in the dispatcher, in the order of their turns. */
  readonly toRefill = new Map<string, Set<L>>()
  /** The lanes whose first task is the next to start. */
  readonly demanded = new Set<L>()

  get isEmpty(): boolean {
    return this.toRefill.size + this.demanded.size === 0
  }

  addRefill(lane: L): void {
    lane.isListedForRefill = true
    this.toRefill.set(lane.name, (this.toRefill.get(lane.name) ?? new Set<L>()).add(lane))
  }

  delete(lane: L): void {
    this.demanded.delete(lane)
    if (!lane.isListedForRefill) return
    lane.isListedForRefill = false
    const lanes = this.toRefill.get(lane.name) as Set<L>
    lanes.delete(lane)
    if (lanes.size === 0) this.toRefill.delete(lane.name)
  }
}
