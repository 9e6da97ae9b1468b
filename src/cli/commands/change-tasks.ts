/** The commands that change tasks: cancel, pause, resume, trigger, retry, send. */

import type { RetryChange } from '../../api/contracts/common-calls.ts'
import { omitUndefined } from '../../lib/omit-undefined.ts'
import { printable } from '../../lib/text.ts'
import type { BulkAction } from '../../model/task/bulk.ts'
import { CliError, EXIT, parseJsonArg, usageError } from '../arguments.ts'
import { type CommandContext, toCliFailure } from '../context.ts'
import { findNode } from '../find-node.ts'
import { mapConcurrently } from '../map-concurrently.ts'
import { waitForEnd, waitTimeoutOf } from '../progress.ts'
import type { RemoteNode } from '../remote.ts'
import { instantText } from '../texts.ts'
import { BULK_FLAGS, changeMatching } from './bulk.ts'
import { fetchFreezeState, warnIfFrozen } from './freeze.ts'
import { toTaskId } from './show.ts'
import { awaitedMessages } from './steps.ts'

interface ActionResult {
  readonly text: string
  readonly ok: boolean
  readonly data?: object
  readonly exit?: number
}

/**
 * Applies `act` to each ID and prints the results in order. A rejected request does not stop the others, but makes the
 * exit code non-zero.
 */
async function each(
  context: CommandContext,
  ids: readonly string[],
  act: (id: string) => Promise<ActionResult>,
): Promise<number> {
  let exit: number = EXIT.done
  for await (const { id, done, error } of mapConcurrently(ids, act)) {
    if (done === undefined) {
      if (toCliFailure(error).exit === EXIT.unreachable) throw error
      exit = Math.max(exit, context.fail(error))
      continue
    }
    if (context.json) await context.printJson({ id, ok: done.ok, ...done.data })
    else if (done.ok) await context.print(printable(context.withConnectionFlags(done.text)))
    else context.warn(`carillon: ${context.withConnectionFlags(done.text)}`)
    exit = Math.max(exit, done.ok ? EXIT.done : EXIT.failed, done.exit ?? EXIT.done)
  }
  return exit
}

/** Changes the tasks with the given IDs or, with `--all`, every task that matches the filters. */
async function change(
  context: CommandContext,
  ids: readonly string[],
  action: BulkAction,
  changeOne: (node: RemoteNode, id: string) => Promise<ActionResult>,
): Promise<number> {
  const all = context.flags.has('--all')
  const flag = [...BULK_FLAGS, '--dry-run' as const].find(each => context.flags.has(each))
  if (flag !== undefined && !all) throw usageError(`${flag} requires --all.`)
  if (ids.length > 0 === all) throw usageError(`${action} needs either task IDs or --all, but not both.`)
  if (all) return changeMatching(context, action)
  const node = await findNode(context)
  return each(context, ids, id => changeOne(node, id))
}

export function cancel(context: CommandContext, ids: readonly string[]): Promise<number> {
  return change(context, ids, 'cancel', async (node, id) => {
    const ok = await node.cancel(id)
    return {
      ok,
      text: ok ? `cancelled ${id}` : `${id} has already finished, so there is nothing to cancel.`,
      data: { cancelled: ok },
    }
  })
}

export function pause(context: CommandContext, ids: readonly string[]): Promise<number> {
  return change(context, ids, 'pause', async (node, id) => {
    await node.pause(id)
    return { ok: true, text: `paused ${id} (resume it with \`carillon resume ${id}\`)` }
  })
}

export function resume(context: CommandContext, ids: readonly string[]): Promise<number> {
  return change(context, ids, 'resume', async (node, id) => {
    const ok = await node.resume(id)
    if (!ok) return { ok, text: `${id} was not paused` }
    const next = (await node.task(id))?.nextAt ?? null
    return {
      ok,
      text: `resumed ${id}${next === null ? '' : `, next ${instantText(next, context.now, context.zone)}`}`,
      data: { nextAt: next },
    }
  })
}

export function trigger(context: CommandContext, ids: readonly string[]): Promise<number> {
  const call = async (node: RemoteNode, id: string): Promise<string> => {
    try {
      return await node.trigger(id)
    } catch (error) {
      const isHandler =
        toCliFailure(error).code === 'NOT_FOUND' && (await node.status()).handlers.includes(id)
      if (!isHandler) throw error
      const text = `'${id}' is a handler name, not a task ID. Create a task for it with \`carillon schedule ${id}\`.`
      throw new CliError(EXIT.failed, 'NOT_FOUND', text)
    }
  }
  return runNow(context, ids, 'triggered', call)
}

