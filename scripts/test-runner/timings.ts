/** Formats the durations that the test runner prints at the end of a run. */

export interface Timing {
  readonly name: string
  readonly wallSeconds: number
  readonly cpuSeconds: number | undefined
}

/** Returns a table of the `count` timings with the highest value of `key`. */
export function formatSlowest(
  title: string,
  timings: readonly Timing[],
  key: 'wallSeconds' | 'cpuSeconds',
  count = timings.length,
): string {
  const cell = (seconds: number | undefined): string => (seconds?.toFixed(1) ?? '-').padStart(8)
  const rows = timings
    .toSorted((a, b) => (b[key] ?? 0) - (a[key] ?? 0))
    .slice(0, count)
    .map(({ name, wallSeconds, cpuSeconds }) => `${cell(wallSeconds)}${cell(cpuSeconds)}  ${name}`)
  return [`\n  Wall s   CPU s  ${title}`, ...rows].join('\n')
}
