/** Loads the overview's data. Each part loads independently, so a slow request delays only the sections that need it. */

import { useState } from 'preact/hooks'
import { type QueueList, totalCounts } from '../../src/model/task/controls/queues.ts'
import type { StatusView, TaskView } from '../../src/model/task/views.ts'
import type { MeshEvent } from '../../src/model/wire/events.ts'
import { type LoadState, type Mesh, type Page, useLoaded, useMesh } from '../data/mesh.ts'
import { type MeshStatus, useMeshStatus, useQueues } from '../data/shared-data.ts'
import { issuesText, numberText, pluralize } from '../parts/format.ts'
import { countInQueues } from '../tasks/task-filter.ts'
import { failingTasks, findIssues, type Issue } from './issues.ts'
import { TaskScan } from './task-scan.ts'

const TASKS_LOADED_MAX = 1000
/** The number of queues for which a dead task is fetched, to show its error. */
const DEAD_SAMPLES_MAX = 10

export interface OverviewData {
  readonly queues: LoadState<QueueList>
  readonly meshStatus: LoadState<MeshStatus>
  /** The first page of tasks. */
  readonly tasks: LoadState<Page<TaskView>>
  /** The first page and the tasks that run next, for the timeline. */
  readonly listed: readonly TaskView[]
  readonly issues: readonly Issue[]
  readonly headline: string
  readonly again: () => void
}

const affectsTasks = ({ type }: MeshEvent): boolean =>
  type === 'scheduled' || type === 'failing' || type === 'gap'

export function useOverviewData(now: number): OverviewData {
  const mesh = useMesh()
  const queues = useQueues()
  const meshStatus = useMeshStatus()
  const tasks = useLoaded(
    'first tasks',
    signal => mesh.tasks({}, TASKS_LOADED_MAX, undefined, signal),
    10_000,
    affectsTasks,
  )
  const firstPage = tasks.value?.items ?? []
  const hasMore = tasks.value?.after != null
  const [scan] = useState(() => new TaskScan())
  const scanned = useLoaded(
    `further tasks ${hasMore}`,
    async signal =>
      hasMore
        ? scan.load((horizon, after) => mesh.tasks({ horizon }, TASKS_LOADED_MAX, after, signal), signal)
        : { failing: [], upcoming: [] },
    10_000,
  )
  // The first page is more recent than the scan.
  const firstIds = new Set(firstPage.map(({ id }) => id))
  const withFirstPage = (further: readonly TaskView[] = []): TaskView[] => [
    ...firstPage,
    ...further.filter(({ id }) => !firstIds.has(id)),
  ]
  const names = (queues.value ?? [])
    .flatMap(({ name, dead }) => (dead > 0 ? name : []))
    .slice(0, DEAD_SAMPLES_MAX)
  const samples = useLoaded(`dead ${names}`, signal => loadDeadSamples(mesh, names, signal), 15_000)
  const { status, ring = null, at = now } = meshStatus.value ?? {}
  const failing = failingTasks(withFirstPage(scanned.value?.failing))
  const issues = findIssues({
    status,
    ring,
    queues: queues.value ?? [],
    deadSamples: samples.value ?? [],
    failing,
    askedAt: at,
    now,
  })
  const isChecked = status !== undefined && tasks.value !== undefined && scanned.value !== undefined
  const again = (): void => {
    scan.endPause()
    for (const part of [queues, meshStatus, tasks, scanned, samples]) part.again()
  }
  return {
    queues,
    meshStatus,
    tasks,
    listed: withFirstPage(scanned.value?.upcoming),
    issues,
    again,
    headline: headlineOf(queues.value, status, issues.length, isChecked),
  }
}

/** Sends one request at a time, because a browser has only six connections to a node. */
async function loadDeadSamples(
  mesh: Mesh,
  names: readonly string[],
  signal: AbortSignal,
): Promise<TaskView[]> {
  const samples: TaskView[] = []
  for (const name of names) {
    let page: Page<TaskView> | undefined
    do page = await mesh.tasks({ name, state: 'dead' }, 1, page?.after ?? undefined, signal)
    while (page.items.length === 0 && page.after !== null)
    samples.push(...page.items)
  }
  return samples
}

/** `isChecked` means that every source of issues has loaded. Until then, the headline does not claim that all is well. */
export function headlineOf(
  queues: QueueList | undefined,
  status: StatusView | undefined,
  issues: number,
  isChecked: boolean,
): string {
  if (status?.freeze !== undefined) return 'The mesh is frozen. No new runs start.'
  const attention = issues === 0 ? '' : ` ${issuesText(issues)}`
  if (queues === undefined) return attention.trim() || 'Overview'
  const [count, { dead }] = [countInQueues(queues), totalCounts(queues)]
  const tasks = `${pluralize(count, 'task')}${dead === 0 ? '' : `, ${numberText(dead)} dead`}`
  if (queues.partial) return `${tasks} (partial count).${attention}`
  if (count === 0) return `Nothing is scheduled yet.${attention}`
  return issues === 0 && isChecked ? `${tasks}, no issues.` : `${tasks}.${attention}`
}
