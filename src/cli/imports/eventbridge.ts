/**
 * Imports EventBridge schedules and rules from Terraform, CloudFormation, SAM, the Serverless Framework or AWS CLI
 * output. These formats name and nest the same fields differently, so any object with a schedule expression counts as a
 * schedule. Its target becomes the handler name, and its input becomes the payload.
 */

import { dirname, resolve } from 'node:path'
import { isObject } from '../../lib/json.ts'
import type { TaskOptions } from '../../model/task/options/options.ts'
import { parseEventBridgeCron } from '../../model/task/schedule/foreign/dialects.ts'
import { calledModules, isDeployed, loadStacks } from './deployment.ts'
import { clampAttempts, Fields, normalizeFieldName, toHandlerName } from './fields.ts'
import { parseExact, stringifyExact } from './json.ts'
import { type ImportCollector, type Importer, NotImportable, safeName, type TaskDraft } from './reading.ts'
import { isUnresolved, isVariableFile } from './terraform.ts'

interface FoundSchedule {
  readonly from: string
  /** The keys that lead to the schedule's object, without list indexes. */
  readonly path: readonly string[]
  /** The objects that enclose `object`, outermost first. */
  readonly parents: readonly unknown[]
  readonly object: Record<string, unknown>
  /** The field with the expression. */
  readonly key: string
  readonly expression: string
  /** The type of the enclosing resource, if declared. */
  readonly type: string | undefined
}

const SCHEDULE_EXPRESSION_PATTERN = /^\s*(cron|rate|at)\s*\((.*)\)\s*$/s
const EVENTBRIDGE_TYPE =
  /^(?:aws_scheduler_schedule|awscc_(?:scheduler|events)_\w+|aws_cloudwatch_event_rule|AWS::(?:Events::Rule|Scheduler::Schedule)|Schedule(?:V2)?)$/
/** Top-level sections that define values, as opposed to resources. */
const VALUE_SECTIONS = [
  'variable',
  'locals',
  'output',
  'Parameters',
  'Mappings',
  'Outputs',
  'custom',
  'params',
]
/** Structural keys that are skipped when a schedule's name is derived from its path. */
const STRUCTURAL_KEYS = [
  'Properties',
  'events',
  'schedule',
  'Rules',
  'Schedules',
  'schedules',
  'rules',
  'locals',
  'custom',
]
/**
 * Matches the template paths that can contain schedule definitions, such as `functions.NAME.events`. An unresolved
 * variable at such a path may hide schedules.
 */
const SCHEDULE_CONTAINER_PATH =
  /^(?:functions(?:\.[^.]+(?:\.events)?)?|resources|Resources(?:\..+\.Events(?:\.[^.]+)?)?|module\.[^.]+\.(?:schedules|rules))$/
const UNIT_MS = new Map([
  ['minute', 60_000],
  ['hour', 3_600_000],
  ['day', 86_400_000],
])

export const readEventBridge: Importer = async (context, files, reading) => {
  const documents = await loadStacks(context, files, reading)
  const modules = calledModules(documents)
  const all = documents.flatMap(({ from, value }) =>
    findSchedules(value, { from, path: [], parents: [], type: undefined }, reading),
  )
  const used = new Set(all.filter(found => !isVariableDefinition(found)).map(({ expression }) => expression))
  const isResolved = used.size > 0 && ![...used].some(isUnresolved)
  const counts = new Map<string, number>()
  for (const found of all) {
    if (
      isVariableDefinition(found) &&
      (used.has(found.expression) || !SCHEDULE_EXPRESSION_PATTERN.test(found.expression))
    )
      continue
    if (isVariableDefinition(found) && isResolved) {
      reading.omissions.add(
        `${found.from}: ${[...found.path, found.key].join('.')} is not imported, because no schedule was found that uses ${found.expression}.`,
      )
      continue
    }
    const siblings = documents
      .filter(({ from }) => dirname(from) === dirname(found.from))
      .map(({ value }) => value)
    for (const target of targetsOf(found, siblings)) {
      const own = nameOf(found)
      const count = (counts.get(`${found.from}\0${own}`) ?? 0) + 1
      counts.set(`${found.from}\0${own}`, count)
      reading.addDraft({ from: found.from, name: count === 1 ? own : `${own}:${count}` }, () =>
        scheduleToDraft(found, target, modules.has(resolve(dirname(found.from)))),
      )
    }
  }
  if (reading.drafts.length + reading.notTaken.length === 0)
    reading.omissions.add(
      'The input has no schedule expression. `aws scheduler list-schedules` omits expressions, so export each schedule with `get-schedule`.',
    )
  if (reading.drafts.length === 0) return
  reading.notes.add(
    "Imported tasks do not call AWS targets. Each task runs the handler that is named after its target, with the target's input as the payload.",
  )
  reading.notes.add(
    'Variables and parameters were resolved from these files. Check whether your deployment overrides them.',
  )
}

