import { execFile } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, onTestFinished, test } from 'vitest'
import { isLinux } from '../../support/platform.ts'

const WAYS = {
  'the main thread': 'await eval(useNode)',
  'a worker thread that has ended': "await once(new Worker(useNode, { eval: true, execArgv: [] }), 'exit')",
}

test.runIf(isLinux).each(Object.keys(WAYS))("LevelDB's code stays mapped after a node in %s", async way => {
  const dataDir = mkdtempSync(join(tmpdir(), 'carillon-addon-'))
  onTestFinished(() => rmSync(dataDir, { recursive: true }))
  const useNode = `import('${new URL('../../../src/index.ts', import.meta.url)}')
    .then(({ createNode }) => createNode({ dataDir: '${dataDir}' }))
    .then(node => node.close())`
  const script = `
    import { once } from 'node:events'
    import { readFileSync } from 'node:fs'
    import { Worker } from 'node:worker_threads'
    const useNode = ${JSON.stringify(useNode)}
    ${WAYS[way]}
    console.log(readFileSync('/proc/self/maps', 'utf8'))
  `
  const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '-e', script])
  expect(stdout).toMatch(/r-xp .*classic-level.*\.node/)
})
