/** A time of which a store has lost the changes: its server, or its disk in a power cut, came back without them, and was written on. */

/** A period whose changes the storage backend has lost. */
export interface Lack {
  /** The start of the period, in epoch milliseconds, or 0 if unknown. */
  readonly from: number
  /** The end of the period, in epoch milliseconds. */
  readonly until: number
}

export function lackText({ from, until }: Lack): string {
  const since = from === 0 ? '' : `from ${new Date(from).toISOString()} `
  return `changes ${since}until ${new Date(until).toISOString()} are missing, because the storage backend lost them before this node started`
}