function isVariableDefinition({ from, path }: FoundSchedule): boolean {
  return isVariableFile(from) || VALUE_SECTIONS.includes(path[0] ?? '')
}

function findSchedules(
  value: unknown,
  place: Pick<FoundSchedule, 'from' | 'path' | 'parents' | 'type'>,
  reading: ImportCollector,
): FoundSchedule[] {
  const { from, path, parents, type } = place
  if (Array.isArray(value)) return value.flatMap(each => findSchedules(each, place, reading))
  if (isUnresolved(value) && SCHEDULE_CONTAINER_PATH.test(path.join('.')))
    reading.omissions.add(
      `${from}: ${path.join('.')} is ${value}, which is not evaluated and may contain schedules.`,
    )
  if (!isObject(value) || value.for_each === false) return []
  const hasNames =
    path[0] === 'resource'
      ? path.length === 2
      : /^(?:Resources|functions|Events|module|schedules|rules)$/.test(path.at(-1) ?? '')
  const declaredType =
    path[0] === 'resource'
      ? path[1]
      : (value.Type ?? (/^aws_/.test(String(value.type)) ? value.type : undefined))
  const own =
    typeof declaredType === 'string' && !VALUE_SECTIONS.includes(path[0] ?? '') ? declaredType : type
  return Object.entries(value).flatMap(([key, each]) => {
    if (!hasNames && /^(?:description|tags|input|environment|for_?each)$/i.test(key)) return []
    const isNamed =
      normalizeFieldName(key) === 'scheduleexpression' ||
      (/^(?:schedule|rate)$/i.test(key) && (path.includes('events') || EVENTBRIDGE_TYPE.test(own ?? '')))
    const expressions = [each]
      .flat()
      .filter(
        text => typeof text === 'string' && (isNamed ? text !== '' : SCHEDULE_EXPRESSION_PATTERN.test(text)),
      )
    if (expressions.length === 0) {
      if (
        normalizeFieldName(key) === 'scheduleexpression' &&
        isObject(each) &&
        EVENTBRIDGE_TYPE.test(own ?? '')
      )
        reading.reject({ from, name: path.join('.') }, `${key} is not a string. Render the template first.`)
      return findSchedules(
        each,
        { from, path: [...path, key], parents: [...parents, value], type: own },
        reading,
      )
    }
    return expressions.map(expression => ({
      from,
      path,
      parents,
      object: value,
      key,
      expression: String(expression),
      type: own,
    }))
  })
}

function nameOf({ object, path, key }: FoundSchedule): string {
  const fields = new Fields(object)
  const name = fields.text('name')
  const group = fields.text('groupName') ?? 'default'
  const place = path.findLast(each => !STRUCTURAL_KEYS.includes(each)) ?? key
  const own = name === undefined || isUnresolved(name) ? place : name
  return group === 'default' || isUnresolved(group) ? own : `${group}:${own}`
}

/**
 * Returns a schedule's targets, each of which becomes a task. Terraform declares a rule's targets as separate
 * resources.
 */
