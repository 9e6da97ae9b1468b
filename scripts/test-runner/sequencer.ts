/** Starts the slowest test files first, so that no worker runs alone at the end. A fresh clone has no recorded durations. */

import { BaseSequencer, type TestSpecification } from 'vitest/node'

/** These files take more than a minute. The order alternates files that mostly wait with files that compile or start many processes. */
export const SLOWEST_FILES = [
  'testing/steps-deploys',
  'sim/mesh/mutants',
  'engine/mesh/client/worlds',
  'sim/mesh/world',
  'engine/mesh/client/rolling-restart',
  'conformance/cassandra-store',
  'adapters/stores/databases/etcd/etcd',
  'soak/deploy',
  'node/database-mesh',
  'conformance/mongodb-store',
  'integrations/frameworks/examples',
  'adapters/stores/encrypted-store',
  'node/failover',
  'node/strict-sleep',
  'cli/deploy/deploy',
].map(name => `test/${name}.long.test.ts`)

export class SlowestFirstSequencer extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const slowest = SLOWEST_FILES.flatMap(path => files.filter(file => file.moduleId.endsWith(path)))
    return [...slowest, ...(await super.sort(files.filter(file => !slowest.includes(file))))]
  }
}
