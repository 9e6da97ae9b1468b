/** `carillon audit`: lists who changed what. */

import { printable } from '../../lib/text.ts'
import { paginate } from '../../model/task/options/run-filter.ts'
import type { AuditEntry } from '../../model/wire/audit.ts'
import { EXIT } from '../arguments.ts'
import { auditDetailText, auditGapTexts } from '../audit-texts.ts'
import type { CommandContext } from '../context.ts'
import { findNode } from '../find-node.ts'
import { parseTimeArg } from '../instants.ts'
import { tableLines } from '../table.ts'
import { wallClockText } from '../texts.ts'
import { fetchNodeNamer, resolveIdOrKey } from './show.ts'

const PAGE_SIZE = 1000
const COLUMNS = [
  { title: 'TIME', least: 19 },
  { title: 'BY', least: 8 },
  { title: 'ACTION', least: 8 },
  { title: 'TARGET', yields: 1, least: 16 },
  { title: 'DETAIL', yields: 2, least: 10 },
]

export async function audit(context: CommandContext, [id]: readonly string[]): Promise<number> {
  const { flags, now, zone } = context
  const limit = flags.number('--limit', 1, 1_000_000) ?? (context.json ? Infinity : 100)
  const [since, until] = (['--since', '--until'] as const).map(name =>
    flags.read(name, (text, flag) => parseTimeArg(text, flag, { now, zone, side: 'past' })),
  )
  const node = await findNode(context)
  const task = id === undefined ? undefined : await resolveIdOrKey(node, id)
  const filter = { task, since, until, by: flags.read('--by', String), call: flags.read('--action', String) }
  const nameOf = await fetchNodeNamer(node)
  const entries: AuditEntry[] = []
  const warnings = new Set<string>()
  const pages = paginate(after =>
    node.audit({ ...filter, after, limit: Math.min(PAGE_SIZE, limit - entries.length) }),
  )
  for await (const page of pages) {
    entries.push(...page.entries)
    for (const text of auditGapTexts(page, nameOf, at => wallClockText(at, zone))) warnings.add(text)
    if (entries.length < limit) continue
    if (page.after !== null) warnings.add('Older entries exist. Raise --limit to list them.')
    break
  }
  if (context.json) for (const entry of entries) await context.printJson(entry)
  else for (const line of entryLines(context, entries)) await context.print(line)
  for (const text of warnings) context.warn(`carillon: ${text}`)
  return EXIT.done
}

function entryLines(context: CommandContext, entries: readonly AuditEntry[]): string[] {
  if (entries.length === 0)
    return ['No changes were found. The audit log does not record calls from application code.']
  const rows = entries.map(entry =>
    [wallClockText(entry.at, context.zone), entry.by, entry.call, entry.id ?? '', auditDetailText(entry)].map(
      printable,
    ),
  )
  return tableLines(COLUMNS, rows, context.width, (text, _, row) =>
    row < 0 ? context.paint('bold', text) : text,
  )
}
