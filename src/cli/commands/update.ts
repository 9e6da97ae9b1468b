/** `carillon update`: changes the options of a task that the flags name. */

import { isObject } from '../../lib/json.ts'
import { omitUndefined } from '../../lib/omit-undefined.ts'
import type { TaskChanges } from '../../model/task/options/changes.ts'
import { checkZone } from '../../model/task/schedule/zone.ts'
import { EXIT, usageError } from '../arguments.ts'
import type { CommandContext } from '../context.ts'
import { findNode } from '../find-node.ts'
import { optionsFromFlags } from '../task-flags.ts'
import { instantText } from '../texts.ts'

export async function update(context: CommandContext, [id = '']: readonly string[]): Promise<number> {
  const { flags, now } = context
  const node = await findNode(context)
  const schedule = (await node.task(id))?.schedule
  const tz = flags.text('--tz')
  const zone = tz ?? (schedule !== undefined && 'tz' in schedule ? schedule.tz : undefined) ?? context.zone
  checkZone(zone)
  const given = omitUndefined({ ...(await optionsFromFlags(context, zone)), tz })
  const changes = (flags.list('--reset') ?? []).reduce(withReset, given)
  if (Object.keys(changes).length === 0)
    throw usageError(`Name at least one option to change. Example: carillon update ${id} --priority 5`)
  const result = await node.update(id, changes as TaskChanges, { ifUnchanged: flags.text('--if-unchanged') })
  if (context.json) await context.printJson(result)
  else {
    const nextAt = (await node.task(id))?.nextAt ?? null
    const next = nextAt === null ? '' : `, next ${instantText(nextAt, now, context.zone)}`
    await context.print(`${result.changed ? 'updated' : 'already has these values:'} ${id}${next}`)
  }
  return EXIT.done
}

/** `path` is an option such as `start-within` or `startWithin`, or one of its fields, such as `retry.base`. */
function withReset(changes: Readonly<Record<string, unknown>>, path: string): Record<string, unknown> {
  const [name = '', ...rest] = path.split('.')
  const option = name.replace(/-([a-z])/g, (_, letter: string) => letter.toUpperCase())
  const field = rest.join('.')
  const given = changes[option]
  if (given !== undefined && (field === '' || !isObject(given) || given[field] !== undefined))
    throw usageError(`--reset ${path} cannot be combined with a flag that sets ${option}.`)
  return { ...changes, [option]: field === '' ? null : { ...(given as object), [field]: null } }
}
