import { beforeAll, describe, expect, test } from 'vitest'
import { installNodes, nodeIn, OLDEST } from './node-versions.ts'
import { copyProject, installProject, outputOf } from './project.ts'

let nodes: string
beforeAll(async () => {
  nodes = await copyProject()
  await installNodes(nodes, [OLDEST])
})

describe.each(['jest-29', 'jest-30'])('%s', name => {
  let project: string
  beforeAll(async () => {
    project = await installProject('app', name, 'jest')
  })

  test.each([
    ['Babel', OLDEST, []],
    ['Babel', process.versions.node, ['--detectOpenHandles']],
    ['ts-jest', process.versions.node, ['--preset=ts-jest', '--runInBand']],
  ])('runs real nodes and the test mesh with %s on Node.js %s', async (_, version, flags) => {
    const output = await outputOf(project, [
      version === OLDEST ? nodeIn(nodes, OLDEST) : process.execPath,
      'node_modules/jest/bin/jest.js',
      '--json',
      '--testTimeout=120000',
      '--cacheDirectory=cache',
      ...flags,
    ])
    expect(JSON.parse(output)).toMatchObject({ numPassedTests: 6, numFailedTests: 0, openHandles: [] })
  })
})
