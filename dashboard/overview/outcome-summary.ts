/** Summarizes the outcomes of a period's runs in one sentence. */

import { RUN_ENDS } from '../../src/model/task/states.ts'
import type { RunCount } from '../../src/model/task/views.ts'
import { numberText, pluralize } from '../parts/format.ts'

/**
 * Returns a summary such as '120 runs finished. 3 failed.' Failed runs that were since retried or cancelled need no attention, so
 * they are counted separately. `isComplete` means that `groups` contains every unresolved failure.
 */
export function outcomeSummary(
  counts: readonly RunCount[],
  groups: ReadonlyArray<{ readonly count: number }>,
  isComplete: boolean,
): string {
  const sum = (ends: readonly (keyof RunCount)[]): number =>
    counts.reduce((all, each) => all + ends.reduce((own, end) => own + Number(each[end]), 0), 0)
  const [all, failed, missed] = [sum(RUN_ENDS), sum(['failed', 'unknown']), sum(['missed'])]
  if (all === 0) return 'nothing ran.'
  const unresolved = isComplete ? groups.reduce((runs, group) => runs + group.count, 0) : failed
  const retried = Math.max(0, failed - unresolved)
  const reasons = groups.length < 2 ? '' : ` with ${numberText(groups.length)} different errors`
  const parts = [
    ...(unresolved === 0 ? [] : [`${numberText(unresolved)} failed${reasons}`]),
    ...(retried === 0
      ? []
      : [
          `${numberText(retried)} ${unresolved === 0 ? 'failed and' : 'more'} ${retried === 1 ? 'was' : 'were'} retried or cancelled`,
        ]),
    ...(missed === 0 ? [] : [`${numberText(missed)} ${missed === 1 ? 'was' : 'were'} missed`]),
  ]
  return `${pluralize(all, 'run')} finished. ${parts.length === 0 ? 'None failed.' : `${parts.join(', ')}.`}`
}
