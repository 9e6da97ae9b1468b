/** Parses the time spans of systemd.time(7), such as `1h 30min`. Go durations have the same syntax. */

const UNITS: ReadonlyArray<readonly [RegExp, number]> = [
  [/^(?:usec|[uµμ]s)$/, 0.001],
  [/^(?:msec|ms)$/, 1],
  [/^(?:seconds?|sec|s|)$/, 1000],
  [/^(?:minutes?|min|m)$/, 60_000],
  [/^(?:hours?|hr|h)$/, 3_600_000],
  [/^(?:days?|d)$/, 86_400_000],
  [/^(?:weeks?|w)$/, 604_800_000],
  [/^(?:months?|M)$/, 2_629_800_000],
  [/^(?:years?|y)$/, 31_557_600_000],
]

/** Returns milliseconds, or undefined if `text` is not a time span. */
export function timeSpan(text: string): number | undefined {
  let ms = 0
  const rest = text.replace(/\s*(\d+(?:\.\d+)?)\s*(\p{L}*)/gu, (_, count: string, unit: string) => {
    ms += Number(count) * (UNITS.find(([names]) => names.test(unit))?.[1] ?? Number.NaN)
    return ''
  })
  return text === '' || rest.trim() !== '' || Number.isNaN(ms) ? undefined : Math.round(ms)
}
