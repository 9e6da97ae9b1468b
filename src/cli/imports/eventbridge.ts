/**
 * Schedules and rules of EventBridge, wherever they are written: in Terraform, CloudFormation, SAM, the Serverless Framework, or by the aws command.
 * These spell the same fields in their own ways and places, so a schedule is any object that has an expression. Its target becomes the name of a
 * handler, and its input the payload.
 */

import { dirname } from 'node:path'
import { isObject } from '../../lib/json.ts'
import type { TaskOptions } from '../../task/options/options.ts'
import { filledIn } from './cloud-formation.ts'
import { eventBridgeTimes } from './dialects.ts'
import { documentsOf } from './documents.ts'
import {
  attemptsOf,
  type Draft,
  Fields,
  handlerOf,
  type Importer,
  NotTaken,
  plainName,
  safeName,
} from './reading.ts'
import { isOpen, parseTerraform, type TerraformFile, terraformValues } from './terraform.ts'

interface Found {
  readonly from: string
  /** The names that lead to its object, without the indexes of lists. */
  readonly path: readonly string[]
  readonly object: Record<string, unknown>
  /** The field with the expression. */
  readonly key: string
  readonly expression: string
  /** Of its resource, if that says one. */
  readonly type: string | undefined
}

const EXPRESSION = /^\s*(cron|rate|at)\s*\((.*)\)\s*$/s
const IS_OURS =
  /^(?:aws_scheduler_schedule|awscc_(?:scheduler|events)_\w+|aws_cloudwatch_event_rule|AWS::(?:Events::Rule|Scheduler::Schedule)|Schedule(?:V2)?)$/
