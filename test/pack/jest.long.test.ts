import { beforeAll, describe, expect, test } from 'vitest'
import { installProject, outputOf } from './project.ts'

describe.each(['jest-29', 'jest-30'])('%s', name => {
  let project: string
  beforeAll(async () => {
    project = await installProject('app', name, 'jest')
  })

  test.each([
    ['Babel', ['--detectOpenHandles']],
    ['ts-jest', ['--preset=ts-jest', '--runInBand']],
  ])('runs real nodes and the test mesh with %s', async (_, flags) => {
    const output = await outputOf(project, [
      'jest',
      '--json',
      '--testTimeout=120000',
      '--cacheDirectory=cache',
      ...flags,
    ])
    expect(JSON.parse(output)).toMatchObject({ numPassedTests: 6, numFailedTests: 0, openHandles: [] })
  })
})
