/**
 * Notices: what the end of a run has to tell other tasks, in whichever range these lie. A notice is a small task of its own, made with the end
 * of the run or not at all, and delivered like any follow-up. No worker gets it: the owner of its range carries it out, and drops it
 * in the same commit.
 */

import { ByteWriter } from '../../lib/bytes.ts'
import { NOTICE_MARK } from '../../lib/hash.ts'
import { type Definition, type ParentRun, writeDefinition } from './definition.ts'
import { callerOf, hashText } from './derived-ids.ts'
import type { Skip } from './schedule/schedule.ts'

/**
 * Users' names have no slash. `child`: a child task has ended. `cancel`: nobody waits for the task any more. `sweep`: pieces of a run may go.
 * `inherit`: see inheritance.ts. `inquiry`: a parent asks a child to repeat its end.
 */
const NAMES = {
  child: '/child',
  cancel: '/cancel',
  sweep: '/sweep',
  inherit: '/inherit',
  inquiry: '/inquiry',
} as const
const SLASH = 47

export interface ChildNotice {
  readonly parent: ParentRun
  /** The id of the child; earlier versions do not say it. */
  readonly id?: string
  readonly ok: boolean
  /** JSON of the result, or of the error; absent: undefined. */
  readonly body?: string | undefined
  /** It has failed, and can be started again. */
  readonly isDead?: true
  /** The retry round of the failure. Absent means 0. */
  readonly round?: number
  /** The parent's key for this child in the attempt that retried it. */
  readonly retriedAs?: string | undefined
  /** The notice answers an inquiry, so the parent may have this end already. */
  readonly isAnswer?: true
}

/**
 * A user's change that a merge has lost. `against`: the hlc of the version that has overridden the change (overridden.ts). It makes the
 * notice distinct if the same change is overridden again.
 */
export type Inheritance =
  | { readonly kind: 'cancel'; readonly hlc?: number; readonly against?: number }
  | { readonly kind: 'pause'; readonly paused: boolean; readonly hlc: number }
  | { readonly kind: 'skips'; readonly skips: readonly Skip[]; readonly against?: number }
  | { readonly kind: 'trigger'; readonly instant: number }
  | { readonly kind: 'message'; readonly key: string; readonly json: string }

/** Lets a notice take effect although its target generation has ended or was superseded. It is not part of the notice's id. */
export interface InheritanceContext {
  /** For a trigger: the definition of the one-off target, in base64. */
  readonly definition?: string
  /** For a cancel: its hlc, and the request that created the cancelled task if that is known. */
  readonly cancelled?: { readonly hlc: number; readonly request: TaskRequest | undefined }
}

export type TaskRequest = Pick<Definition, 'caller' | 'requestNumber'>

export interface InheritanceNotice extends ChildNotice, InheritanceContext {
  readonly inheritance: Inheritance
}

export function isInheritance({ name }: Pick<Definition, 'name'>): boolean {
  return name === NAMES.inherit
}

/** An owner of an earlier release reads this notice as the end of a child of no run, and drops it. */
export function writeInheritance(
  task: string,
  life: number,
  inheritance: Inheritance,
  now: number,
  context?: InheritanceContext,
): Uint8Array {
  const notice: InheritanceNotice = { parent: { task, life, instant: -1, child: '' }, ok: false, inheritance }
  return writeNotice('inherit', task, JSON.stringify(notice), now, { ...notice, ...context })
}

export interface InquiryNotice extends ChildNotice {
  readonly inquirer: ParentRun
  /** The id of the failed child, if the target is a request to retry that child. */
  readonly again?: string | undefined
}

export function isInquiry({ name }: Pick<Definition, 'name'>): boolean {
  return name === NAMES.inquiry
}

/**
 * Concurrent generations of an at-least-once parent share their children, and a child reports its end only once. A generation whose
 * request for a child has had no effect therefore asks for that end. Returns nothing for a task without a parent.
 *
 * An owner of an earlier release reads the notice as the end of a child of no run, and drops it.
 */
export function inquiriesFor({ id, extras }: Definition, now: number): Uint8Array[] {
  const inquirer = extras?.parent
  if (inquirer === undefined) return []
  const notice: InquiryNotice = {
    parent: { task: id, life: -1, instant: -1, child: '' },
    ok: false,
    inquirer,
    again: extras?.again,
  }
  return [writeNotice('inquiry', id, `${id} inquiry ${inquirer.life}`, now, notice)]
}

export function isNotice({ name }: Pick<Definition, 'name'>): boolean {
  return name.charCodeAt(0) === SLASH
}

export function isCancel({ name }: Pick<Definition, 'name'>): boolean {
  return name === NAMES.cancel
}

export function isSweep({ name }: Pick<Definition, 'name'>): boolean {
  return name === NAMES.sweep
}

/** The sweep of that run, at `at`; `child` is the id that its clean-up has. To an owner of an earlier version it is the end of a child of no run. */
export function writeSweep(run: Omit<ParentRun, 'life'>, from: string, now: number, at: number): Uint8Array {
  return writeNotice('sweep', run.task, from, now, { parent: { ...run, life: -1 }, ok: false }, at)
}

/** The task that the notice is for. */
export function targetOf(id: string): string {
  return id.slice(0, id.indexOf(NOTICE_MARK))
}

/** The definition of a notice to the task. `from`: names what it tells, since each is told once. */
export function writeNotice(
  kind: keyof typeof NAMES,
  target: string,
  from: string,
  now: number,
  notice?: ChildNotice,
  at = now,
): Uint8Array {
  const out = new ByteWriter(256)
  const input = {
    id: `${target}${NOTICE_MARK}${hashText(from).slice(0, 20)}`,
    isGenerated: false,
    ifAbsent: true,
    keyTtlMs: 0,
    name: NAMES[kind],
    madeAt: Math.floor(now),
    schedule: { kind: 'at', at: Math.floor(at) },
    policyText: '',
    payload: notice === undefined ? undefined : JSON.stringify(notice),
  } as const
  writeDefinition(out, input, callerOf(`${from} ${kind}`), 1)
  return out.take()
}
