/** Tests tasks against the filter of a search, from their encoded bytes to their current state. */

import { isQueueFilter } from '../../../model/task/bulk.ts'
import { isHidden } from '../../../model/task/record-kind.ts'
import { isRunEnd } from '../../../model/task/states.ts'
import { isExhaustedTombstone } from '../../../model/task/transitions.ts'
import type { TaskView } from '../../../model/task/views.ts'
import type { CallFields } from '../../../model/wire/calls.ts'
import type { LiveRecord, LiveRun } from '../../runs/live-run.ts'
import { endedRunView, endedTaskView, runView, taskView } from '../../runs/views.ts'
import type { EndedRun } from '../../store/history/ended-run.ts'
import type { IndexFilter } from '../../store/indexes/index-reader.ts'
import type { TaskStore } from '../../store/task-store.ts'
import { keyPredicate } from '../queries/history.ts'
import { taskPredicate } from '../queries/queries.ts'
import { estimateResponseBytes, isListed, type ListedTask, matchesRecord } from '../queries/task-lists.ts'
import { ContentMatcher } from './matcher.ts'

interface LoadedTask {
  readonly task: ListedTask
  /** The estimated size in a response. */
  readonly bytes: number
}

/** The number of tasks to pass to one `load` call. */
export const LOAD_BATCH_SIZE = 100

export class TaskMatcher {
  readonly filter: CallFields<'search-tasks'>['filter']
  readonly #store: TaskStore<LiveRun>
  readonly #now: () => number
  readonly #matcher: ContentMatcher
  readonly #hasKey: ReturnType<typeof keyPredicate> | undefined
  readonly #passesFilter: (task: TaskView, hasKey: boolean) => boolean

  /** Throws INVALID. */
  constructor(store: TaskStore<LiveRun>, filter: TaskMatcher['filter'], now: () => number) {
    this.#now = now
    this.filter = filter
    this.#store = store
    this.#matcher = new ContentMatcher(filter)
    this.#hasKey = filter.text === undefined ? undefined : keyPredicate(filter.text)
    // A search for a key also lists a finished task that still reserves the key.
    const [plain, keyed] = [
      taskPredicate(filter),
      taskPredicate({ ...filter, key: filter.key ?? filter.text }),
    ]
    this.#passesFilter = (task, hasKey) => (hasKey ? keyed : plain)(task)
  }

  /** Hidden tasks can hold secrets. They are never compared, so not even the response time depends on a match. */
  readonly mayMatchEntry: IndexFilter = (id, encoded) => {
    if (isHidden(id)) return false
    if (this.#hasKey !== undefined && id.startsWith('key-')) return true
    return typeof encoded === 'string' ? this.#matcher.mayMatchText(encoded) : this.#matcher.mayMatch(encoded)
  }

  /** Loads the current state of the tasks. An item is undefined if its task does not match. */
  async load(ids: readonly string[]): Promise<Array<LoadedTask | undefined>> {
    const store = this.#store
    const ended = new Map((await store.lastRuns(ids)).map(each => [each.taskId, each]))
    const records = await store.loadStored(ids)
    try {
      return ids.map((id, i) => {
        const record = records[i]
        if (record === undefined || isExhaustedTombstone(record)) return this.#matchEnded(ended.get(id))
        const view = this.matchRecord(record)
        if (view === undefined) return undefined
        const task = { view, kept: [...record.kept], life: record.life, times: record }
        return { task, bytes: estimateResponseBytes(record, false) }
      })
    } finally {
      for (const record of records) if (record !== undefined) store.release(record)
    }
  }

  #matchEnded(ended: EndedRun | undefined): LoadedTask | undefined {
    if (ended === undefined || this.filter.state === undefined || isQueueFilter(this.filter)) return undefined
    const view = endedTaskView(ended)
    const hasKey = this.#hasKey?.(view) === true
    if (!this.#passesFilter(view, hasKey)) return undefined
    if (!this.#matcher.matches({ ...endedRunView(ended), key: view.key, payload: view.payload }, hasKey))
      return undefined
    return { task: { view, kept: [], life: ended.life }, bytes: ended.task?.definition.payload.length ?? 0 }
  }

  /** Returns the task's view if the task matches. */
  matchRecord(stored: LiveRecord): TaskView | undefined {
    const store = this.#store
    const matcher = this.#matcher
    const record = store.visible(stored)
    if (!isListed(record)) return undefined
    const { definition } = record
    const hasKey = this.#hasKey?.(definition) === true
    const mayMatch =
      hasKey ||
      matcher.mayMatch(definition.source, definition.start, definition.end) ||
      record.runs.some(({ body, steps }) => matcher.mayMatch(body) || steps?.payload !== undefined)
    if (!mayMatch || !matchesRecord(record, this.filter, this.#now())) return undefined
    const view = taskView(record, store.node)
    if (!this.#passesFilter(view, hasKey)) return undefined
    const contents = { task: view.id, key: view.key, payload: view.payload, meta: view.meta }
    if (matcher.matches(contents, hasKey)) return view
    // The record of a recurring task holds finished runs only briefly, so matching them would be unpredictable.
    const runs = record.runs.filter(({ state }) => !definition.recurring || !isRunEnd(state))
    return runs.some(run => matcher.matches({ ...runView(record, run, ''), ...contents }, hasKey))
      ? view
      : undefined
  }
}
