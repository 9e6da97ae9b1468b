/** `carillon keys`: manages the access keys for the mesh's HTTP API. */

import type { Role } from '../../api/contracts/access.ts'
import { EXIT } from '../arguments.ts'
import type { CommandContext } from '../context.ts'
import { findNode } from '../find-node.ts'
import { tableLines } from '../table.ts'
import { instantText } from '../texts.ts'

/** Prints only the key, so that a script can capture it with `$(...)`. */
export async function add(context: CommandContext, [name = '']: readonly string[]): Promise<number> {
  const node = await findNode(context)
  const { flags } = context
  const created = await node.keys.add({
    name,
    role: flags.text<Role>('--role') ?? 'viewer',
    ttl: flags.text('--ttl'),
  })
  if (context.json) await context.printJson(created)
  else await context.print(created.key)
  return EXIT.done
}

const COLUMNS = [
  { title: 'NAME', yields: 1 },
  { title: 'ROLE' },
  { title: 'CREATED' },
  { title: 'EXPIRES' },
] as const

export async function ls(context: CommandContext): Promise<number> {
  const keys = await (await findNode(context)).keys.list()
  const { now, zone } = context
  if (context.json) await context.printJson(keys)
  else if (keys.length === 0)
    await context.print('No access keys. Create one with `carillon keys add NAME --role viewer`.')
  else {
    const rows = keys.map(({ name, role, createdAt, endsAt }) => [
      name,
      role,
      instantText(createdAt, now, zone),
      endsAt === null ? 'never' : instantText(endsAt, now, zone),
    ])
    for (const line of tableLines(COLUMNS, rows, context.width)) await context.print(line)
  }
  return EXIT.done
}

export async function revoke(context: CommandContext, names: readonly string[]): Promise<number> {
  const node = await findNode(context)
  let exit: number = EXIT.done
  for (const name of names) {
    const revoked = await node.keys.revoke(name)
    if (!revoked) exit = EXIT.failed
    if (context.json) await context.printJson({ name, revoked })
    else if (revoked) await context.print(`revoked ${name}`)
    else context.warn(`carillon: Access key ${name} was not found. List keys with \`carillon keys ls\`.`)
  }
  return exit
}
