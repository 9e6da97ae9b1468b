/**
 * Reads and changes shared settings (model/wire/settings.ts) on their owner. Each setting is the payload of a hidden,
 * permanently paused task. A change requires at least half of the members to be live, so the minority side of a
 * partition creates no conflicts.
 */

import { CarillonError, type ErrorCode } from '../../../errors.ts'
import { ByteReader, ByteWriter, CorruptBytes, utf8Of } from '../../../lib/bytes.ts'
import { Definition, writeDefinition } from '../../../model/task/definition.ts'
import { hashText } from '../../../model/task/ids/derived-ids.ts'
import { PAYLOAD_BYTES_MAX } from '../../../model/task/json-value.ts'
import { TaskRecord } from '../../../model/task/record.ts'
import { INSTANT_MAX } from '../../../model/task/schedule/instant.ts'
import { replaceDefinition, setPaused } from '../../../model/task/transitions.ts'
import type { MeshCalls } from '../../../model/wire/calls/mesh-calls.ts'
import type { CallRequest, CallResponses } from '../../../model/wire/calls.ts'
import {
  applyEntryChange,
  mergeSettings,
  NO_SETTING,
  readSetting,
  SETTING_NAMES,
  type Setting,
  type SettingName,
  settingId,
  settingNameOf,
  settingText,
  versionOf,
} from '../../../model/wire/settings.ts'
import type { CommitLog, LogPosition } from '../../runs/commit-log.ts'
import type { LiveRecord, LiveRun } from '../../runs/live-run.ts'
import type { Ownership } from '../../runs/ownership.ts'
import type { TaskStore } from '../../store/task-store.ts'
import type { RetryRound } from '../call-order.ts'
import { notReplicatedYet } from '../merge-responses.ts'

type ReadRequest = CallRequest<'setting'>
type ChangeRequest = CallRequest<'change-setting'>

interface SettingRecordsParts {
  readonly store: TaskStore<LiveRun>
  /** Returns the time in fractional epoch ms. */
  readonly now: () => number
  readonly hlc: () => number
  readonly refusal: () => CarillonError | undefined
  readonly mesh: () => MeshCalls | undefined
  readonly ownership: () => Ownership
  readonly commitLog: () => CommitLog
  /** Called after a local change to the setting is committed, even if the value stayed the same. */
  readonly settingChanged: (name: SettingName) => void
  readonly requestTurnEnd: () => void
}

/** All setting tasks use a fixed generation, so concurrent creations produce the same task. */
const SETTING_TASK_GENERATION = 1

export class SettingRecords {
  readonly #parts: SettingRecordsParts

  constructor(parts: SettingRecordsParts) {
    this.#parts = parts
  }

  /** The number of setting records in memory, which task counts must exclude. */
  get inMemory(): number {
    const { store } = this.#parts
    return SETTING_NAMES.filter(name => store.inMemory(settingId(name)) !== undefined).length
  }

