/** The record of one client operation on a mesh. The histories of all workloads share it. */

import type { Op, Story } from '../../history.ts'

/** An answer to one sending of a call. */
interface Answer {
  readonly at: number
  /** Where it was sent. */
  readonly node: number
  /** created, replaced, exists, done, the code of an error, `silence`, or `lost`: the connection broke. */
  readonly code: string
}

export interface MeshOp extends Op {
  /** The nodes forwarded it: which of them carried it out is not known. */
  readonly isRouted: boolean
  /** Each sending, the first included. */
  readonly sends: { readonly at: number; readonly node: number }[]
  /** All answers, also to later repetitions. */
  readonly answers: Answer[]
}

/** In its attempts `client` is the node, and `boot` the life of that node's process. */
export type MeshStory = Story<MeshOp>
