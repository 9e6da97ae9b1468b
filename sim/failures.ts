/** Classifies the failures found in a range of seeds, and formats the final summary. */

/**
 * - `safety`: a guarantee was broken, acknowledged work was lost, or an engine crashed. This is the default.
 * - `liveness`: progress was late or had stopped, without evidence of a loss.
 * - `inconclusive`: the run was not checked completely, did too little work, or was not reproducible.
 */
export type FailureKind = 'safety' | 'liveness' | 'inconclusive'

export interface Failure {
  readonly kind: FailureKind
  readonly checker: string
  readonly text: string
}

export interface SeedFailure extends Failure {
  readonly seed: number
  readonly mix: string
}

const HEADINGS: Readonly<Record<FailureKind, string>> = {
  safety: 'safety violations',
  liveness: 'liveness failures',
  inconclusive: 'inconclusive runs',
}

/** The first line of the first failure of each checker and kind. */
export function distinctFailures(failures: readonly Failure[]): Failure[] {
  return [...Map.groupBy(failures, ({ kind, checker }) => `${kind} ${checker}`).values()].map(group => {
    const first = group[0] as Failure
    return { ...first, text: first.text.split('\n')[0] as string }
  })
}

export function failureSummary(failures: readonly SeedFailure[]): string[] {
  return Object.entries(HEADINGS).flatMap(([kind, heading]) => {
    const found = failures.filter(each => each.kind === kind)
    const count = new Set(found.map(({ seed }) => seed)).size
    return [
      `${heading}: ${count} ${count === 1 ? 'seed' : 'seeds'}`,
      ...found.map(({ mix, seed, checker, text }) => `  ${mix} ${seed} ${checker}: ${text}`),
    ]
  })
}