  async read({ id, known }: ReadRequest): Promise<CallResponses['setting']> {
    checkedName(id)
    const record = await this.#load(id)
    // If only other replicas have the setting, make the caller retry. A caller with a cached copy need not wait,
    // because it will send the missing entries to this owner.
    if (record === undefined && known === undefined && (await this.#existsOnReplicas(id)))
      throw notReplicatedYet(id)
    const text = settingText(settingOf(record))
    return { setting: known === hashText(text) ? null : text }
  }

  async change(request: ChangeRequest, round: RetryRound): Promise<CallResponses['change-setting']> {
    const { caller, n, madeAt, id, change, joins } = request
    const { store, now, ownership, mesh } = this.#parts
    const name = checkedName(id)
    const entriesToMerge = joins === undefined ? undefined : parseSettingText(joins, 'INVALID')
    let record = await this.#load(id)
    const isElsewhere = record === undefined && (await this.#existsOnReplicas(id))
    if (isElsewhere) record = await this.#load(id)
    const range = store.rangeOf(id)
    const refusal =
      ownership().rejection(range) ??
      (isElsewhere && record === undefined ? notReplicatedYet(id) : undefined) ??
      mesh()?.inSmallerPart() ??
      (ownership().mayDecide(range) ? undefined : ownership().decisionRejection(range)) ??
      this.#parts.refusal()
    // A bulk cancellation is a way to free disk space.
    const isExempt = refusal?.code === 'STORE_FULL' && name === 'bulk-operations'
    const refused = round.checkChange(range, isExempt ? undefined : refusal)
    if (refused !== undefined) throw refused
    const by = `${caller}-${n}`
    const version = change === undefined || change.value === null ? null : by
    const position = this.#parts.commitLog().position()
    const known = store.requests.find(caller, n, madeAt, now())
    if (known?.dot !== undefined) position.addAll(known.dot.range, [known.dot])
    if (known === undefined) {
      const before = settingOf(record)
      if (change !== undefined && versionOf(before, change.entry) !== change.version)
        throw conflict(change.entry)
      const after =
        change === undefined
          ? mergeSettings(before, entriesToMerge ?? NO_SETTING)
          : applyEntryChange(before, change, by, Math.floor(now()))
      if (settingText(after) !== settingText(before)) this.#write(record, request, after, position)
      else if (record !== undefined) position.addAll(range, record.dots)
    }
    await this.#awaitCommit(position)
    this.#parts.settingChanged(name)
    return { version }
  }

  #write(
    record: LiveRecord | undefined,
    request: ChangeRequest,
    setting: Setting,
    position: LogPosition,
  ): void {
    const { store, hlc, now, ownership, commitLog } = this.#parts
    const { id, caller, n } = request
    const range = store.rangeOf(id)
    const definition = definitionOf(request, settingText(setting))
    if (record !== undefined) {
      replaceDefinition(record, definition, INSTANT_MAX, 0, hlc(), store.actorOf(record))
      store.created(record)
    } else {
      const created = new TaskRecord<LiveRun>(id, range, SETTING_TASK_GENERATION, true, definition)
      created.hlc = hlc()
      created.actor = store.actorOf(created)
      commitLog().atomically(created, () => {
        store.created(created)
        store.updated(created, setPaused(created, true, created.next, hlc(), store.actorOf(created)))
      })
      position.add(created)
    }
    if (record !== undefined) position.add(record)
    if (!ownership().isShared) store.requests.add(caller, n, n, now())
  }

  /** Whether another replica has the setting. */
  async #existsOnReplicas(id: string): Promise<boolean> {
    const known = await this.#parts.mesh()?.others.known(id)
    return known?.answers.some(({ task }) => task !== null) === true
  }

  async #load(id: string): Promise<LiveRecord | undefined> {
    const { store } = this.#parts
    const peeked = store.peek(id)
    if (peeked !== undefined) return peeked === 'absent' ? undefined : peeked
    return (await store.load([id]))[0]
  }

  #awaitCommit(position: LogPosition): Promise<void> {
    const { commitLog, requestTurnEnd } = this.#parts
    return new Promise((resolve, reject) => {
      commitLog().committed(position, error => (error === undefined ? resolve() : reject(error)))
      requestTurnEnd()
    })
  }
}

function settingOf(record: LiveRecord | undefined): Setting {
  return record === undefined
    ? NO_SETTING
    : parseSettingText(utf8Of(record.definition.payload), 'STORE_FORMAT')
}

function parseSettingText(text: string, code: ErrorCode): Setting {
  try {
    return readSetting(text)
  } catch (cause) {
    if (!(cause instanceof CorruptBytes)) throw cause
    throw new CarillonError(code, `This node cannot read the shared mesh configuration: ${cause.message}.`, {
      cause,
    })
  }
}

function checkedName(id: string): SettingName {
  const name = settingNameOf(id)
  if (name !== undefined) return name
  throw new CarillonError('INVALID', `The setting "${id}" does not exist.`, { field: 'id' })
}

function definitionOf({ id, caller, n, madeAt }: ChangeRequest, text: string): Definition {
  if (Buffer.byteLength(text) > PAYLOAD_BYTES_MAX)
    throw new CarillonError(
      'TOO_MANY',
      `The ${checkedName(id)} of this mesh would exceed their total size limit of ${PAYLOAD_BYTES_MAX} bytes. Remove some that you no longer need, then try again.`,
    )
  const out = new ByteWriter(text.length + 256)
  writeDefinition(
    out,
    {
      id,
      isGenerated: false,
      ifAbsent: false,
      keyTtlMs: 0,
      name: 'setting',
      madeAt,
      schedule: { kind: 'at', at: INSTANT_MAX },
      policyText: '',
      payload: text,
    },
    Buffer.from(caller, 'hex'),
    n,
  )
  const bytes = out.take()
  return new Definition(new ByteReader(bytes), bytes.length)
}

function conflict(entry: string): CarillonError {
  return new CarillonError(
    'CONFLICT',
    `"${entry}" was changed by another caller. Read it again and repeat your change.`,
  )
}
