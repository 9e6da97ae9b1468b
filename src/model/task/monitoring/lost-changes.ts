/**
 * Describes data loss in a storage backend. The database or disk came back without its latest writes, for example after
 * a power failure, and has accepted new writes since.
 */

/**
 * A period of data loss. The disk or database lost the writes made in this period, for example in a power
 * failure.
 */
export interface Lack {
  /** The start of the period in which writes were lost, in epoch milliseconds, or 0 if unknown. */
  readonly from: number
  /** The end of the period in which writes were lost, in epoch milliseconds. */
  readonly until: number
}

export function dataLossText({ from, until }: Lack): string {
  const since = from === 0 ? '' : `from ${new Date(from).toISOString()} `
  return `changes ${since}until ${new Date(until).toISOString()} are missing, because the storage backend lost them before this node started`
}
