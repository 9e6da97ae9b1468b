/** The status of one instance. Each task and run is counted only by its scheduler, so sums over instances are correct. */

import { SHUTTING_DOWN_TEXT } from '../../errors.ts'
import type { StatusView } from '../../model/task/views.ts'
import type { InstanceState } from '../../model/wire/instances.ts'

const NO_COUNTS: NonNullable<StatusView['schedulerCounts']> = {
  tasks: { inMemory: 0, armed: 0, dead: 0 },
  runs: { queued: 0, running: 0 },
  counters: { created: 0, completed: 0, failed: 0, retried: 0, missed: 0, commits: 0, late: 0 },
}

/** Turns a scheduler's status into the status of the instance with this public ID. */
export function ownStatus(
  status: StatusView,
  id: string,
  { name, version, startedAt, isClosing }: InstanceState,
  runningHere: number,
): StatusView {
  const { refusal: reported, upSince = status.startedAt, ...rest } = status
  // Calls only wait for a handover, so another instance's shutdown does not count.
  const refusal = isClosing ? SHUTTING_DOWN_TEXT : reported === SHUTTING_DOWN_TEXT ? undefined : reported
  const own: StatusView = {
    ...rest,
    name,
    version,
    startedAt,
    runningHere,
    ready: refusal === undefined,
    takesWork: refusal === undefined,
    ...(refusal !== undefined && { refusal }),
    ...(upSince < startedAt && { upSince }),
  }
  const { mesh, tasks, runs, counters } = status
  if (status.instance === id || mesh === null) return own
  return {
    ...own,
    role: 'standby',
    instance: id,
    store: id,
    boot: 1,
    wakeUps: 0,
    journalBytes: 0,
    ...NO_COUNTS,
    schedulerCounts: { tasks, runs, counters },
    mesh: { ...mesh, ranges: { ...mesh.ranges, owned: 0, unsure: 0, kept: 0, copying: 0 }, draining: null },
  }
}
