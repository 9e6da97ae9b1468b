/** Encodes the tasks that a handler creates with `run.schedule()` and `run.all()`. Their IDs derive from the run ID, unless a follow-up has an `id` or a `key`. */

import { CarillonError } from '../../errors.ts'
import { ByteWriter } from '../../lib/bytes.ts'
import { type ChildOrigin, type DefinitionInput, writeDefinition } from '../../model/task/definition.ts'
import { callerIdOfRun, followUpId, followUpIdPrefix, hashText } from '../../model/task/ids/derived-ids.ts'
import { findIdInSlot, hashSlotOfSequence } from '../../model/task/ids/ids.ts'
import type { TaskOptions } from '../../model/task/options/options.ts'
import { invalid } from '../../model/task/options/schema.ts'
import { defineTask, type TaskDefaults } from '../../model/task/options/validate.ts'
import type { Meta } from '../../model/task/policy/meta.ts'
import { PROFILES, type Profile, policyText } from '../../model/task/policy/policy.ts'
import { withWindow } from '../../model/task/policy/policy-text.ts'
import { limitJitterToMinute } from '../../model/task/schedule/auto-jitter.ts'
import { encodeScheduleNotice } from '../../model/task/steps/schedule-notice.ts'
import type { EngineCalls } from '../calls/calls.ts'
import type { HandlerRun, RunHost, WorkflowServices } from './run.ts'
import { tracing } from './tracing.ts'

export class ChildDefinitions
  implements Pick<RunHost, 'followUp' | 'owned'>, Pick<WorkflowServices, 'child'>
{
  readonly #defaults: TaskDefaults
  readonly #hostKind: string
  readonly engineCalls: Pick<EngineCalls, 'call'>
  readonly #validatePayload: (task: DefinitionInput) => void

  /**
   * `hostKind` is 'node' or 'client', for error messages. `check` throws if a local handler's schema rejects the
   * payload.
   */
  constructor(
    defaults: TaskDefaults,
    hostKind: string,
    engineCalls: Pick<EngineCalls, 'call'>,
    check: (task: DefinitionInput) => void = () => undefined,
  ) {
    this.#validatePayload = check
    this.#defaults = defaults
    this.#hostKind = hostKind
    this.engineCalls = engineCalls
  }

  /**
   * Asks the engine whether this attempt is still the run's current attempt. Throws UNCONFIRMED if the query fails,
   * because the answer is then unknown.
   */
  async owned({ id, attempt, fence }: HandlerRun): Promise<boolean> {
    try {
      return (await this.engineCalls.call({ method: 'owned', id, attempt, fence })).owned
    } catch (cause) {
      const why = cause instanceof Error ? cause.message : String(cause)
      throw new CarillonError(
        'UNCONFIRMED',
        `Could not confirm that attempt ${attempt} of run ${id} is still the current attempt: ${why}`,
        { cause },
      )
    }
  }

  followUp(
    run: HandlerRun,
    task: TaskOptions,
    index: number,
    step?: string,
  ): { id: string; bytes: Uint8Array } {
    if (task?.when !== undefined)
      throw invalid(
        'when',
        task.when,
        `this option to be omitted, because run.schedule() does not support dependencies. Use ${this.#hostKind}.schedule() for a task that waits for other tasks`,
      )
    const stepSuffix = step === undefined ? '' : `/s${hashText(step).slice(0, 12)}`
    const baseId = followUpId(`${followUpIdPrefix(run.id)}${stepSuffix}`, index)
    const trace = tracing()?.current()
    const defined = defineTask(task, this.#defaults, '', inheritedMeta(run))
    this.#validatePayload(defined)
    const { inOrder, tenant = '' } = task
    const schedule = limitJitterToMinute(defined.schedule, defined.madeAt)
    if (!defined.isGenerated) {
      // The task is created a moment after the commit, so a later follow-up could overtake it.
      if (inOrder === true)
        throw invalid(
          'inOrder',
          true,
          `this option to be omitted for a follow-up with an id or a key. Use ${this.#hostKind}.schedule() for such a task`,
        )
      return { id: defined.id, bytes: encodeScheduleNotice({ ...defined, schedule, trace }, baseId) }
    }
    const id =
      inOrder === true
        ? findIdInSlot(hashSlotOfSequence(defined.name, tenant), n => (n === 0 ? baseId : `${baseId}.${n}`))
        : baseId
    const input: DefinitionInput = { ...defined, schedule, id, isGenerated: false, ifAbsent: true, trace }
    return { id, bytes: encodeChildDefinition(input, `${run.id}${stepSuffix}`, index + 1) }
  }

  child(
    run: HandlerRun,
    task: TaskOptions,
    id: string,
    child: string,
    { window, ...origin }: ChildOrigin,
  ): Uint8Array {
    const { message } = run
    // Here `key` only distinguishes the child from its siblings. It is not a deduplication key.
    const { key, ...rest } = task ?? {}
    if (rest.id !== undefined)
      throw invalid(
        'id',
        rest.id,
        "this option to be omitted, because a child task's id is generated automatically",
      )
    if (key !== undefined && (typeof key !== 'string' || key === ''))
      throw invalid('key', key, 'a non-empty string')
    const input = defineTask(rest, this.#defaults, '', inheritedMeta(run))
    this.#validatePayload(input)
    if (task.inOrder === true)
      throw invalid(
        'inOrder',
        true,
        `this option to be omitted for a child task. Use ${this.#hostKind}.schedule() for tasks that must run in order`,
      )
    if (input.schedule.kind !== 'at')
      throw invalid(
        task.when === undefined ? 'every' : 'when',
        task.when ?? task.every ?? task.cron,
        'a child task that runs once, without every, cron or when',
      )
    const parent = { task: message.taskId, life: message.life, instant: message.scheduledAt, child }
    const text = window === undefined ? input.policyText : withWindow(input.policyText, window)
    return encodeChildDefinition(
      { ...input, id, policyText: text, isGenerated: false, ifAbsent: true, extras: { parent, ...origin } },
      `${run.id} ${id}`,
      1,
    )
  }
}

function inheritedMeta(run: HandlerRun): Meta | undefined {
  return run.message.meta === undefined ? undefined : run.meta
}

/** Returns the default task options for the profile of a node or client. */
export function createTaskDefaults(
  profile: Profile,
  parts: Pick<TaskDefaults, 'mintId' | 'idOfKey' | 'now'>,
): TaskDefaults {
  const policy = PROFILES[profile]
  return { policy, policyText: policyText(policy), ...parts }
}

/** Encodes a task definition with a deterministic request ID, derived from `run` and `number`. */
function encodeChildDefinition(input: DefinitionInput, run: string, number: number): Uint8Array {
  const out = new ByteWriter(512)
  writeDefinition(out, input, callerIdOfRun(run), number)
  return out.take()
}
