/**
 * `carillon/testing`: runs the real scheduler on a virtual clock, for testing your schedules and handlers.
 */

import '../src/check-node.ts'

export type { CheckReport } from '../src/api/steps/replay-check.ts'
export { createTestMesh } from './create-test-mesh.ts'
export type {
  CrashOptions,
  RestartOptions,
  RunFilter,
  SleepOptions,
  TestMesh,
  TestMeshOptions,
  TestRun,
  UntilOptions,
} from './types.ts'
