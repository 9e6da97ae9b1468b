/** The kinds of timeline items and their styles. This module runs both in Node.js and in the browser. */

/** The rows of a lane, from top to bottom. Empty rows are omitted. */
export const ROWS = ['phases', 'faults', 'owners', 'state', 'view', 'acts', 'calls', 'runs', 'marks'] as const
export type Row = (typeof ROWS)[number]

interface KindStyle {
  readonly row: Row
  /** Name of a CSS colour variable, without the leading `--`. */
  readonly tone: string
  /** The name in the legend and the details. */
  readonly title: string
  /** Whether the item describes node or link state, and is shown as context for search matches. */
  readonly isContext?: true
  /** Whether the item is drawn on a separate thin track for its range. */
  readonly isStrip?: true
  /** The event list's label for the end of a span. If it is absent, the end is not listed. */
  readonly ends?: string
  /** The item with the higher weight wins a shared pixel. Default 1. */
  readonly weight?: number
}

const KIND_STYLES = {
  phase: { row: 'phases', tone: 'quiet', title: 'phase of the run' },
  fault: { row: 'faults', tone: 'fault', title: 'fault: process', isContext: true, ends: 'ends' },
  'fault-net': { row: 'faults', tone: 'net', title: 'fault: links', isContext: true, ends: 'ends' },
  'fault-disk': { row: 'faults', tone: 'disk', title: 'fault: disk', isContext: true, ends: 'ends' },
  'fault-clock': { row: 'faults', tone: 'clock', title: 'fault: clock', isContext: true, ends: 'ends' },
  'fault-member': {
    row: 'faults',
    tone: 'member',
    title: 'fault: who belongs',
    isContext: true,
    ends: 'ends',
  },
  unowned: {
    row: 'owners',
    tone: 'unowned',
    title: 'nobody acts for the range',
    isStrip: true,
    ends: 'is over',
  },
  double: { row: 'owners', tone: 'double', title: 'two act for the range', isStrip: true, ends: 'is over' },
  apart: { row: 'state', tone: 'apart', title: 'not part of the mesh' },
  down: { row: 'state', tone: 'down', title: 'down', isContext: true },
  starting: { row: 'state', tone: 'starting', title: 'starting', isContext: true },
  up: { row: 'state', tone: 'up', title: 'up', isContext: true },
  'cut-off': { row: 'state', tone: 'net', title: 'cut off from a majority', isContext: true },
  paused: { row: 'state', tone: 'paused', title: 'stands still', isContext: true },
  stopping: { row: 'state', tone: 'stopping', title: 'stopping or leaving', isContext: true },
  view: { row: 'view', tone: 'view', title: 'view' },
  acts: { row: 'acts', tone: 'acts', title: 'acts for a range', isStrip: true, ends: 'no longer' },
  takeover: { row: 'acts', tone: 'takeover', title: 'takes a range over', weight: 3 },
  call: { row: 'calls', tone: 'call', title: 'call, until it is acknowledged', ends: 'acknowledged' },
  refused: {
    row: 'calls',
    tone: 'warn',
    title: 'call that ended in an error',
    ends: 'acknowledged',
    weight: 2,
  },
  unanswered: { row: 'calls', tone: 'bad', title: 'call that was never answered', weight: 3 },
  send: { row: 'calls', tone: 'call', title: 'sending of a call' },
  answer: { row: 'calls', tone: 'ok', title: 'answer to a call' },
  'no-answer': { row: 'calls', tone: 'warn', title: 'no answer, or an error', weight: 2 },
  completed: { row: 'runs', tone: 'ok', title: 'attempt that completed', ends: 'completed' },
  failed: { row: 'runs', tone: 'warn', title: 'attempt that failed', ends: 'failed', weight: 2 },
  killed: {
    row: 'runs',
    tone: 'bad',
    title: 'attempt that died with its process',
    ends: 'is killed',
    weight: 3,
  },
  orphaned: {
    row: 'runs',
    tone: 'orphan',
    title: 'attempt that ended when nobody listened',
    ends: 'ends, and nobody hears of it',
    weight: 3,
  },
  running: { row: 'runs', tone: 'call', title: 'attempt that runs to the end', weight: 2 },
  abort: { row: 'runs', tone: 'orphan', title: 'attempt is told to stop', weight: 2 },
  due: { row: 'marks', tone: 'accent', title: 'falls due' },
  ended: { row: 'marks', tone: 'ok', title: 'end of a run, as reported' },
  alarm: { row: 'marks', tone: 'warn', title: 'holds a member for away or gone', weight: 2 },
  suspicion: { row: 'marks', tone: 'quiet', title: 'suspects a member' },
  member: { row: 'marks', tone: 'member', title: 'founded, refused, let in' },
  worker: { row: 'marks', tone: 'fault', title: 'loses its worker', isContext: true, weight: 2 },
  clock: { row: 'marks', tone: 'clock', title: 'its wall clock is set', isContext: true, weight: 2 },
  note: { row: 'marks', tone: 'note', title: 'note of the trace', isContext: true },
} as const satisfies Record<string, KindStyle>

export type Kind = keyof typeof KIND_STYLES
export const KINDS: Readonly<Record<Kind, KindStyle>> = KIND_STYLES
export const KIND_NAMES = Object.keys(KIND_STYLES) as Kind[]
