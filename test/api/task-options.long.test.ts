/** Sends a sample of every task option through each interface. The nodes have no handlers, so no task finishes. */

import { DatabaseSync } from 'node:sqlite'
import { expect, onTestFinished, test } from 'vitest'
import { stringify } from 'yaml'
import { longFlag } from '../../src/cli/flags.ts'
import { TASK_COMMANDS } from '../../src/cli/specs/tasks.ts'
import { createHttpClient } from '../../src/http/index.ts'
import { enqueue, relayOutbox } from '../../src/integrations/outbox/index.ts'
import { TASK_SCHEMA, type TaskOptions } from '../../src/model/task/options/options.ts'
import type { AnySchema } from '../../src/model/task/options/schema.ts'
import type { TaskView } from '../../src/model/task/views.ts'
import { fileOf, realNode } from '../cli/commands/real-node.ts'
import { CALENDARS, SAMPLES, type Sample } from '../support/task-option-samples.ts'

type Fixture = Awaited<ReturnType<typeof realNode>>

const samples = Object.entries(SAMPLES)

test('every task option has a sample, including nested options', () => {
  const pathsOf = ({ properties = {}, anyOf = [] }: AnySchema): string[][] => [
    ...Object.entries(properties).flatMap(([name, schema]) => [
      [name],
      ...pathsOf(schema).map(path => [name, ...path]),
    ]),
    ...anyOf.flatMap(pathsOf),
  ]
  const paths = pathsOf(TASK_SCHEMA as AnySchema)
  const isSampled = (path: string[]): boolean =>
    samples.some(
      ([, { options }]) => path.reduce((value, name) => Object(value)[name], options) !== undefined,
    )
  expect(paths).toContainEqual(['retry', 'maxDelay'])
  expect(paths.filter(path => !isSampled(path))).toEqual([])
})

test('every flag that sets a task option has a sample', () => {
  const specs = TASK_COMMANDS.find(({ name }) => name === 'schedule')?.options ?? []
  const flags = specs.filter(({ sets }) => sets !== undefined).map(longFlag)
  expect(flags).toContain('--done-by')
  expect(flags.filter(flag => !samples.some(([, { args }]) => args?.includes(flag)))).toEqual([])
})

test('the HTTP API stores every option', async () => {
  const fixture = await nodeWithCalendars()
  const client = createHttpClient({
    url: fixture.node.http?.url ?? '',
    token: fixture.node.http?.token ?? '',
  })
  await scheduleSamples(fixture, ({ options }) => client.schedule(options as TaskOptions))
})

test('carillon schedule stores every option', async () => {
  const fixture = await nodeWithCalendars()
  await scheduleSamples(fixture, async ({ options, args = ['--file', fileOf(JSON.stringify(options))] }) =>
    JSON.parse(await outputOf(fixture, 'schedule', ...args, '--force', '--json')),
  )
})

test('the outbox stores every option except id', async () => {
  const fixture = await nodeWithCalendars()
  const database = new DatabaseSync(':memory:')
  const relay = await relayOutbox(fixture.node, database, { pollMs: 5, log: () => undefined })
  onTestFinished(() => relay.close().then(() => database.close()))
  await scheduleSamples(fixture, async ({ options: { id: _, ...options } }) => {
    const task = await enqueue(database, options as TaskOptions)
    const pending = database.prepare('select id from carillon_outbox where refused is null')
    await expect.poll(() => pending.all(), { interval: 5, timeout: 20_000 }).toEqual([])
    return task
  })
  expect(database.prepare('select refused from carillon_outbox').all()).toEqual([])
})

test('a schedule file stores every option of a recurring task, and then shows no drift', async () => {
  const fixture = await nodeWithCalendars()
  const recurring = samples.filter(
    ([, { options }]) => options.every ?? options.cron ?? options.rrule ?? options.when,
  )
  const file = fileOf(stringify({ name: 'shop', tasks: recurring.map(([, { options }]) => options) }))
  await outputOf(fixture, 'apply', file)
  for (const [name, { options, view }] of recurring) {
    const { policy, ...task } = (await fixture.node.task(options.id as string)) as TaskView
    const tags = policy.tags.filter(tag => tag !== 'schedules:shop')
    expect.soft({ ...task, policy: { ...policy, tags } }, name).toMatchObject(view)
  }
  await outputOf(fixture, 'plan', file, '--check')
})

test('schedule() stores every option, and a backup, an export and an edited export preserve it', async () => {
  const source = await nodeWithCalendars()
  await scheduleSamples(source, ({ options }) => source.node.schedule(options as TaskOptions))
  const original = await definitionsOf(source)
  expect(original).toHaveLength(samples.length)
  const load = async (...args: string[]) => {
    const target = await realNode({})
    await outputOf(target, ...args)
    return definitionsOf(target)
  }

  const backup = fileOf('')
  await outputOf(source, 'backup', backup)
  expect.soft(await load('restore', backup, '--yes')).toEqual(original)

  const exported = await outputOf(source, 'export')
  expect.soft(await load('schedule', '--force', '--file', fileOf(exported))).toEqual(original)

  // An edit makes the import read the exported options instead of the stored record. Debounce and throttle apply
  // to a single call, so only the due time that they produced remains.
  const edited = exported.replace(/"precision":"\w+"/g, '"precision":"high"')
  expect.soft(await load('schedule', '--force', '--file', fileOf(edited))).toEqual(
    original.map(task => ({
      ...task,
      keyTtlMs: task.policy.throttleMs === undefined ? task.keyTtlMs : undefined,
      policy: { ...task.policy, precision: 'high', debounce: undefined, throttleMs: undefined },
    })),
  )
})

async function nodeWithCalendars(): Promise<Fixture> {
  const fixture = await realNode({})
  for (const [name, calendar] of Object.entries(CALENDARS)) await fixture.node.calendars.set(name, calendar)
  return fixture
}

/** Schedules each sample, and checks the task that the node stores for it. */
async function scheduleSamples(
  { node }: Fixture,
  schedule: (sample: Sample) => Promise<{ readonly id: string }>,
): Promise<void> {
  for (const [name, sample] of samples) {
    const task = await node.task((await schedule(sample)).id)
    expect.soft(task, name).toMatchObject(sample.view)
    if (sample.delayMs === undefined) continue
    const dueAt = task?.schedule.kind === 'at' ? task.schedule.at : Number.NaN
    expect.soft(Math.abs(dueAt - Date.now() - sample.delayMs), name).toBeLessThan(60_000)
  }
}

async function outputOf({ cli }: Fixture, ...args: string[]): Promise<string> {
  const { code, out, err } = await cli(...args)
  expect(code, `carillon ${args.join(' ')}\n${out}${err}`).toBe(0)
  return out
}

async function definitionsOf({ node }: Fixture) {
  const tasks = await Array.fromAsync(node.tasks())
  return tasks
    .map(({ id, name, payload, schedule, policy, tenant, meta, key, keyTtlMs }) => ({
      id,
      name,
      payload,
      schedule,
      policy,
      tenant,
      meta,
      key,
      keyTtlMs,
    }))
    .sort((a, b) => a.id.localeCompare(b.id))
}
