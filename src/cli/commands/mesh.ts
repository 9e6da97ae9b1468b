/** The commands about a mesh and its members: peers, drain, forget, recover, ring, token. */

import { isCarillonError } from '../../errors.ts'
import { nodeNamer, nodeText, printable, shortNode } from '../../lib/text.ts'
import {
  indirectLinkText,
  linkProblems,
  linkProblemText,
} from '../../model/task/monitoring/indirect-links.ts'
import { instancesOf } from '../../model/task/monitoring/instance-texts.ts'
import type { DrainView, MeshView, RangeView, RingView } from '../../model/task/views.ts'
import { CliError, EXIT, pluralize, usageError } from '../arguments.ts'
import type { CommandContext } from '../context.ts'
import { findNode } from '../find-node.ts'
import type { RemoteNode } from '../remote.ts'
import { tableLines } from '../table.ts'
import { formatDuration } from '../texts.ts'

const PEER_COLUMNS = [
  { title: 'node' },
  { title: 'state' },
  { title: 'address', yields: 1 },
  { title: 'zone', yields: 2 },
  { title: 'weight', right: true },
  { title: '' },
] as const
const INSTANCE_COLUMNS = ['instance', 'role', 'state', 'version', 'up for', ''].map(title => ({ title }))

/** `carillon peers`: lists the nodes of the mesh as the contacted node sees them. */
export async function peers(context: CommandContext): Promise<number> {
  const node = await findNode(context)
  const { mesh, store } = await node.status()
  if (mesh === null)
    throw new CliError(
      EXIT.failed,
      'CONFLICT',
      'This is a standalone node, so it has no peers. Start it with --listen or --join to form a mesh.',
    )
  if (context.json) {
    await context.printJson(mesh)
    return EXIT.done
  }
  if (mesh.isKeptOnce === true) await printInstances(context, mesh, store)
  else await printMembers(context, mesh, store)
  for (const link of linkProblems(mesh))
    await context.print(
      context.paint(link.isMissing ? 'red' : 'yellow', `Warning: ${printable(linkProblemText(link))}.`),
    )
  for (const { code, line } of mesh.refusals) await context.print(context.paint('yellow', `${code}: ${line}`))
  return EXIT.done
}

async function printInstances(context: CommandContext, mesh: MeshView, store: string): Promise<void> {
  const rows = instancesOf(mesh).map(each => [
    nodeText(each),
    each.role ?? 'scheduler',
    each.state === 'live' ? 'live' : 'unreachable',
    each.told?.version ?? '',
    each.told === undefined ? '' : formatDuration(context.now - each.told.startedAt),
    each.store === store ? 'this instance' : '',
  ])
  for (const line of tableLines(INSTANCE_COLUMNS, rows, context.width)) await context.print(line)
}

async function printMembers(context: CommandContext, mesh: MeshView, store: string): Promise<void> {
  const self = mesh.stores.find(each => each.store === store)?.node
  const rows = mesh.stores.map(each => [
    nodeText(each),
    each.suspect ? `${each.state}?` : each.state,
    each.addresses.join(', '),
    each.zone,
    String(each.weight),
    each.store === store ? 'this node' : (indirectLinkText(mesh, self, each.node) ?? ''),
  ])
  for (const line of tableLines(PEER_COLUMNS, rows, context.width)) await context.print(line)
  const { owned, unsure, kept, of } = mesh.ranges
  const unconfirmed = unsure === 0 ? '' : ` (${unsure} unconfirmed)`
  await context.print(
    `\nThis node owns ${owned} of ${of} hash ranges${unconfirmed} and stores replicas of ${kept}.`,
  )
}

const DRAIN_POLL_MS = 250
/** The shortest time between two lines about the same step of a drain. */
const DRAIN_PRINT_MS = 10_000

/**
 * `carillon drain`: makes a node leave its mesh and prints the progress. Draining continues if this command is
 * interrupted. The node shuts down after it has left.
 */
export async function drain(context: CommandContext): Promise<number> {
  const limitMs = context.flags.duration('--timeout') ?? Number.POSITIVE_INFINITY
  const node = await findNode(context, { whose: 'one' })
  const until = context.now + limitMs
  const isShared = (await node.status()).mesh?.isKeptOnce === true
  let lastStatus: string | undefined
  let printed: { readonly step: DrainView['step']; readonly text: string; readonly at: number } | undefined
  for (let view = await node.drain(); ; view = await pollDrain(node, lastStatus)) {
    const text = isShared ? instanceDrainText(view) : drainStatusText(view)
    if (
      view.step !== printed?.step ||
      (text !== printed.text && context.now - printed.at >= DRAIN_PRINT_MS)
    ) {
      printed = { step: view.step, text, at: context.now }
      await printDrainStatus(context, view, text)
    }
    lastStatus = text
    if (view.step === 'left') return EXIT.done
    if (context.now >= until) {
      context.warn(
        `carillon: The node did not drain within ${formatDuration(limitMs)} (${text}). Draining continues in the background. Run \`carillon drain\` again to see progress.`,
      )
      return EXIT.failed
    }
    await context.world.sleep(DRAIN_POLL_MS)
  }
}

/**
 * Fetches the progress of a drain. A lost connection is an error and not a sign of success, because a node keeps
 * responding for a while after it has left the mesh.
 */
async function pollDrain(node: RemoteNode, lastStatus: string | undefined): Promise<DrainView> {
  try {
    return await node.drain()
  } catch (error) {
    if (!isCarillonError(error, 'UNREACHABLE') && !isCarillonError(error, 'CLOSED')) throw error
    const why = `The node stopped responding before it confirmed leaving the mesh (last status: ${lastStatus}). Check with \`carillon peers\` on another node.`
    throw new CliError(EXIT.unreachable, 'UNREACHABLE', why)
  }
}

