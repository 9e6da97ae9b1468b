/**
 * Executes runs in containers. The program reads the payload from stdin, writes the result to stdout and logs to
 * stderr. Its exit code determines the outcome (see docs/guides/sandboxed-handlers.md).
 */

import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { promisify } from 'node:util'
import { runContainer } from '../../adapters/containers/run-container.ts'
import type { ContainerSpec } from '../../adapters/containers/runtime.ts'
import { assertPosix } from '../../adapters/system/platform.ts'
import { CarillonError } from '../../errors.ts'
import { parseKeepingDigits } from '../../lib/json.ts'
import { RESULT_BYTES_MAX } from '../../model/wire/worker-protocol.ts'
import type { AnyHandler } from './inline-executor.ts'
import type { HandlerRun } from './run.ts'

/** EX_DATAERR from sysexits.h. The payload is invalid, so a retry cannot succeed. */
const EXIT_INVALID_PAYLOAD = 65
/** The exit code of Docker and Podman when they cannot start the container. */
const EXIT_START_FAILED = 125
/** Matches the generic help line that Docker and Podman print after the actual error. */
const USAGE_HINT_PATTERN = /^(?:Run|See) '(?:docker|podman) /
/** The exit code that shells report for SIGKILL (128 + 9). */
const EXIT_KILLED = 137

export function containerHandler(spec: ContainerSpec, graceMs: number): AnyHandler {
  return async run => {
    let last = ''
    const { payload, signal } = run
    const { exitCode, output, isOutputTooLong } = await runContainer(spec, {
      env: environmentOf(run),
      stdin: payload === undefined ? '' : JSON.stringify(payload),
      outputMaxBytes: RESULT_BYTES_MAX,
      graceMs,
      signal,
      line: text => {
        if (!USAGE_HINT_PATTERN.test(text)) last = text
        run.log('%s', text)
      },
    })
    if (isOutputTooLong)
      throw nonRetryableError(
        `The container wrote more than ${RESULT_BYTES_MAX} bytes to stdout, which is the limit for a result. Write logs to stderr.`,
      )
    if (signal.aborted) throw signal.reason
    if (exitCode === 0) return resultOf(output)
    const why = last === '' ? '' : `: ${last.slice(0, 500)}`
    if (exitCode === EXIT_INVALID_PAYLOAD)
      throw nonRetryableError(`The container rejected its payload (exit code ${EXIT_INVALID_PAYLOAD})${why}`)
    if (exitCode === EXIT_START_FAILED && spec.runtime !== 'runc')
      throw new Error(`${spec.runtime} could not run the container${why}`)
    throw new Error(`The container exited with code ${exitCode}${describeKill(exitCode, spec)}${why}`)
  }
}

/** Rejects with INVALID if the container runtime or the runc root file system is missing. */
export async function checkRuntime({ runtime, image }: ContainerSpec): Promise<void> {
  assertPosix('container')
  if (runtime === 'runc' && !existsSync(image))
    throw new CarillonError(
      'INVALID',
      `The root file system ${image} does not exist. Check the handler's path.`,
      { field: 'handler' },
    )
  try {
    await promisify(execFile)(runtime, ['--version'])
  } catch (cause) {
    const why = (cause as NodeJS.ErrnoException).code === 'ENOENT' ? 'is not installed' : 'failed to start'
    throw new CarillonError(
      'INVALID',
      `Cannot run containers, because ${runtime} ${why}. Check the installation, or set the runtime option.`,
      {
        cause,
        field: 'runtime',
      },
    )
  }
}

function environmentOf({
  idempotencyKey,
  attempt,
  scheduledAt,
  backfilled,
  fence,
  tenant,
  meta = {},
}: HandlerRun): Record<string, string> {
  return {
    CARILLON_RUN: idempotencyKey,
    CARILLON_ATTEMPT: `${attempt}`,
    CARILLON_SCHEDULED_AT: new Date(scheduledAt).toISOString(),
    ...(backfilled ? { CARILLON_BACKFILLED: '1' } : {}),
    ...(fence === undefined ? {} : { CARILLON_FENCE: fence }),
    ...(tenant === undefined ? {} : { CARILLON_TENANT: tenant }),
    ...(Object.keys(meta).length > 0 && { CARILLON_META: JSON.stringify(meta) }),
  }
}

function resultOf(output: string): unknown {
  const text = output.trimEnd()
  if (text === '') return undefined
  const value = parseKeepingDigits(text)
  return value === undefined ? text : value
}

function describeKill(exitCode: number | null, { memoryMb }: ContainerSpec): string {
  if (exitCode !== EXIT_KILLED) return ''
  return memoryMb === undefined
    ? ' (killed)'
    : ` (killed, probably for exceeding its memory limit of ${memoryMb} MB)`
}

function nonRetryableError(message: string): Error {
  return Object.assign(new Error(message), { retryable: false })
}