export async function retry(context: CommandContext, ids: readonly string[]): Promise<number> {
  const { flags } = context
  if ([ids.length > 0, flags.has('--failure'), flags.has('--all')].filter(Boolean).length !== 1)
    throw usageError(
      'retry needs exactly one of: task or run IDs, --failure (an ID from `carillon failures`), or --all.',
    )
  if (flags.has('--payload') && flags.has('--merge'))
    throw usageError('--payload cannot be combined with --merge.')
  const change = omitUndefined({
    payload: flags.json('--payload'),
    merge: flags.json('--merge'),
    from: flags.text('--from'),
    ignoreStepChanges: flags.has('--ignore-step-changes') || undefined,
  })
  if (ids.length > 0) {
    if (flags.has('--name') || flags.has('--tag'))
      throw usageError('--name and --tag require --all or --failure.')
    const flag = BULK_FLAGS.find(each => flags.has(each))
    if (flag !== undefined) throw usageError(`${flag} requires --all or --failure.`)
    if (flags.has('--dry-run')) return printRetryPlans(context, ids, change)
    return runNow(context, ids, 'retrying', (node, id) => node.retry(id, change))
  }
  if (flags.has('--wait'))
    throw usageError('--wait requires task or run IDs. It cannot be combined with --all or --failure.')
  return changeMatching(context, 'retry', { ...change, ignoreStepChanges: change.ignoreStepChanges === true })
}

async function printRetryPlans(
  context: CommandContext,
  ids: readonly string[],
  change: RetryChange,
): Promise<number> {
  const node = await findNode(context)
  const list = (names: readonly string[]): string =>
    names.length > LISTED_STEPS_MAX
      ? `${names.slice(0, LISTED_STEPS_MAX).join(', ')} and ${names.length - LISTED_STEPS_MAX} more`
      : names.join(', ') || 'nothing'
  return each(context, ids, async id => {
    const plan = await node.retry(id, { ...change, dryRun: true })
    return {
      ok: true,
      text: `A retry of ${plan.run} would reuse: ${list(plan.kept)}. It would run again: ${list(plan.again)}.`,
      data: plan,
    }
  })
}

const LISTED_STEPS_MAX = 20

async function runNow(
  context: CommandContext,
  ids: readonly string[],
  did: string,
  call: (node: RemoteNode, id: string) => Promise<string>,
): Promise<number> {
  const maxMs = waitTimeoutOf(context.flags)
  const node = await findNode(context)
  const frozen = fetchFreezeState(node)
  const started: string[] = []
  const exit = await each(context, ids, async id => {
    const run = await call(node, id)
    started.push(run)
    return { ok: true, text: `${did} ${id}: run ${run}`, data: { run } }
  })
  const status = await frozen
  if (started.length > 0) warnIfFrozen(context, status)
  if (!context.flags.has('--wait')) return exit
  const ends = await Promise.all(started.map(run => waitForEnd(context, node, run, maxMs)))
  return Math.max(exit, ...ends)
}

/** `carillon send`: delivers a message to a workflow run. */
export async function send(
  context: CommandContext,
  [id = '', name = '', json]: readonly string[],
): Promise<number> {
  const value = json === undefined ? undefined : parseJsonArg(json, 'value')
  const node = await findNode(context)
  // Read the task first, because after delivery the run may already wait for another message. A failed read does not
  // prevent the send.
  const task = await node.task(toTaskId(id)).catch(() => null)
  const run = await node.send(id, name, value)
  if (context.json) await context.printJson({ id, run })
  else
    await context.print(
      printable(
        context.withConnectionFlags(
          `sent ${name} to run ${run} (check progress with \`carillon show ${id}\`)`,
        ),
      ),
    )
  const open = task?.open.find(each => each.id === run)
  const awaited = open === undefined ? [] : awaitedMessages(open)
  if (awaited.length > 0 && !awaited.includes(name))
    context.warn(
      `carillon: The run is waiting for the message ${awaited.join(' or ')}. The message ${name} is stored until the handler asks for it.`,
    )
  return EXIT.done
}
