import { globSync, readFileSync } from 'node:fs'
import { join, posix, sep } from 'node:path'
import { describe, expect, test } from 'vitest'
import { GROUPS } from '../../scripts/test-runner/groups.ts'
import { SLOWEST_FILES } from '../../scripts/test-runner/sequencer.ts'
import { ROOT } from '../../scripts/test-runner/step.ts'
import { PARTS, stepsNamed, stepsOf } from '../../scripts/test-runner/suites.ts'

const NAMES = GROUPS.map(({ name }) => name)
const filesMatching = (pattern: string) =>
  globSync(pattern, { cwd: ROOT, exclude: ['**/node_modules'] }).map(file => file.replaceAll(sep, '/'))
const filesOf = (...parts: string[]) =>
  stepsOf(parts)
    .flatMap(({ args }) => args)
    .filter(arg => arg.endsWith('.test.ts'))

describe('the suites and groups', () => {
  // The template's test belongs to the project that `carillon init` creates.
  const files = filesMatching('!(templates)/**/*.test.ts').sort()

  test('contain each test file exactly once', () => {
    expect(filesOf(...PARTS).sort()).toEqual(files)
  })

  test.each(GROUPS)('find the tests of $name', ({ name, short, rest }) => {
    const unmatched = (patterns: readonly string[], part: string) => {
      const tests = [...filesOf(part), ...stepsOf([part]).map(step => step.name)]
      return patterns.filter(pattern => !tests.some(each => posix.matchesGlob(each, pattern)))
    }
    expect(unmatched(short, 'core')).toEqual([])
    expect(unmatched([...short, ...rest], name)).toEqual([])
  })

  test('leave out of CI only the groups whose tools CI does not install', () => {
    const omitted = GROUPS.filter(({ short }) => short.length === 0).map(({ name }) => name)
    expect(omitted).toEqual(['mongodb', 'etcd', 'cassandra', 'zookeeper', 'windows'])
    expect(stepsOf(['core']).flatMap(({ needs = [] }) => needs)).not.toContain('wine')
  })

  test('order only files that exist', () => {
    expect(files).toEqual(expect.arrayContaining(SLOWEST_FILES))
  })

  test('shorten the matrices only if no group is named', () => {
    const settingsOf = (parts: readonly string[]) =>
      new Set(
        stepsOf(parts)
          .filter(step => step.isVitest)
          .map(step => step.env?.TEST_SHORT),
      )
    expect(settingsOf(['core'])).toEqual(new Set(['1']))
    expect(settingsOf(PARTS)).toEqual(new Set(['0']))
  })

  test('run the engine, the mutants, the main stores and the data since 0.6.0 on every change', () => {
    const essential =
      /^test\/(?:engine|protocols|sim|released\/(?!0\.[1-4]\.)|(?:adapters|conformance).*(?:level|postgres|redis))/
    const isRedisFailover = (file: string) => /\/redis-(?:sentinel|cluster)[^/]*$/.test(file)
    const isEssential = (file: string) =>
      (essential.test(file) && !isRedisFailover(file)) ||
      /mutant/i.test(readFileSync(join(ROOT, file), 'utf8'))
    expect(filesOf('core')).toEqual(expect.arrayContaining(filesOf(...NAMES).filter(isEssential)))
    const always = stepsOf(['quick', 'core'])
    for (const step of stepsNamed(['sim', 'crash:level', 'crash:postgres', 'crash:redis', 'released:core']))
      expect(always).toContainEqual(step)
  })

  test('can be combined with steps by name', () => {
    expect(stepsNamed(['etcd', 'lint', 'crash:etcd']).map(({ name }) => name)).toEqual([
      'lint',
      'bundle',
      'crash:etcd',
      'crash:etcd-cluster',
      'real-time',
    ])
    expect(() => stepsNamed(['etdc'])).toThrow('"etdc"')
  })
})
