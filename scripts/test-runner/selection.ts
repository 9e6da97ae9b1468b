/**
 * Selects the groups that CI runs. CI does not know which commits are new, so `.ci/base` records a commit that has
 * passed. Further lines name a group and a later commit at which that group has passed.
 * An outdated or unusable base can only select more groups than necessary.
 */

import { execFileSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { join, posix } from 'node:path'
import { GROUPS, type Group, matchesAny } from './groups.ts'
import { ROOT } from './step.ts'
import { stepsOf } from './suites.ts'

/** A change to these files can break any group. */
const SHARED_FILES = ['package-lock.json', 'vitest.config.ts', '.ci/run']

/** Returns the reason for each selected group, by the group's name. */
export function selectGroups(repository: string, env: NodeJS.ProcessEnv): Map<string, string> {
  if (env.TEST_GROUPS) return namedGroups(env.TEST_GROUPS)
  const git = (...args: string[]): string =>
    execFileSync('git', args, { cwd: repository, encoding: 'utf8', stdio: 'pipe' })
  const changedSince = (commit: string): string[] =>
    [
      git('diff', '--name-only', '--no-renames', '-z', `${commit}^{commit}`, '--'),
      git('ls-files', '--others', '--exclude-standard', '-z'),
    ].flatMap(output => output.split('\0').filter(Boolean))
  let changedByGroup: string[][]
  let head: string
  try {
    const [base = '', ...lines] = (env.TEST_BASE || readFileSync(join(repository, '.ci/base'), 'utf8'))
      .trim()
      .split(/\s*\n/)
    const changed = changedSince(base)
    changedByGroup = GROUPS.map(({ name }) => {
      const ownBase = lines.find(line => line.startsWith(`${name} `))?.slice(name.length + 1)
      return ownBase === undefined ? changed : changedSince(ownBase)
    })
    head = git('rev-parse', 'HEAD')
  } catch {
    return new Map(GROUPS.map(({ name }) => [name, 'Git cannot compare the files with the base commit']))
  }
  const selected = new Map<string, string>()
  for (const [index, group] of GROUPS.entries()) {
    const patterns = [...SHARED_FILES, ...group.tests, ...group.sources]
    const testCode = testCodeOf(group)
    const file = changedByGroup[index]?.find(file => testCode.has(file) || matchesAny(file, patterns))
    if (file !== undefined) selected.set(group.name, `${file} changed`)
  }
  const others = GROUPS.filter(({ name }) => !selected.has(name))
  const rotated = others[Number.parseInt(head.slice(0, 8), 16) % others.length]
  if (rotated !== undefined) selected.set(rotated.name, 'the commit hash selects it for rotation')
  return selected
}

function namedGroups(list: string): Map<string, string> {
  if (list === 'none') return new Map()
  const known = GROUPS.map(({ name }) => name)
  const names = list === 'all' ? known : list.split(',')
  const unknown = names.find(name => !known.includes(name))
  if (unknown !== undefined)
    throw new Error(`TEST_GROUPS contains "${unknown}". Use "all", "none" or some of ${known.join(',')}.`)
  return new Map(names.map(name => [name, `TEST_GROUPS is ${list}`]))
}

/** Returns the group's tests, and the files in `test` that they import directly or indirectly. */
function testCodeOf(group: Group): Set<string> {
  const found = new Set<string>()
  const visit = (file: string): void => {
    if (!file.startsWith('test/') || found.has(file) || !existsSync(join(ROOT, file))) return
    found.add(file)
    for (const [path] of readFileSync(join(ROOT, file), 'utf8').matchAll(
      /(?<=')[\w./-]+\.(?:ts|[cm]js)(?=')/g,
    ))
      visit(posix.join(posix.dirname(file), path))
  }
  for (const argument of stepsOf([group.name]).flatMap(({ args }) => args)) visit(argument)
  return found
}
