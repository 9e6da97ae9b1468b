/** Commands against a real node in this process, over its HTTP API. */

import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { onTestFinished } from 'vitest'
import type { Handlers, Node } from '../../../src/api/types.ts'
import { SYSTEM_NODES } from '../../../src/cli/machine.ts'
import { createNode } from '../../../src/index.ts'
import { carillon, type Ran } from '../fake-node.ts'

export async function realNode(
  handlers: Handlers,
): Promise<{ node: Node<Handlers>; cli: (...argv: string[]) => Promise<Ran> }> {
  const node = await createNode<Handlers>({ store: 'memory', http: '127.0.0.1:0', handlers, log: false })
  onTestFinished(() => node.close({ graceMs: 0 }))
  const env = { CARILLON_URL: node.http?.url ?? '', CARILLON_TOKEN: node.http?.token ?? '' }
  const sleep = (ms: number): Promise<void> => new Promise(resolve => setTimeout(resolve, Math.min(ms, 10)))
  return { node, cli: (...argv) => carillon(argv, { env, nodes: SYSTEM_NODES, now: Date.now, sleep }) }
}

/** Writes the text to a file that is deleted after the test, and returns its path. */
export function fileOf(text: string): string {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-cli-'))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  const path = join(folder, 'tasks.jsonl')
  writeFileSync(path, text)
  return path
}