async function printDrainStatus(context: CommandContext, view: DrainView, text: string): Promise<void> {
  if (context.json) await context.printJson(view)
  else await context.print(text)
}

function instanceDrainText(view: DrainView): string {
  if (view.step === 'runs') return drainStatusText(view)
  return view.step === 'left'
    ? 'left the mesh: the other instances run all tasks'
    : 'handing tasks over to the other instances'
}

function drainStatusText({ step, acting, running, holding }: DrainView): string {
  switch (step) {
    case 'ranges':
      return acting === 0
        ? 'transferring ownership'
        : `transferring ownership: ${pluralize(acting, 'range')} left`
    case 'runs':
      return `waiting for ${pluralize(running, 'run')} to finish`
    case 'copies':
      return `waiting for other nodes to replicate ${pluralize(holding, 'hash range')}`
    case 'leaving':
      return 'leaving'
    case 'left':
      return 'left the mesh: all data is replicated on the other nodes'
  }
}

/** `carillon forget`: removes members that will never return from the mesh. */
export async function forget(context: CommandContext, [who = '']: readonly string[]): Promise<number> {
  const forgotten = await (await findNode(context)).forget(who)
  if (context.json) await context.printJson({ forgotten })
  for (const { store, node } of forgotten)
    await context.printUnlessJson(`removed member ${store} (node ${shortNode(node)}) from the mesh`)
  return EXIT.done
}

/**
 * `carillon recover`: resumes at-most-once and exactly-once tasks after their Raft voters or their replicas are
 * permanently lost.
 */
export async function recover(context: CommandContext): Promise<number> {
  if (!context.flags.has('--i-accept-duplicates'))
    throw usageError(
      'Some runs may execute twice after recovery, because only the lost nodes knew that they had run. Pass --i-accept-duplicates to confirm.',
    )
  const missed = await (await findNode(context)).recover({ acceptDuplicates: true })
  if (context.json) await context.printJson({ missed })
  await context.printUnlessJson(
    missed.length === 0
      ? 'At-most-once and exactly-once tasks have resumed without the changes that the lost nodes stored.'
      : `This node now coordinates at-most-once and exactly-once tasks, replacing ${missed.map(id => shortNode(id)).join(', ')}.`,
  )
  return EXIT.done
}

const NODE_COLUMNS = [
  { title: 'node' },
  { title: 'members', yields: 1 },
  { title: 'weight', right: true },
  { title: 'owned', right: true },
  { title: 'share', right: true },
  { title: 'replicas', right: true },
] as const

const REPLICA_COLUMNS = [{ title: 'node' }, { title: 'state' }, { title: 'replica' }, { title: '' }] as const

/** `carillon ring`: shows how hash ranges are distributed over the nodes, or the owner and replicas for one task ID. */
export async function ring(context: CommandContext, [id]: readonly string[]): Promise<number> {
  const view = await (await findNode(context)).ring(id)
  if (context.json) await context.printJson(view)
  else if (view.range === null) await showNodes(context, view)
  else await showRange(context, view.range, view)
  return EXIT.done
}

async function showNodes(context: CommandContext, view: RingView): Promise<void> {
  const rows = view.nodes.map(({ stores, weight, owned, share, kept, ...named }) => [
    nodeText(named),
    stores.map(({ store, state }) => `${store.slice(0, 8)} ${state}`).join(', '),
    String(weight),
    String(owned),
    `${(share * 100).toFixed(1)} %`,
    String(kept),
  ])
  for (const line of tableLines(NODE_COLUMNS, rows, context.width)) await context.print(line)
  await context.print(
    `\n${view.ranges} hash ranges, with up to ${view.replicas} replicas each. ${describeRingBalance(view)}`,
  )
  if (view.unowned > 0)
    await context.print(
      context.paint('yellow', `Hash ranges (groups of tasks) that no node is scheduling: ${view.unowned}`),
    )
}

/**
 * Describes how evenly the hash ranges are spread, by comparing the busiest node's ranges with its fair share by
 * weight.
 */
function describeRingBalance({ nodes, ranges }: RingView): string {
  const live = nodes.filter(({ stores }) => stores.some(({ state }) => state === 'live'))
  const weights = live.reduce((sum, { weight }) => sum + weight, 0)
  const most = Math.max(0, ...live.map(({ owned, weight }) => (owned * weights) / (ranges * weight)))
  return `The busiest node owns ${most.toFixed(2)} times its fair share of the ranges.`
}

async function showRange(
  context: CommandContext,
  { id, range, list }: RangeView,
  { ranges: of, nodes }: RingView,
): Promise<void> {
  await context.print(`${printable(id)} is in range ${range} of ${of}\n`)
  const rows = list.map(({ node, state, ready, acts }) => [
    nodeNamer(nodes)(node),
    state,
    ready === null ? 'unknown' : ready ? 'ready' : 'syncing',
    acts ? 'owner' : '',
  ])
  for (const line of tableLines(REPLICA_COLUMNS, rows, context.width)) await context.print(line)
  if (!list.some(({ acts }) => acts))
    await context.print(
      context.paint('yellow', '\nNo node is currently responsible for scheduling this task.'),
    )
}

/** `carillon token`: prints only the join token, so that a script can capture it with `$(...)`. */
export async function token(context: CommandContext): Promise<number> {
  const node = await findNode(context)
  const text = await node.token({ ttl: context.flags.text('--ttl') })
  if (context.json) await context.printJson({ token: text })
  else await context.print(text)
  return EXIT.done
}