function targetsOf({ object, path, parents }: FoundSchedule, documents: readonly unknown[]): unknown[] {
  const fields = new Fields(object)
  // The EventBridge module for Terraform lists targets under the name of their rule.
  const listed =
    path.at(-2) === 'rules' ? new Fields(parents.at(-2)).at('targets').value(path.at(-1) ?? '') : undefined
  const own = [fields.value('target') ?? fields.value('targets') ?? listed ?? []]
    .flat()
    .filter(each => each !== null)
  const [label, key] = path[1] === 'aws_cloudwatch_event_rule' ? (path[2] ?? '').split(/:(.*)/s) : []
  const others = documents
    .flatMap(each =>
      Object.entries(new Fields(each).at('resource').value('aws_cloudwatch_event_target') ?? {}),
    )
    .filter(([name, target]) => {
      const rule = new Fields(target).text('rule')
      const named = /aws_cloudwatch_event_rule\.([\w-]+)/.exec(String(rule))?.[1]
      if (named === undefined) return label !== undefined && rule !== undefined && rule === object.name
      return (
        named === label &&
        (key === undefined || name.endsWith(`:${key}`) || String(rule).includes(`"${key}"`))
      )
    })
  const all = [...own, ...others.map(([, target]) => target)]
  return all.length === 0 ? [undefined] : all
}