/** Places of values, which a schedule may refer to. */
const VALUES = ['variable', 'locals', 'output', 'Parameters', 'Mappings', 'Outputs', 'custom', 'params']
/** Names on the way to a schedule that are not its own. */
const FILLERS = [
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
const UNIT_MS = new Map([
  ['minute', 60_000],
  ['hour', 3_600_000],
  ['day', 86_400_000],
])

export const readEventBridge: Importer = async (context, files, reading) => {
  const documents: { from: string; value: unknown }[] = []
  const terraform: TerraformFile[] = []
  for (const from of files) {
    const text = await context.read(from, 'the file')
    const isTerraform =
      /\.(?:tf|tfvars|tofu|hcl)$/.test(from) ||
      (!/\.(?:ya?ml|json)$/.test(from) && /^\s*(?:resource|module)\s+"/m.test(text))
    if (isTerraform) reading.attempt({ from, name: '' }, () => terraform.push(parseTerraform(from, text)))
    else
      for (const value of await documentsOf(text, from, reading))
        documents.push({ from, value: filledIn(value) })
  }
  for (const module of Map.groupBy(terraform, ({ from }) => dirname(from)).values())
    for (const [i, value] of terraformValues(module).entries())
      documents.push({ from: module[i]?.from ?? '', value })

  const all = documents.flatMap(({ from, value }) => foundIn(value, from, [], undefined))
  const isValue = ({ from, path }: Found): boolean =>
    from.endsWith('.tfvars') || VALUES.includes(path[0] ?? '')
  const used = new Set(all.filter(found => !isValue(found)).map(({ expression }) => expression))
  const counts = new Map<string, number>()
  for (const found of all) {
    if (isValue(found) && (used.has(found.expression) || !EXPRESSION.test(found.expression))) continue
    const beside = documents
      .filter(({ from }) => dirname(from) === dirname(found.from))
      .map(({ value }) => value)
    for (const target of targetsOf(found, beside)) {
      const own = nameOf(found)
      const count = (counts.get(`${found.from}\0${own}`) ?? 0) + 1
      counts.set(`${found.from}\0${own}`, count)
      reading.take({ from: found.from, name: count === 1 ? own : `${own}:${count}` }, () =>
        draftOf(found, target),
      )
    }
  }
  if (reading.drafts.length > 0)
    reading.notes.add(
      'no target in AWS is called: each task runs the handler that is named after its target, with the input as payload',
    )
}

function foundIn(value: unknown, from: string, path: readonly string[], type: string | undefined): Found[] {
  if (Array.isArray(value)) return value.flatMap(each => foundIn(each, from, path, type))
  if (!isObject(value)) return []
  const said =
    path[0] === 'resource'
      ? path[1]
      : (value.Type ?? (/^aws_/.test(String(value.type)) ? value.type : undefined))
  const own = typeof said === 'string' && !VALUES.includes(path[0] ?? '') ? said : type
  return Object.entries(value).flatMap(([key, each]) => {
    if (/^(?:description|tags|input|environment|for_?each)$/i.test(key)) return []
    const isNamed =
      plainName(key) === 'scheduleexpression' ||
      (/^(?:schedule|rate)$/i.test(key) && (path.includes('events') || IS_OURS.test(own ?? '')))
    const expressions = [each]
      .flat()
      .filter(text => typeof text === 'string' && (isNamed ? text !== '' : EXPRESSION.test(text)))
    if (expressions.length === 0) return foundIn(each, from, [...path, key], own)
    return expressions.map(expression => ({
      from,
      path,
      object: value,
      key,
      expression: String(expression),
      type: own,
    }))
  })
}

function nameOf({ object, path, key }: Found): string {
  const fields = new Fields(object)
  const name = fields.text('name')
  const group = fields.text('groupName') ?? 'default'
  const place = path.findLast(each => !FILLERS.includes(each)) ?? key
  const own = name === undefined || isOpen(name) ? place : name
  return group === 'default' || isOpen(group) ? own : `${group}:${own}`
}

/** A task is made for each. Terraform has the targets of a rule as resources of their own. */
function targetsOf({ object, path }: Found, documents: readonly unknown[]): unknown[] {
  const fields = new Fields(object)
  const own = [fields.value('target') ?? fields.value('targets') ?? []].flat()
  const [label, key] = path[1] === 'aws_cloudwatch_event_rule' ? (path[2] ?? '').split(/:(.*)/s) : []
  const others = documents
    .flatMap(each =>
      Object.entries(new Fields(each).at('resource').value('aws_cloudwatch_event_target') ?? {}),
    )
    .filter(([name, { rule }]) => {
      const named = /aws_cloudwatch_event_rule\.([\w-]+)/.exec(String(rule))?.[1]
      if (named === undefined) return label !== undefined && rule === object.name
      return (
        named === label &&
        (key === undefined || name.endsWith(`:${key}`) || String(rule).includes(`"${key}"`))
      )
    })
  const all = [...own, ...others.map(([, target]) => target)]
  return all.length === 0 ? [undefined] : all
}

function draftOf(found: Found, given: unknown): Draft {
  const { object, key, expression, type, path } = found
  if (type !== undefined && !IS_OURS.test(type))
    throw new NotTaken(`it is of ${type}, and no schedule of EventBridge`)
  if (isOpen(expression))
    throw new NotTaken(`its schedule is '${expression}': name the file that has the value, or fill it in`)
  const fields = new Fields(object)
  // SAM, the Serverless Framework and modules write the fields of the target beside those of the schedule.
  const target = given === undefined ? fields : new Fields(given, 'target')
  fields.ignore(key, 'target', 'targets', 'name', 'namePrefix', 'groupName', 'description', 'tags', 'method')
  fields.ignore('dependsOn', 'provider', 'lifecycle', 'creationDate', 'lastModificationDate', 'eventBusName')
  if (target !== fields) fields.ignore('arn')
  target.ignore('id', 'targetId', 'rule', 'dependsOn', 'provider', 'count', 'eventBusName')
  for (const each of new Set([fields, target]))
    each.drop('not carried: the handler has the rights of its process', 'roleArn')
  fields.drop('is not known from these files: one task is made', 'forEach')
  fields.ignore('actionAfterCompletion')

  let isPaused = false
  for (const name of ['state', 'enabled', 'isEnabled', 'count'].filter(each => fields.has(each))) {
    const isOn = fields.flag(name)
    if (isOn === undefined) fields.remark(name, 'is not known from these files, so the task is paused')
    isPaused ||= isOn !== true
  }
  const retries = target.at('retryPolicy').number('maximumRetryAttempts')
  const age = target.at('retryPolicy').number('maximumEventAgeInSeconds', 1)
  const { times, ...when } = whenOf(expression, fields)
  return {
    options: {
      name: handlerOf(target, 'arn', handlerName(target.text('arn'), path) ?? safeName(nameOf(found))),
      payload: payloadOf(target),
      ...when,
      retry: retries === undefined ? undefined : attemptsOf(target, 'retryPolicy', retries + 1),
      startWithin: age === undefined ? undefined : `${age}s`,
    },
    times,
    isPaused,
    remarks: [...new Set([fields, target])].flatMap(each => each.remarks()),
  }
}

function whenOf(expression: string, fields: Fields): Omit<TaskOptions, 'name'> & Pick<Draft, 'times'> {
  const [, kind, inner = ''] = EXPRESSION.exec(expression) ?? []
  if (kind === undefined)
    throw new NotTaken(`its schedule '${expression}' is none of cron(…), rate(…) and at(…)`)
  const tz = fields.text('scheduleExpressionTimezone') ?? fields.text('timezone') ?? 'UTC'
  if (isOpen(tz) && kind !== 'rate')
    throw new NotTaken(`its zone is '${tz}': name the file that has the value, or fill it in`)
  const window = fields.has('flexibleTimeWindow') ? fields.at('flexibleTimeWindow') : fields
  const minutes = window.number('maximumWindowInMinutes', 1)
  const isFlexible = minutes !== undefined && window.flag('useFlexibleTimeWindow') !== false
  const jitter = window.flag('mode') !== false && isFlexible ? `${minutes}m` : undefined
  if (kind === 'at') {
    fields.ignore('startDate', 'endDate')
    return { at: inner.trim(), tz }
  }
  if (jitter !== undefined) window.remark('maximumWindowInMinutes', 'is jitter: the same delay each time')
  const bounds = { start: fields.instant('startDate'), end: fields.instant('endDate'), jitter }
  if (kind === 'cron') return { ...bounds, times: [eventBridgeTimes(inner, tz)] }
  const [, count, unit = ''] = /^\s*(\d+)\s+([a-z]+?)s?\s*$/i.exec(inner) ?? []
  const unitMs = UNIT_MS.get(unit.toLowerCase())
  if (unitMs === undefined) throw new NotTaken(`'${expression}' is no rate in minutes, hours or days`)
  if (bounds.start === undefined)
    fields.remark('rate', 'counts from 1970 here, not from when the schedule was made')
  return { ...bounds, every: Number(count) * unitMs }
}

/** The name of the function, queue or state machine: in its address, in the reference to it, or of the resource whose event the schedule is. */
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
  return name === undefined || isOpen(name) ? undefined : safeName(name)
}

function payloadOf(target: Fields): unknown {
  const input = target.value('input')
  if (/\$\{|<aws\.scheduler\./.test(JSON.stringify(input ?? '')))
    target.remark('input', 'has placeholders, which are not filled in')
  try {
    return typeof input === 'string' ? JSON.parse(input) : input
  } catch {
    // A queue takes any text.
    return input
  }
}
