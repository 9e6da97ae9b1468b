/**
 * Reads a schedule file, which is YAML, JSON or a module. The file has a `name`, which becomes a tag on its tasks, and
 * `tasks` in the format of `schedule()`. The name never defaults to the file name, because two projects with a
 * schedules.yaml would cancel each other's tasks.
 */

import { isCarillonError } from '../../errors.ts'
import { isObject } from '../../lib/json.ts'
import type { DefinitionInput } from '../../model/task/definition.ts'
import type { TaskOptions } from '../../model/task/options/options.ts'
import { invalid } from '../../model/task/options/schema.ts'
import { defineTask } from '../../model/task/options/validate.ts'
import { DEFAULT_POLICY } from '../../model/task/policy/policy.ts'
import { usageError } from '../arguments.ts'
import type { CommandContext } from '../context.ts'
import { offlineTaskDefaults } from '../task-plans.ts'
import { loadModule } from '../up/handlers-file.ts'
import { strictYamlDocuments } from '../yaml.ts'

export interface DeclaredTask {
  /** The options that are sent to the node. */
  readonly options: TaskOptions
  readonly definition: DefinitionInput
}

export interface SchedulesFile {
  readonly name: string
  readonly tasks: readonly DeclaredTask[]
}

const FILE_DESCRIPTION = 'the schedule file'
const TAG_PREFIX = 'schedules:'

export function tagOf(name: string): string {
  return TAG_PREFIX + name
}

/** Returns the name of the schedule file that owns a task with these tags. */
export function owningFileName(tags: readonly string[]): string | undefined {
  return tags.find(tag => tag.startsWith(TAG_PREFIX))?.slice(TAG_PREFIX.length)
}

/** Any error rejects the whole file, because skipping a task with a typo would cancel that task. */
export async function readSchedules(context: CommandContext, path: string): Promise<SchedulesFile> {
  const content = await contentOf(context, path)
  try {
    return parseSchedules(content, context.now)
  } catch (error) {
    throw isCarillonError(error) ? usageError(`${path}: ${error.message}`) : error
  }
}

async function contentOf(context: CommandContext, path: string): Promise<unknown> {
  if (/\.[cm]?[jt]s$/.test(path)) {
    const { name, tasks, default: main } = await loadModule(path, FILE_DESCRIPTION)
    return tasks === undefined && main !== undefined ? main : { name, tasks }
  }
  const documents = await strictYamlDocuments(
    await context.read(path, FILE_DESCRIPTION),
    path,
    keys => keys[0] === 'tasks' && (keys.includes('payload') || keys.includes('command')),
  )
  if (documents.length === 0) throw usageError(`${path} is empty. Expected an object with name and tasks.`)
  if (documents.length > 1)
    throw usageError(`${path} has ${documents.length} documents. Expected a single YAML document.`)
  return documents[0]
}

function parseSchedules(content: unknown, now: number): SchedulesFile {
  if (!isObject(content)) throw invalid('The content', content, 'an object with name and tasks')
  const { name, tasks, ...others } = content as Record<string, unknown>
  // As in Compose files, keys that begin with `x-` hold anchors for shared defaults.
  const other = Object.keys(others).find(key => !key.startsWith('x-'))
  if (other !== undefined)
    throw invalid(
      other,
      others[other],
      'only name and tasks at the top level. Put shared defaults under a key that begins with x-',
    )
  if (typeof name !== 'string' || !/^[\w.-]{1,60}$/.test(name))
    throw invalid(
      'name',
      name,
      "1 to 60 letters, digits, underscores, dots or hyphens, such as 'shop'. The name identifies the tasks that belong to this file",
    )
  if (!Array.isArray(tasks)) throw invalid('tasks', tasks, 'a list of tasks, or [] for none')
  const ids = new Set<string>()
  const wanted = tasks.map((given, i) => {
    const task = parseDeclaredTask(given, `tasks[${i}]`, name, now)
    const { id } = task.definition
    if (ids.has(id)) throw invalid(`tasks[${i}].id`, id, 'an id that is unique in the file')
    ids.add(id)
    return task
  })
  return { name, tasks: wanted }
}

function parseDeclaredTask(given: unknown, at: string, name: string, now: number): DeclaredTask {
  const defaults = offlineTaskDefaults(now)
  const task = given as TaskOptions
  const { schedule } = defineTask(task, defaults, at)
  if (task.id === undefined)
    throw invalid(`${at}.id`, undefined, 'an id, so that the next apply can find the task')
  if (schedule.kind === 'at')
    throw invalid(
      at,
      task.id,
      'a task with every, cron, rrule or when. A one-shot task would run again on every apply',
    )
  if (owningFileName(task.tags ?? []) !== undefined)
    throw invalid(`${at}.tags`, task.tags, `tags that do not begin with the reserved prefix '${TAG_PREFIX}'`)
  const options = {
    ...task,
    // Set these explicitly, so that the plan does not depend on the profile of the contacted node.
    guarantee: task.guarantee ?? DEFAULT_POLICY.guarantee,
    precision: task.precision ?? DEFAULT_POLICY.precision,
    tags: [...(task.tags ?? []), tagOf(name)],
  }
  return { options, definition: defineTask(options, defaults, at) }
}
