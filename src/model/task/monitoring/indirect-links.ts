/** Describes the pairs of members that have no direct connection, for the CLI and the dashboard. */

import { nodeNamer } from '../../../lib/text.ts'
import type { MeshView } from '../views.ts'

/** The most pairs that are described individually. A mesh of N nodes behind NAT has N² / 2 of them. */
const PAIRS_MAX = 10

export interface LinkProblem {
  /** True if no relay connects the pair either. */
  readonly isMissing: boolean
  readonly summary: string
  /** The last dial error of each direction. */
  readonly dialErrors: readonly string[]
  readonly advice: string
}

const REMEDY = "open one node's mesh port to the other node, or correct its `advertise` address"

/** Returns one entry per pair of nodes, with the missing links first. */
export function linkProblems({ indirectLinks = [], stores }: MeshView): LinkProblem[] {
  const nameOf = nodeNamer(stores)
  const pairs = Map.groupBy(indirectLinks, ({ from, to }) => [from, to].sort().join(' '))
  const problems = [...pairs.values()]
    .map((directions): LinkProblem => {
      const { from, to } = directions[0] as (typeof directions)[number]
      const via = directions.find(each => each.via !== null)?.via ?? undefined
      const pair = `nodes ${nameOf(from)} and ${nameOf(to)}`
      return {
        isMissing: via === undefined,
        summary:
          via === undefined
            ? `${pair} are running, but cannot connect directly or through another node`
            : `${pair} have no direct connection, so node ${nameOf(via)} relays their traffic`,
        dialErrors: directions.flatMap(({ from, to, dialError }) =>
          dialError === null ? [] : `${nameOf(from)} cannot dial ${nameOf(to)} (${dialError})`,
        ),
        advice:
          via === undefined
            ? `Calls between the two nodes fail. To connect them, ${REMEDY}.`
            : `The two nodes work normally while a relay is running. To connect them directly, ${REMEDY}.`,
      }
    })
    .sort((a, b) => Number(b.isMissing) - Number(a.isMissing))
  const omitted = problems.splice(PAIRS_MAX)
  if (omitted.length === 0) return problems
  const summary = `${omitted.length} more ${omitted.length === 1 ? 'pair of nodes has' : 'pairs of nodes have'} no direct connection`
  const isMissing = omitted.some(each => each.isMissing)
  return [
    ...problems,
    { isMissing, summary, dialErrors: [], advice: '`carillon peers --json` lists them all.' },
  ]
}

/** Returns the summary, followed by the dial errors. */
export function linkProblemText({ summary, dialErrors }: LinkProblem): string {
  return [summary, ...dialErrors].join('; ')
}

/** Describes how the node `from` reaches the node `to`. Returns undefined for a direct connection. */
export function indirectLinkText(mesh: MeshView, from: string | undefined, to: string): string | undefined {
  const link = mesh.indirectLinks?.find(each => each.from === from && each.to === to)
  if (link === undefined) return undefined
  return link.via === null ? 'not connected' : `relayed by ${nodeNamer(mesh.stores)(link.via)}`
}
