/** Describes the instances on a shared database, for the CLI and the dashboard. */

import type { MeshView, StatusView } from '../views.ts'

type Member = MeshView['stores'][number]

export const UNREACHABLE_SCHEDULER_ADVICE =
  'Its tasks wait in the database until another instance takes over. If none does, check the logs of the instances.'

/** Leaves out the stopped schedulers whose tasks another instance handles. Scaling in is not a problem. */
export function instancesOf({ stores }: MeshView): Member[] {
  return stores.filter(({ told }) => told?.isStandIn !== true)
}

export function roleText({ role = 'scheduler', state }: Member): string {
  return state === 'live' ? role : `${role}, unreachable`
}

/** Returns a text such as "1 scheduler, 2 standbys". */
export function roleCountsText(mesh: MeshView): string {
  const live = instancesOf(mesh).filter(({ state }) => state === 'live')
  const byRole = Map.groupBy(live, roleText)
  return [...byRole].map(([role, { length }]) => `${length} ${role}${length === 1 ? '' : 's'}`).join(', ')
}

export function roleChangeText(
  name: string | undefined,
  role: string,
  state: Member['state'] | 'removed',
): string {
  return `${name === undefined ? 'an instance' : `instance ${name}`} is ${state === 'live' ? '' : 'no longer '}a ${role}`
}

/** A person who asks a standby wants the counts of its scheduler. */
export function withSchedulerCounts(status: StatusView): StatusView {
  return { ...status, ...status.schedulerCounts }
}
