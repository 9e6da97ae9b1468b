/** The error reference, from the `ErrorCode` union. A line comment starts a section, and a doc comment describes a code. */

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { commentText, page } from './markdown.ts'

const INTRODUCTION = `Carillon throws a \`CarillonError\` with a stable \`code\`. Test for a code with \`isCarillonError(error, 'TOO_MANY')\`.
Do not match on the message, because its wording can change. The HTTP API and the CLI use the same codes.`

const WARNINGS = `## Mesh warnings

These codes are never thrown. The first three appear in the node's status. All except \`FREEZE_UNHEARD\` appear in the [\`refused\` event](events.md#refused).

### EXPECT_DIFFERS

The nodes of a new mesh were started with different \`expect\` values. Start all of them with the same value.

### CLOCK_WRONG

This node's clock differs from the clocks of most other nodes. Other nodes own its tasks until you correct the clock.

### FREEZE_UNHEARD

A node has joined, but has not yet learned whether the mesh is frozen. Its runs wait in the meantime. Check that the node can reach the other members.

### HISTORY_DIFFERS

Two nodes have conflicting histories of at-most-once and exactly-once tasks, so some runs may have been repeated. If no node was started from an [old disk snapshot](../operations/disaster-recovery.md#a-disk-snapshot-was-restored), report this as a bug.`

export function errorsPage(): string {
  const source = readFileSync(join(import.meta.dirname, '../../src/errors.ts'), 'utf8')
  const union = /^export type ErrorCode =\n.*?\n\n/ms.exec(source)?.[0] ?? ''
  const blocks = [...union.matchAll(/^ {2}\/\/ ([^\n]+)|(\/\*\*.*?\*\/)\s*\| '(\w+)'/gms)].map(
    ([, section, comment = '', code]) =>
      section === undefined ? `### ${code}\n\n${commentText(comment)}` : `## ${section}`,
  )
  return page('Error codes', INTRODUCTION, ...blocks, WARNINGS)
}
