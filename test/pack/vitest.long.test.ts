import { symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { installProject, outputOf, ROOT } from './project.ts'

test('Vitest runs tasks when its timers are faked before the import', async () => {
  const project = await installProject('app', 'vitest')
  const vitest = join('node_modules', 'vitest')
  await symlink(join(ROOT, vitest), join(project, vitest), 'junction')
  const output = await outputOf(
    project,
    ['node', join(vitest, 'vitest.mjs'), 'run', '--testTimeout=120000'],
    { NO_COLOR: '1' },
  )
  expect(output).toMatch(/Tests +2 passed \(2\)/)
})