function scheduleToDraft(found: FoundSchedule, given: unknown, isInModule: boolean): TaskDraft {
  const { object, key, expression, type, path } = found
  if (type !== undefined && !EVENTBRIDGE_TYPE.test(type))
    throw new NotImportable(`The resource type is ${type}, which is not an EventBridge schedule.`)
  if (isUnresolved(expression))
    throw new NotImportable(
      `The schedule '${expression}' contains an unresolved variable. Add the file that defines the variable, or fill in the value.`,
    )
  const fields = new Fields(object)
  // SAM, the Serverless Framework and modules write the fields of the target beside those of the schedule.
  const target = given === undefined ? fields : new Fields(given, 'target')
  fields.ignore(key, 'target', 'targets', 'name', 'namePrefix', 'groupName', 'description', 'tags', 'method')
  fields.ignore('dependsOn', 'provider', 'lifecycle', 'creationDate', 'lastModificationDate')
  if (target !== fields) fields.ignore('arn')
  target.ignore('id', 'name', 'targetId', 'rule', 'dependsOn', 'provider', 'lifecycle')
  for (const each of new Set([fields, target])) {
    each.drop('not imported: the handler runs with the permissions of its own process', 'roleArn')
    each.ignoreDefaults({ eventBusName: 'default', forceDestroy: false })
  }
  fields.ignore('actionAfterCompletion')

  const arn = target.text('arn')
  const handler = handlerName(arn, path)
  const isPaused = !isActive(found, given, fields, target) || isInModule
  if (isInModule)
    fields.remark(
      'module',
      'the schedule is in a Terraform module whose arguments and count are not evaluated, so the task is paused',
    )
  // In the output of `aws events list-rules`, the ARN belongs to the rule.
  if (handler === undefined || /^arn:[\w-]+:events:.*:rule\//.test(arn ?? ''))
    fields.remark(
      'target',
      'cannot be determined from these files, so the handler is named after the schedule',
    )
  const retries = target.at('retryPolicy').number('maximumRetryAttempts')
  const age = target.at('retryPolicy').number('maximumEventAgeInSeconds', 1)
  if (age !== undefined)
    target
      .at('retryPolicy')
      .remark(
        'maximumEventAgeInSeconds',
        'is imported as the startWithin option, which limits the wait for the first attempt but not the retries',
      )
  const { times, ...when } = scheduleOptionsOf(expression, fields)
  return {
    options: {
      name: toHandlerName(target, 'arn', handler ?? safeName(nameOf(found))),
      payload: payloadOf(target),
      ...when,
      retry: retries === undefined ? undefined : clampAttempts(target, 'retryPolicy', retries + 1),
      startWithin: age === undefined ? undefined : `${age}s`,
    },
    times,
    consumer: arn,
    isPaused,
    remarks: [...new Set([fields, target])].flatMap(each => each.remarks()),
  }
}

/**
 * Returns true if the schedule and its target are deployed and enabled. The checks do not short-circuit, so that the
 * user sees every reason why a task is paused.
 */
function isActive(found: FoundSchedule, given: unknown, fields: Fields, target: Fields): boolean {
  const hasNoTarget =
    given === undefined
      ? /^(?:aws_cloudwatch_event_rule|AWS::Events::Rule)$/.test(found.type ?? '')
      : !isObject(given)
  if (hasNoTarget)
    fields.remark('targets', 'no target for this rule was found in the imported files, so the task is paused')
  if (isVariableDefinition(found))
    fields.remark(found.key, 'is a variable that no resource in these files uses, so the task is paused')
  return [
    !hasNoTarget && !isVariableDefinition(found),
    isDeployed([...found.parents, found.object], fields),
    isDeployed([given], target),
    ...['state', 'enabled', 'isEnabled'].map(
      name => !fields.has(name) || fields.flag(name, 'the task is paused') === true,
    ),
  ].every(Boolean)
}

function scheduleOptionsOf(
  expression: string,
  fields: Fields,
): Omit<TaskOptions, 'name'> & Pick<TaskDraft, 'times'> {
  const [, kind, inner = ''] = SCHEDULE_EXPRESSION_PATTERN.exec(expression) ?? []
  if (kind === undefined)
    throw new NotImportable(`The schedule is '${expression}'. Expected cron(…), rate(…) or at(…).`)
  const tz = fields.string('scheduleExpressionTimezone') ?? fields.string('timezone') ?? 'UTC'
  if (isUnresolved(tz) && kind !== 'rate')
    throw new NotImportable(
      `The time zone '${tz}' contains an unresolved variable. Add the file that defines the variable, or fill in the value.`,
    )
  const window = fields.has('flexibleTimeWindow') ? fields.at('flexibleTimeWindow') : fields
  const minutes = window.number('maximumWindowInMinutes', 1)
  const isFlexible = window.flag('useFlexibleTimeWindow') !== false && minutes !== undefined
  const mode = window.value('mode') === false ? 'OFF' : window.choice('mode', ['OFF', 'FLEXIBLE'])
  const jitter = mode !== 'OFF' && isFlexible ? `${minutes}m` : undefined
  if (kind === 'at') {
    if (jitter !== undefined)
      window.remark('maximumWindowInMinutes', 'not imported: the task runs at the start of the window')
    // EventBridge ignores these dates for a one-time schedule.
    fields.ignore('startDate', 'endDate')
    return { at: inner.trim(), tz }
  }
  if (jitter !== undefined)
    window.remark(
      'maximumWindowInMinutes',
      'is imported as the jitter option, which delays every occurrence by the same amount',
    )
  const bounds = {
    start: fields.instant('startDate', 'seconds'),
    end: fields.instant('endDate', 'seconds'),
    jitter,
  }
  if (kind === 'cron') return { ...bounds, times: [parseEventBridgeCron(inner, tz)] }
  const [, count, unit = ''] = /^\s*(\d+)\s+([a-z]+?)s?\s*$/i.exec(inner) ?? []
  const unitMs = UNIT_MS.get(unit.toLowerCase())
  if (unitMs === undefined)
    throw new NotImportable(`'${expression}' is not a rate in minutes, hours or days.`)
  if (bounds.start === undefined)
    fields.remark('rate', 'the interval is aligned to the Unix epoch, not to the creation of the schedule')
  return { ...bounds, every: Number(count) * unitMs }
}

/**
 * Derives the target's name from its ARN, from a reference to it, or from the resource that declares the schedule as an
 * event.
 */
function handlerName(arn: string | undefined, path: readonly string[]): string | undefined {
  if (arn === undefined) {
    const events = path.findIndex(name => /^events$/i.test(name))
    const owner = path.slice(0, Math.max(0, events)).findLast(name => name !== 'Properties')
    return owner === undefined ? undefined : safeName(owner)
  }
  const name = arn.startsWith('arn:')
    ? (/:function:([^:]+)/.exec(arn)?.[1] ?? arn.split(/[:/]/).at(-1))
    : (/\["([^"]+)"\]/.exec(arn) ??
        /^\$\{(?:data\.)?(?:aws_\w+\.|module\.|var\.|local\.)?([\w-]+)/.exec(arn))?.[1]
  return name === undefined || isUnresolved(name) ? undefined : safeName(name)
}

function payloadOf(target: Fields): unknown {
  const input = target.value('input')
  if (/[$%{]\{|<aws\.scheduler\./.test(stringifyExact(input ?? '')))
    target.remark('input', 'has placeholders, which are not filled in')
  try {
    return typeof input === 'string' ? parseExact(input) : input
  } catch {
    // The input need not be JSON, because a queue accepts any string.
    return input
  }
}
