/** Writes the API reference to docs/reference/api, which Git and the package ignore. Fails if a main type is incomplete. */

import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { apiPages } from './api.ts'

/** The source file, name and page of each main type. */
const MAIN_TYPES = [
  ['src/api/options/options.ts', 'CreateNodeOptions', 'interfaces/CreateNodeOptions'],
  ['src/api/options/options.ts', 'MeshOptions', 'interfaces/MeshOptions'],
  ['src/api/types.ts', 'Node', 'interfaces/Node'],
  ['src/api/contracts/common-calls.ts', 'CommonCalls', 'interfaces/Node'],
  ['src/model/task/options/options.ts', 'TaskOptions', 'interfaces/TaskOptions'],
  ['src/model/task/options/options.ts', 'RetryOptions', 'interfaces/RetryOptions'],
  ['src/api/handlers/handler-types.ts', 'Run', 'interfaces/Run'],
  ['testing/types.ts', 'TestMeshOptions', 'testing/interfaces/TestMeshOptions'],
  ['testing/types.ts', 'TestMesh', 'testing/interfaces/TestMesh'],
] as const

const root = join(import.meta.dirname, '../..')
const pages = await apiPages()

for (const [path, name, page] of MAIN_TYPES) {
  const members = membersOf(path, name)
  if (members.length <= 3) throw new Error(`Cannot find the members of ${name} in ${path}.`)
  const text = pages[`api/carillon/${page}.md`] ?? ''
  const missing = members.filter(member => !new RegExp(`^### ~*${member}\\b`, 'm').test(text))
  if (missing.length > 0) throw new Error(`The API reference of ${name} lacks ${missing.join(', ')}.`)
}

rmSync(join(root, 'docs/reference/api'), { recursive: true, force: true })
for (const [path, text] of Object.entries(pages)) {
  const file = join(root, 'docs/reference', path)
  mkdirSync(dirname(file), { recursive: true })
  writeFileSync(file, text)
}

/** Returns an interface's member names, recognized by their two-space indentation. */
function membersOf(path: string, name: string): string[] {
  const body =
    new RegExp(`^export interface ${name}\\b.*?\\{\\n(.*?)^\\}`, 'ms').exec(
      readFileSync(join(root, path), 'utf8'),
    )?.[1] ?? ''
  return [
    ...new Set([...body.matchAll(/^ {2}(?:readonly )?(\w+)\??[:(<]/gm)].map(([, member = '']) => member)),
  ]
}
