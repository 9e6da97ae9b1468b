/**
 * Stores the recent bulk operations with their progress in a shared setting. The list is one entry, because a removed
 * entry would leave a tombstone for a year.
 */

import type { BulkView } from '../../model/task/bulk.ts'
import type { CallOptions } from '../contracts/common-calls.ts'
import type { SharedSettings } from '../settings/settings.ts'

const SETTING = 'bulk-operations'
const ENTRY = 'recent'
const FINISHED_MAX = 50
const FINISHED_BYTES_MAX = 48 * 1024

export class OperationList {
  readonly #settings: SharedSettings

  constructor(settings: SharedSettings) {
    this.#settings = settings
  }

  /** Returns the operations, newest first. */
  async all(call: CallOptions): Promise<readonly BulkView[]> {
    return ((await this.#settings.read(SETTING, call)).get(ENTRY)?.value ?? []) as readonly BulkView[]
  }

  async find(id: string, call: CallOptions): Promise<BulkView | undefined> {
    return (await this.all(call)).find(each => each.id === id)
  }

  /** Changes an operation, which is added first if it is not listed. An operation that has ended stays unchanged. */
  async update(
    operation: BulkView,
    change: (stored: BulkView) => BulkView,
    call: CallOptions,
  ): Promise<BulkView> {
    let updated = operation
    const updateList = (list: readonly BulkView[] = []): readonly BulkView[] => {
      const at = list.findIndex(({ id }) => id === operation.id)
      const stored = list[at] ?? operation
      updated = stored.endedAt === null ? change(stored) : stored
      return withoutOldest(at < 0 ? [updated, ...list] : list.with(at, updated))
    }
    await this.#settings.update(SETTING, ENTRY, updateList, call)
    return updated
  }
}

function withoutOldest(list: readonly BulkView[]): readonly BulkView[] {
  let bytes = 0
  const dropped = list
    .filter(({ endedAt }) => endedAt !== null)
    .sort((a, b) => Number(b.endedAt) - Number(a.endedAt))
    .filter((operation, i) => {
      bytes += Buffer.byteLength(JSON.stringify(operation))
      return i >= FINISHED_MAX || bytes > FINISHED_BYTES_MAX
    })
  return list.filter(operation => !dropped.includes(operation))
}
