/** What other schedulers write, in Carillon's options: for hints, which have to lead to the same instants. */

export interface OurSchedule {
  readonly tz?: string | undefined
  readonly cron?: string | undefined
  readonly rrule?: string | undefined
  readonly every?: string | undefined
  readonly at?: string | undefined
  readonly start?: string | undefined
  readonly end?: string | undefined
  readonly max?: number | undefined
  readonly jitter?: string | undefined
}

/** Our options; or, where they can't say it, what to do instead. */
export type Translation = OurSchedule | { readonly instead: string }

/** The first and the last second of years; `isZoned`: local times are read in the zone beside them. */
export function yearsOf(
  from: number,
  to: number | undefined,
  isZoned: boolean,
): Pick<OurSchedule, 'start' | 'end'> {
  const offset = isZoned ? '' : 'Z'
  return {
    start: `${from}-01-01T00:00:00${offset}`,
    ...(to === undefined ? {} : { end: `${to}-12-31T23:59:59${offset}` }),
  }
}
