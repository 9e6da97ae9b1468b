/**
 * `carillon check`: tests whether unfinished runs can be replayed with new handler code. The handlers run in a child
 * process (check-host.ts).
 */

import { type ChildProcess, fork } from 'node:child_process'
import { extname } from 'node:path'
import { assertNodeRuntime } from '../../adapters/system/platform.ts'
import { inheritableNodeFlags } from '../../adapters/threads/node-flags.ts'
import { CheckTally, SANDBOX_ERROR_TEXT, type StoredTask } from '../../api/steps/replay-check.ts'
import { omitUndefined } from '../../lib/omit-undefined.ts'
import { printable } from '../../lib/text.ts'
import type { ExportedTask } from '../../model/task/options/export.ts'
import { recordKind } from '../../model/task/record-kind.ts'
import { CliError, EXIT, usageError } from '../arguments.ts'
import type { CheckResponse } from '../check-host.ts'
import type { CommandContext } from '../context.ts'
import { findNode } from '../find-node.ts'
import { exportWithChunks } from './export.ts'
import { parseTaskFile } from './schedule.ts'

/**
 * The task count and size limits of a batch. A batch is checked concurrently, because each replay mismatch takes a
 * second to detect.
 */
const BATCH_TASKS_MAX = 1000
const BATCH_CHARS_MAX = 32 * 1024 * 1024

export async function check(context: CommandContext, [path = '']: readonly string[]): Promise<number> {
  const { flags } = context
  const [file, name] = [flags.text('--file'), flags.text('--name')]
  const host = forkReplayProcess(path, !flags.has('--with-effects'), flags.has('--app'))
  const tally = new CheckTally()
  try {
    await nextResponse(host)
    const lines =
      file === undefined ? exportWorkflowTasks(context, name) : await readExportFile(context, file)
    for await (const batch of batchesOf(lines, name)) {
      host.send(batch)
      for (const run of await nextResponse(host)) tally.add(run)
    }
  } finally {
    host.kill('SIGKILL')
  }
  const { report } = tally
  if (context.json) await context.printJson(report)
  else {
    await context.print(report.text)
    for (const { name: handler, count, runs, text } of report.findings)
      await context.print(
        printable(`  ${handler} ${text}: ${runs.join(', ')}${count > runs.length ? ', ...' : ''}`),
      )
  }
  return report.ok ? EXIT.done : EXIT.failed
}

function forkReplayProcess(path: string, isGuarded: boolean, isApp: boolean): ChildProcess {
  if (isGuarded)
    assertNodeRuntime(
      'Blocking the side effects of handlers',
      "Node's permission model",
      'Pass --with-effects',
    )
  const permission = process.allowedNodeEnvironmentFlags.has('--permission')
    ? '--permission'
    : '--experimental-permission'
  return fork(
    new URL(`../check-host${extname(import.meta.url)}`, import.meta.url),
    [path, isGuarded ? 'guarded' : '', isApp ? 'app' : ''],
    {
      execArgv: [...inheritableNodeFlags(), ...(isGuarded ? [permission, '--allow-fs-read=*'] : [])],
      stdio: ['ignore', 'ignore', 'ignore', 'ipc'],
    },
  )
}

function nextResponse(host: ChildProcess): Promise<Extract<CheckResponse, { runs: unknown }>['runs']> {
  return new Promise((resolve, reject) => {
    const onExit = (code: number | null): void =>
      reject(
        new CliError(
          EXIT.failed,
          'RUN_FAILED',
          `The check failed because a handler exited the process with code ${code}.`,
        ),
      )
    host.once('exit', onExit).once('error', reject)
    host.once('message', (response: CheckResponse) => {
      host.off('exit', onExit).off('error', reject)
      if ('runs' in response) return resolve(response.runs)
      const isGuard = response.error.includes(SANDBOX_ERROR_TEXT) || /addon/i.test(response.error)
      reject(
        usageError(
          `${response.error}${isGuard ? ' (the check blocks file writes, network connections and child processes unless you pass --with-effects)' : ''}`,
        ),
      )
    })
  })
}

async function* exportWorkflowTasks(
  context: CommandContext,
  name: string | undefined,
): AsyncGenerator<ExportedTask> {
  const node = await findNode(context)
  for await (const task of node.tasks({ ...omitUndefined({ name }), whole: true }))
    if (task.open.some(({ steps }) => steps !== undefined)) yield* exportWithChunks(node, task)
}

async function readExportFile(context: CommandContext, path: string): Promise<readonly ExportedTask[]> {
  const text = await context.read(path, 'the export')
  // The export of a node without tasks is empty.
  const lines = text.trim() === '' ? [] : (parseTaskFile(text, path).tasks as readonly ExportedTask[])
  if (lines.length > 0 && !lines.some(({ record }) => typeof record === 'string'))
    throw usageError(`${path} contains no task records. --file expects the output of \`carillon export\`.`)
  return lines
}

/** Groups tasks and their result chunks into batches. In an export, the chunks precede their task. */
async function* batchesOf(
  lines: AsyncIterable<ExportedTask> | Iterable<ExportedTask>,
  only: string | undefined,
): AsyncGenerator<StoredTask[]> {
  let batch: StoredTask[] = []
  let pieces: Record<string, string> = {}
  let length = 0
  for await (const { id = '', name, record, payload } of lines) {
    if (recordKind({ id, name }) === 'chunk') {
      pieces[id] = String(payload)
      length += String(payload).length
    }
    if (typeof record !== 'string') continue
    if (only === undefined || name === only) batch.push({ record, pieces })
    pieces = {}
    length += record.length
    if (batch.length < BATCH_TASKS_MAX && length < BATCH_CHARS_MAX) continue
    yield batch
    batch = []
    length = 0
  }
  yield batch
}
