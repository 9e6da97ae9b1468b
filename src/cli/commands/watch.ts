/** `carillon watch`: prints one line for each event in the mesh until interrupted. */

import { checkedFilter } from '../../api/contracts/event-filter.ts'
import { type NodeNamer, nodeNamer, printable } from '../../lib/text.ts'
import { roleChangeText } from '../../model/task/monitoring/instance-texts.ts'
import type { EventType, MeshEvent } from '../../model/wire/events.ts'
import { EXIT } from '../arguments.ts'
import type { CommandContext, Style } from '../context.ts'
import { findNode } from '../find-node.ts'
import { formatDuration, instantText, wallClockText } from '../texts.ts'
import { fetchNodeNamer } from './show.ts'
import { stepLabel } from './steps.ts'

const EVENT_LABEL_WIDTH = 'scheduled'.length

export async function watch(context: CommandContext): Promise<number> {
  const { flags } = context
  const filter = checkedFilter({
    types: flags.list<EventType>('--type'),
    name: flags.text('--name'),
    tag: flags.text('--tag'),
  })
  const node = await findNode(context)
  let nameOf = nodeNamer()
  for await (const event of node.watch(filter)) {
    if (!context.json && NODE_EVENT_TYPES.includes(event.type)) nameOf = await fetchNodeNamer(node)
    if (context.json) await context.printJson(event)
    else await context.print(formatEventLine(context, event, nameOf))
  }
  return EXIT.done
}

const NODE_EVENT_TYPES: readonly EventType[] = ['member', 'clock-jump', 'store-full']

function formatEventLine(context: CommandContext, event: MeshEvent, nameOf: NodeNamer): string {
  const time = context.paint('dim', wallClockText(event.at, context.zone))
  const type = context.paint(styleOf(event), eventLabel(event).padEnd(EVENT_LABEL_WIDTH))
  return `${time}  ${type}  ${printable(describeEvent(event, context, nameOf))}`
}

/** A finished run is labelled with its final state, and any other event with its type. */
function eventLabel(event: MeshEvent): string {
  return event.type === 'run' ? event.state : event.type
}

function styleOf(event: MeshEvent): Style {
  switch (eventLabel(event)) {
    case 'completed':
      return 'green'
    case 'failed':
    case 'failing':
    case 'unknown':
    case 'store-full':
      return 'red'
    case 'start':
    case 'scheduled':
    case 'step':
    case 'wait':
    case 'go-on':
      return 'cyan'
    default:
      return 'yellow'
  }
}

function describeEvent(event: MeshEvent, { now, zone }: CommandContext, nameOf: NodeNamer): string {
  switch (event.type) {
    case 'scheduled':
      return `${event.task} (${event.name})${event.nextAt === null ? '' : `, ${instantText(event.nextAt, now, zone)}`}`
    case 'start':
      return `${event.run} (${event.name})${event.attempt > 1 ? `, attempt ${event.attempt}` : ''}`
    case 'retry':
      return `${event.run} (${event.name}), next attempt ${instantText(event.nextAt, now, zone)}${errorSuffix(event)}`
    case 'run': {
      const took = event.startedAt === null ? '' : ` in ${formatDuration(event.at - event.startedAt)}`
      return `${event.run} (${event.name})${took}${errorSuffix(event)}`
    }
    case 'step':
      return stepText(event, { now, zone })
    case 'wait': {
      const until = event.nextAt === null ? '' : `, resumes ${instantText(event.nextAt, now, zone)}`
      return `${event.run} (${event.name}): ${event.steps.join(', ')}${until}`
    }
    case 'go-on':
      return `${event.run} (${event.name})`
    case 'failing':
      return `${event.name}: ${event.count === 1 ? 'a run has' : `${event.count} runs have`} failed permanently, most recently ${event.run}${errorSuffix(event)}`
    case 'missed':
      return `${event.task} (${event.name}): ${event.count} ${event.count === 1 ? 'occurrence was' : 'occurrences were'} missed${event.why === undefined ? '' : `: ${event.why}`}`
    case 'late-end':
      return `${event.run} (${event.name}) ${event.ended} after the scheduler had stopped waiting for it`
    case 'no-worker':
      return event.waiting === 0
        ? `${event.name} has a worker again`
        : `${event.name}: ${event.waiting} ${event.waiting === 1 ? 'run is waiting' : 'runs are waiting'} for a worker`
    case 'member':
      if (event.role !== undefined) return roleChangeText(event.memberName, event.role, event.state)
      return `node ${nameOf(event.member)} is ${event.state}`
    case 'clock-jump':
      return `the clock of node ${nameOf(event.node)} jumped ${event.byMs < 0 ? 'back' : 'forward'} by ${formatDuration(event.byMs)}`
    case 'store-full':
      return `node ${nameOf(event.node)} ${event.full ? 'is out of storage and is not accepting new tasks' : 'is accepting new tasks again'}`
    case 'refused':
      return `${event.code}: ${event.line}`
    case 'gap':
      return event.count === 0
        ? 'the connection was lost: events may be missing'
        : `${event.count} events were dropped because they arrived too fast or a node was unreachable`
    default:
      // An event type from a newer version of Carillon.
      return JSON.stringify(event)
  }
}

function stepText(
  { step, kind, state, ms, nextAt, ...event }: Extract<MeshEvent, { type: 'step' }>,
  { now, zone }: Pick<CommandContext, 'now' | 'zone'>,
): string {
  const what = `${event.run} (${event.name}): ${stepLabel({ kind, name: step })}`
  if (nextAt !== undefined)
    return `${what} will be retried ${instantText(nextAt, now, zone)}${errorSuffix(event)}`
  return `${what} ${state}${ms === undefined ? '' : ` in ${formatDuration(ms)}`}${errorSuffix(event)}`
}

function errorSuffix({
  error,
}: {
  readonly error?: { readonly name: string; readonly message: string }
}): string {
  return error === undefined ? '' : `: ${error.name}: ${error.message}`
}
