/** Converts a standalone simulation's history to a timeline, with one lane for the engine and one per client. */

import type { EngineIncarnation, History } from '../history.ts'
import type { TraceNote } from '../trace.ts'
import type { Kind } from './kinds.ts'
import { type Item, type Recording, sortAndClip } from './recording.ts'
import { taskItems } from './task-items.ts'

const ENGINE_LANE = 0
const FIRST_CLIENT_LANE = 1

const ITEM_KIND_BY_FAULT: Readonly<Record<string, Kind>> = {
  'slow-disk': 'fault-disk',
  'disk-full': 'fault-disk',
  'clock-jump': 'fault-clock',
}

/** Matches trace notes that would duplicate other timeline items. */
const REDUNDANT_NOTE = /^(?:ack|start|end|abort) /

export function recordNode(
  history: History,
  clients: readonly { readonly caller: string }[],
  notes: readonly TraceNote[],
  to: number,
): Recording {
  const wallOffset = history.wallClockOffsets[0]?.offset ?? 0
  const from = notes[0]?.at ?? 0
  const numbers = new Map(clients.map(({ caller }, number) => [caller, number]))
  const places = {
    ranges: 0,
    caller: (hex: string) => {
      const number = numbers.get(hex) ?? 0
      return { lane: FIRST_CLIENT_LANE + number, name: `client ${number}` }
    },
    worker: (number: number) => FIRST_CLIENT_LANE + number,
    node: () => ENGINE_LANE,
    atOf: (wall: number) => {
      const at = history.whenWallClockReached(wall, 0)
      return Number.isFinite(at) ? at : wall - wallOffset
    },
  }
  const items: Item[] = [
    ...phaseItems(history, from, to),
    ...history.boots.flatMap((boot, index) => stateItems(boot, history.boots[index + 1], to)),
    ...history.faultIntervals
      .filter(({ kind }) => kind !== 'down')
      .map(
        (each): Item => ({
          kind: ITEM_KIND_BY_FAULT[each.kind] ?? 'fault',
          lane: ENGINE_LANE,
          from: each.from,
          to: each.to,
          text: each.kind,
        }),
      ),
    ...history.wallClockOffsets.slice(1).map(
      ({ at, offset }, index): Item => ({
        kind: 'clock',
        lane: ENGINE_LANE,
        from: at,
        text: `the wall clock jumps by ${(offset - (history.wallClockOffsets[index]?.offset ?? 0)).toFixed(0)} ms`,
      }),
    ),
    ...history.workersLost.map(
      ({ at, client }): Item => ({
        kind: 'worker',
        lane: FIRST_CLIENT_LANE + client,
        from: at,
        text: `client ${client} loses its connection`,
      }),
    ),
    ...notes
      .filter(({ text }) => !REDUNDANT_NOTE.test(text))
      .map(({ at, text }): Item => ({ kind: 'note', lane: ENGINE_LANE, from: at, text })),
    ...[...history.stories.values()].flatMap(taskLog => taskItems(taskLog, places)),
  ]
  return {
    lanes: [
      { name: 'engine', title: 'the node' },
      ...clients.map((_, number) => ({ name: `client ${number}`, title: `calls and handlers` })),
    ],
    items: sortAndClip(items, from, to),
    from,
    to,
    wallOffset,
    ranges: 0,
  }
}

function phaseItems({ healedAt, endedAt }: History, from: number, to: number): Item[] {
  const instants: [string, number][] = [
    ['faults and calls', from],
    ['healed: comes to rest', healedAt],
    ['listed, stopped and started', endedAt],
  ]
  const known = instants.filter(([, at]) => Number.isFinite(at))
  return known.map(([text, at], index) => ({
    kind: 'phase',
    lane: ENGINE_LANE,
    from: at,
    to: known[index + 1]?.[1] ?? to,
    text,
  }))
}

function stateItems(boot: EngineIncarnation, next: EngineIncarnation | undefined, runTo: number): Item[] {
  const { number, startedAt, readyAt, how } = boot
  const nextAt = next?.startedAt ?? runTo
  const endedAt = boot.endedAt ?? nextAt
  const item = (kind: Kind, from: number, to: number, text: string): Item[] =>
    to > from ? [{ kind, lane: ENGINE_LANE, from, to, text: `boot ${number} ${text}` }] : []
  return [
    ...item('starting', startedAt, readyAt ?? endedAt, 'is starting'),
    ...(readyAt === undefined ? [] : item('up', readyAt, endedAt, 'is up')),
    ...item('down', endedAt, nextAt, `has ended: ${how ?? 'unknown'}`),
  ]
}
