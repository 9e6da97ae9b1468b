/** `carillon doctor`: checks everything that a node needs, and reports each problem with a remedy. */

import { printable } from '../../lib/text.ts'
import { EXIT } from '../arguments.ts'
import { type CommandContext, type Style, toCliFailure } from '../context.ts'
import { DEFAULT_HTTP_ADDRESS, dataDirOf, findNode, listSlotDirectories } from '../find-node.ts'
import { fetchQueueTotals } from '../queue-totals.ts'
import { checkDataDirectory } from './data-checks.ts'
import { checkDatabase } from './database-checks.ts'
import { type Finding, failure, unknown } from './finding.ts'
import { checkDisk, checkEnvironment, checkSystemClock, port } from './machine-checks.ts'
import { checkClockSkew, checkIncidents, checkPeers, checkStuckRuns, checkWorkload } from './node-checks.ts'

export async function doctor(context: CommandContext): Promise<number> {
  const { flags } = context
  const [listen, monitor] = [flags.text('--listen'), flags.text('--monitor')]
  const findings: Finding[] = [...(await checkEnvironment(context)), ...checkSystemClock(context)]
  const isNamed =
    flags.has('--join') ||
    flags.has('--store') ||
    (flags.text('--url') ?? context.world.env.CARILLON_URL ?? '').trim() !== ''
  let isRunning = isNamed
  if (!isNamed) {
    const directory = dataDirOf(context)
    const slots = await listSlotDirectories(directory)
    for (const each of slots.length === 0 ? [directory] : slots) {
      const { findings: found, isInUse, mayWrite } = await checkDataDirectory(context, each)
      findings.push(...found, ...(await checkDisk(each, mayWrite)))
      isRunning ||= isInUse
    }
    if (!isRunning)
      findings.push(await port('--http', addressOf(flags.text('--http') ?? DEFAULT_HTTP_ADDRESS)))
  }
  findings.push(...(await checkDatabase(flags.text('--store'))))
  if (listen !== undefined) findings.push(await port('--listen', addressOf(listen, 7400)))
  if (monitor !== undefined) findings.push(await port('--monitor', addressOf(monitor)))
  if (isRunning) {
    const { first, rest } = await checkRunningNode(context)
    findings.unshift(...first)
    findings.push(...rest)
  } else findings.push(unknown('work', 'no node is running', 'Start a node with `carillon up`.'))
  const withFlags = findings.map(({ advice, ...finding }) =>
    advice === undefined ? finding : { ...finding, advice: context.withConnectionFlags(advice) },
  )
  await printFindings(context, withFlags)
  return findings.some(({ state }) => state === 'failure') ? EXIT.failed : EXIT.done
}

/** Expands the short forms that `carillon up` accepts, a bare port or a bare host, to `host:port`. */
function addressOf(text: string, port?: number): string {
  if (/^:?\d{1,5}$/.test(text)) return `127.0.0.1:${text.replace(':', '')}`
  return port === undefined || /:\d+$/.test(text) ? text : `${text}:${port}`
}

async function checkRunningNode(
  context: CommandContext,
): Promise<{ readonly first: readonly Finding[]; readonly rest: readonly Finding[] }> {
  try {
    const node = await findNode(context)
    const status = await node.status()
    const totals = await fetchQueueTotals(node)
    const ofMesh = status.mesh === null ? [] : checkPeers(status.mesh)
    return {
      first: [...checkStuckRuns(status, context.zone), ...checkIncidents(status, context.zone)],
      rest: [...checkWorkload(status, totals?.dead), ...checkClockSkew(status, context.now), ...ofMesh],
    }
  } catch (error) {
    const { code, message } = toCliFailure(error)
    return { first: [], rest: [failure('work', message, `See ${code} in docs/reference/errors.md.`)] }
  }
}

const STYLES: Readonly<Record<Finding['state'], Style>> = {
  ok: 'green',
  warning: 'yellow',
  failure: 'red',
  unknown: 'dim',
}

async function printFindings(context: CommandContext, findings: readonly Finding[]): Promise<void> {
  if (context.json) {
    const isHealthy = !findings.some(({ state }) => state === 'failure')
    return context.printJson({ ok: isHealthy, findings })
  }
  for (const { check, state, text, advice } of findings) {
    const head = `${context.paint(STYLES[state], state.padEnd(8))} ${check.padEnd(12)}`
    await context.print(`${head} ${printable(text)}`)
    if (advice !== undefined) await context.print(`${' '.repeat(21)} -> ${printable(advice)}`)
  }
}
