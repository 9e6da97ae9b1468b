/**
 * The format of an inbox row (ports/inbox.ts).
 *
 *   u8 format, u32 checksum, then for each task: u32 length, definition
 */

import { ByteReader, ByteWriter, tryDecode } from '../../lib/bytes.ts'
import { addChecksum, verifyChecksum } from '../../lib/checksum.ts'
import { Definition } from '../task/definition.ts'
import type { Policy } from '../task/policy.ts'

const FORMAT = 1

/** Whether the task's creation depends on nothing that a scheduler stores, so that its caller can acknowledge it. */
export function isPlainTask(task: {
  readonly isGenerated: boolean
  readonly recurring: boolean
  readonly policy: Policy
}): boolean {
  const { inOrder, calendars } = task.policy
  return task.isGenerated && !task.recurring && inOrder !== true && calendars === undefined
}

export function encodeInboxRow(tasks: readonly Definition[]): Uint8Array {
  const out = new ByteWriter()
  for (const { source, start, end } of tasks) {
    out.u32le(end - start)
    out.slice(source, start, end)
  }
  return Buffer.concat([Uint8Array.of(FORMAT), addChecksum(out.view())])
}

/** Returns undefined if the row is damaged or has another format. */
export function decodeInboxRow(bytes: Uint8Array): Definition[] | undefined {
  if (bytes[0] !== FORMAT) return undefined
  return tryDecode(() => readPlainTasks(new ByteReader(verifyChecksum(bytes.subarray(1)))))
}

/** Reads length-prefixed definitions up to the end. Returns undefined unless all are plain. Throws CorruptBytes. */
export function readPlainTasks(reader: ByteReader): Definition[] | undefined {
  const tasks: Definition[] = []
  while (reader.remaining > 0) {
    const bytes = reader.bytes(reader.u32le())
    const task = new Definition(new ByteReader(bytes), bytes.length)
    if (!isPlainTask(task)) return undefined
    tasks.push(task)
  }
  return tasks
}
