/** Retries failed runs, optionally with a changed payload, and counts the outcomes. */

import { changeInOrder, fifoTargetsOf } from '../../src/api/bulk/fifo-targets.ts'
import type { PayloadChange } from '../../src/api/contracts/common-calls.ts'
import { isTransientError } from '../../src/errors.ts'
import type { HttpClient } from '../../src/http/client.ts'
import { isObject } from '../../src/lib/json.ts'
import { isFailed } from '../../src/model/task/states.ts'
import type { RunView, TaskView } from '../../src/model/task/views.ts'
import { errorOf } from '../data/mesh.ts'
import { numberText, pluralize } from '../parts/format.ts'
import { parsePayload } from '../task/draft.ts'
import { callEach } from '../tasks/bulk.ts'

type RedriveApi = Pick<HttpClient, 'each' | 'runs' | 'retry' | 'task'>

export interface RedriveResult {
  /** The runs that were retried. */
  readonly started: readonly RunView[]
  /** The runs that needed no retry, for example because someone else retried them first. */
  readonly well: readonly RunView[]
  readonly refused: number
  /** The message of the first rejection. */
  readonly why: string | undefined
}

export async function redrive(
  calls: RedriveApi,
  runs: readonly RunView[],
  edit?: PayloadChange,
): Promise<RedriveResult> {
  const byId = new Map(runs.map(run => [run.id, run]))
  const refused = new Map<string, { readonly code: string; readonly message: string }>()
  if (edit === undefined) {
    for await (const changed of calls.each('retry', [...byId.keys()]))
      for (const each of changed.refused) refused.set(each.id, each)
  } else {
    const tasks = new Map<string, TaskView | null>()
    const refuse = (id: string) => (error: unknown) => void refused.set(id, errorOf(error))
    const taskIdOf = (id: string): string => (byId.get(id) as RunView).task
    const retry = (id: string): Promise<string> => calls.retry(id, edit)
    await callEach([...byId.keys()], id =>
      calls.task(taskIdOf(id)).then(task => tasks.set(id, task), refuse(id)),
    )
    const others = [...tasks.keys()].filter(id => tasks.get(id)?.fifoPosition === undefined)
    await callEach(others, id => retry(id).catch(refuse(id)))
    const ordered = fifoTargetsOf('retry', tasks)
    const retries = changeInOrder(ordered, ([id]) => retry(id), isTransientError)
    await Promise.all(ordered.map(([id], i) => retries[i]?.catch(refuse(id))))
  }
  const wellIds = new Set<string>()
  await callEach([...refused.keys()], async id => {
    if (await isNoLongerFailed(calls, id, refused.get(id)?.code)) wellIds.add(id)
  })
  const rejections = [...refused].flatMap(([id, error]) => (wellIds.has(id) ? [] : error))
  return {
    started: [...byId.values()].filter(({ id }) => !refused.has(id)),
    well: [...byId.values()].filter(({ id }) => wellIds.has(id)),
    refused: rejections.length,
    why: rejections[0]?.message,
  }
}

/** CONFLICT can also mean that a failed run must not be retried, for example because its parent was rolled back. */
async function isNoLongerFailed(calls: RedriveApi, id: string, code: string | undefined): Promise<boolean> {
  if (code !== 'CONFLICT') return code === 'NOT_FOUND'
  return calls.runs(id, { limit: 1 }).then(
    ([run]) => run === undefined || !isFailed(run),
    () => false,
  )
}

/** For example, '3 runs retried, 1 no longer needed a retry'. */
export function redriveSummary({ started, well, refused, why }: RedriveResult): string {
  const parts = [
    `${pluralize(started.length, 'run')} retried`,
    ...(well.length === 0 ? [] : [`${numberText(well.length)} no longer needed a retry`]),
    ...(refused === 0 ? [] : [`${numberText(refused)} could not be retried: ${why}`]),
  ]
  return parts.join(', ')
}

/** Parses the fields to change in several payloads. Throws unless the text is a JSON object. */
export function parsePayloadPatch(text: string): object {
  const patch = parsePayload(text)
  if (isObject(patch)) return patch
  throw new Error('Enter a JSON object with the fields to change, such as {"retries": 3}.')
}
