/**
 * A host is the set of processes that share a `nodeName`. Each of them declares the label `node:NAME`, which users cannot
 * declare themselves. Labels already reach every engine as queue names, so each engine knows all connected hosts.
 */

import { NODE_NAME } from '../../../lib/text.ts'
import { LABEL_PATTERN, PROCESS_LABEL_PREFIX } from '../policy/policy-text.ts'

const HOST_LABEL_PREFIX = 'node:'
/** Begins the label with which `carillon up --crontab-here` ties shell commands to its machine. */
export const MACHINE_LABEL_PREFIX = 'machine-'

const unanchored = ({ source }: RegExp): string => source.slice(1, -1)

/** The `label` of a task: an ordinary label, `node:NAME`, or `node:NAME/LABEL` for the host's processes with that label. */
export const TASK_LABEL_PATTERN = new RegExp(
  `^(?:${unanchored(LABEL_PATTERN)}|${HOST_LABEL_PREFIX}${unanchored(NODE_NAME)}(?:/${unanchored(LABEL_PATTERN)})?)$`,
)

/** Returns the label of a host's processes, or of only those that also have `label`. */
export function hostLabel(host: string, label?: string): string {
  return `${HOST_LABEL_PREFIX}${host}${label === undefined ? '' : `/${label}`}`
}

/** Returns the host that a label targets, or undefined for an ordinary label. */
export function hostOfLabel(label: string | undefined): string | undefined {
  return label?.startsWith(HOST_LABEL_PREFIX) === true
    ? label.slice(HOST_LABEL_PREFIX.length).split('/', 1)[0]
    : undefined
}

/** Returns the host of a label that a process declares, if the label shows that the host matches a task's label. */
export function matchingHost(declared: string | undefined, wanted: string | undefined): string | undefined {
  const host = hostOfLabel(declared)
  if (host === undefined) return undefined
  return declared === wanted || declared === hostLabel(host, wanted === host ? undefined : wanted)
    ? host
    : undefined
}

export function isHostQueue(queue: string): boolean {
  return queue.includes(`@${HOST_LABEL_PREFIX}`)
}

/** Returns the labels that let a task target a host, with or without one of the labels of its process. */
export function hostLabels(host: string, labels: readonly string[] = []): string[] {
  return [undefined, ...labels].map(label => hostLabel(host, label))
}

/**
 * Returns all labels of a process that has a `nodeName`. The name itself is a label too, if it has a label's format and
 * cannot be mistaken for the label that a broadcast uses for one process.
 */
export function labelsOfNamedProcess(name: string, labels: readonly string[] = []): string[] {
  const isLabel = LABEL_PATTERN.test(name) && !name.startsWith(PROCESS_LABEL_PREFIX)
  return [...labels, ...(isLabel ? [name] : []), ...hostLabels(name, labels)]
}
