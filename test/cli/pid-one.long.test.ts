/** Runs a node as PID 1, as in a container, by using a PID namespace. */

import { type ChildProcess, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { fileURLToPath } from 'node:url'
import { expect, onTestFinished, test } from 'vitest'
import { createHttpClient } from '../../src/http/index.ts'
import { eventually } from '../support/loopback-nodes.ts'

const OWN = [
  '--pid',
  '--fork',
  '--mount-proc',
  ...(process.getuid?.() === 0 ? [] : ['--user', '--map-root-user']),
]
const canUnshare = spawnSync('unshare', [...OWN, 'true']).status === 0
const MAIN = fileURLToPath(new URL('../../src/cli/main.ts', import.meta.url))
const INDEX = new URL('../../src/index.ts', import.meta.url).href

function asProcessOne(...args: readonly string[]): ChildProcess {
  const child = spawn('unshare', [...OWN, process.execPath, ...args], { stdio: ['ignore', 'pipe', 'pipe'] })
  onTestFinished(() => void child.kill('SIGKILL'))
  return child
}

test.runIf(canUnshare)('carillon up as PID 1 reaps orphaned processes and handles signals', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-one-'))
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }))
  const data = join(folder, 'data')
  const child = asProcessOne(MAIN, 'up', '--commands', '--data', data, '--http', '127.0.0.1:0')
  let said = ''
  child.stdout?.on('data', chunk => (said += chunk))
  await eventually(() => said.includes('HTTP API at '), 'it is up')
  const [, url] = /HTTP API at (\S+)/.exec(said) ?? []
  const client = createHttpClient({ url: String(url), token: readFileSync(join(data, 'TOKEN'), 'utf8') })
  const run = async (command: string) =>
    (await (await client.schedule({ command })).result()) as { readonly stdout: string }
  for (let i = 0; i < 3; i++) await run('(sleep 0.1; true) >/dev/null 2>&1 & true')
  const look = 'sleep 0.5; for each in /proc/[0-9]*/stat; do cat $each; done 2>/dev/null; true'
  const { stdout } = await run(look)
  expect(stdout).toMatch(/^1 \(sh\)/)
  expect(stdout).not.toMatch(/\) Z /)
  const exited = once(child, 'exit')
  await client.schedule({ command: 'kill -TERM 1' })
  expect(await exited).toEqual([0, null])
})

test.runIf(canUnshare)(
  'an application running as PID 1 is warned to use an init process and reaps its workers',
  async () => {
    const program = `import { readdirSync, readFileSync } from 'node:fs'
    import { createNode, handlerAt } from '${INDEX}'
    const obedient = handlerAt(new URL('${new URL('../support/obedient.ts', import.meta.url)}'), { run: 'process' })
    const node = await createNode({ store: 'memory', handlers: { obedient } })
    await (await node.schedule({ name: 'obedient', payload: { do: 'exit' } })).result().catch(() => undefined)
    await node.close()
    const states = readdirSync('/proc').filter(name => /^[0-9]+$/.test(name))
      .map(pid => readFileSync('/proc/' + pid + '/stat', 'utf8').split(') ')[1][0])
    console.log('states: ' + states.join(''))`
    const { stdout, stderr } = asProcessOne('--input-type=module', '--eval', program)
    const [said, warned] = await Promise.all(
      [stdout, stderr].map(stream => text(stream as NodeJS.ReadableStream)),
    )
    expect(warned).toContain('--init')
    expect(said).toMatch(/^states: [RS]$/m)
  },
)
