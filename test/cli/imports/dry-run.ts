/** Imports of files that a test has written. */

import { spawnSync } from 'node:child_process'
import { chmodSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { onTestFinished } from 'vitest'
import type { PlannedTask } from '../../../src/cli/imports/plan.ts'
import { carillon } from '../fake-node.ts'

export interface Report {
  readonly tasks: readonly PlannedTask[]
  readonly notTaken: readonly { readonly name: string; readonly reason: string }[]
  readonly notes: readonly string[]
}

/** Writes the texts to files that are deleted after the test, and returns their paths. */
export function filesOf(texts: Readonly<Record<string, string>>): string[] {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-import-'))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  return Object.entries(texts).map(([name, text]) => {
    const path = join(folder, name)
    mkdirSync(dirname(path), { recursive: true })
    writeFileSync(path, text)
    return path
  })
}

export async function dryRun(
  source: string,
  texts: Readonly<Record<string, string>>,
  ...flags: readonly string[]
): Promise<Report> {
  const { out, err } = await carillon(['import', source, ...filesOf(texts), '--dry-run', '--json', ...flags])
  if (out === '') throw new Error(err)
  return JSON.parse(out)
}

export function minutesOf(task: PlannedTask | undefined, count: number): string[] {
  return (task?.next ?? []).slice(0, count).map(at => new Date(at).toISOString().slice(0, 16))
}

export function remarked(task: PlannedTask | undefined): string[] {
  return (task?.remarks ?? []).map(({ field }) => field).sort()
}

export function commandOf(task: PlannedTask | undefined): string {
  return (task?.options.payload as { command: string } | undefined)?.command ?? ''
}

/** Runs a command with stubs for `docker` and `show`. They print their arguments and fail on the argument `fail`. */
export function shell(
  command: string,
  env: Record<string, string> = {},
): { status: number | null; lines: string[] } {
  const script = `#!/bin/sh\nline=$(printf '[%s]' "$@")\nprintf '%s\\n' "$line"\ncase "$line" in *fail*) exit 3; esac\n`
  const paths = filesOf({ docker: script, show: script })
  for (const path of paths) chmodSync(path, 0o755)
  const PATH = `${dirname(paths[0] ?? '')}:/usr/bin:/bin`
  const { status, stdout } = spawnSync('/bin/sh', ['-c', command], {
    encoding: 'utf8',
    env: { ...env, PATH },
  })
  return { status, lines: stdout.trimEnd().split('\n') }
}

/** The exit code and the warnings of a dry run with `--strict`. */
export async function strictRun(
  source: string,
  texts: Readonly<Record<string, string>>,
): Promise<[number, string]> {
  const { code, err } = await carillon(['import', source, ...filesOf(texts), '--dry-run', '--strict'])
  return [code, err]
}
