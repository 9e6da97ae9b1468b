/**
 * `carillon/testing`: runs the real scheduler on a virtual clock, for testing your schedules and handlers.
 */

import '../src/check-node.ts'

export type { CheckReport } from '../src/api/steps/replay-check.ts'
export { createTestMesh } from './create-test-mesh.ts'
export type {
  AddOptions,
  ChaosFault,
  ChaosOptions,
  ChaosReport,
  CrashOptions,
  DeployOptions,
  LinkOptions,
  OutageOptions,
  RestartOptions,
  RunFilter,
  SleepOptions,
  TestClientOptions,
  TestMesh,
  TestMeshOptions,
  TestProcessId,
  TestRun,
  UntilOptions,
} from './types.ts'
