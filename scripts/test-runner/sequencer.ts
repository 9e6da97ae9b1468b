/** Starts the slowest test files first, so that no worker runs alone at the end. A fresh clone has no recorded durations. */

import { BaseSequencer, type TestSpecification } from 'vitest/node'

/**
 * Slow files that use virtual time or mostly wait. Do not list files that start many processes or database servers.
 * Running several of those together starves the servers.
 */
export const SLOWEST_FILES = [
  'testing/steps/steps-deploys',
  'sim/mesh/scenarios',
  'sim/mutants',
  'engine/client/worlds',
  'sim/mesh/world',
  'engine/client/rolling-restart',
  'node/runs/strict-sleep',
].map(name => `test/${name}.long.test.ts`)

export class SlowestFirstSequencer extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const slowest = SLOWEST_FILES.flatMap(path => files.filter(file => file.moduleId.endsWith(path)))
    return [...slowest, ...(await super.sort(files.filter(file => !slowest.includes(file))))]
  }
}
