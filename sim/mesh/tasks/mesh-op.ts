/** The record of one client operation on a mesh. The histories of all workloads share it. */

import type { Op, TaskLog } from '../../history.ts'

/** The response to one transmission of a call. */
interface CallResponse {
  readonly at: number
  /** The node to which the call was sent. */
  readonly node: number
  /**
   * `created`, `replaced`, `exists`, `done`, an error code, `silence` for a timeout, or `lost` for a broken connection.
   */
  readonly code: string
}

export interface MeshOp extends Op {
  /** Whether nodes could forward the call, in which case the executing node is unknown. */
  readonly isRouted: boolean
  /** Every transmission, including the first. */
  readonly sends: { readonly at: number; readonly node: number }[]
  /** All responses, including those to retries and duplicates. */
  readonly answers: CallResponse[]
}

/** A task's log in a mesh. In its attempts, `client` is the node number and `boot` is that node's incarnation. */
export type MeshTaskLog = TaskLog<MeshOp>
