import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { afterAll, describe, expect, test } from 'vitest'

/** Tests a process that only runs a node with `signals: true`. */

const source = new URL('../../src/index.ts', import.meta.url).href
const children: ChildProcess[] = []

afterAll(() => {
  for (const child of children) child.kill('SIGKILL')
})

/**
 * Starts a process whose handler takes `handlerMs` and ignores aborts. Resolves once the handler runs. `said` collects
 * the output.
 */
async function program(handlerMs: number, more = ''): Promise<ChildProcess & { said: string }> {
  const script = `import { createNode } from ${JSON.stringify(source)}
const wait = async () => {
  console.log('running')
  await new Promise(resolve => setTimeout(resolve, ${handlerMs}))
  console.log('ended')
}
const node = await createNode({ store: 'memory', signals: true, handlers: { wait } })
node.closed.then(() => console.log('closed'))
${more}
await node.schedule({ name: 'wait' })`
  const child = spawn(process.execPath, ['--input-type=module', '-e', script], {
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  children.push(child)
  const program = Object.assign(child, { said: '' })
  child.stdout.setEncoding('utf8').on('data', (text: string) => {
    program.said += text
  })
  await once(child.stdout, 'data')
  return program
}

/** Returns the exit code once all output has been read. */
async function codeOf(child: ChildProcess): Promise<number | null> {
  if (child.stdout?.closed === false) await once(child, 'close')
  return child.exitCode
}

/** Signals a process during a long run, and resolves `ms` after it has received the signal. */
async function signalled(signal: NodeJS.Signals, ms: number): Promise<ChildProcess> {
  const child = await program(
    60_000,
    `process.once('${signal}', () => setTimeout(console.log, ${ms}, 'heard'))`,
  )
  child.kill(signal)
  while (!child.said.includes('heard')) await once(child.stdout!, 'data')
  return child
}

describe.concurrent('signal handling', () => {
  test.each(['SIGINT', 'SIGTERM', 'SIGUSR2'] as const)(
    '%s lets the active handler finish before the process exits',
    async signal => {
      const child = await program(600)
      child.kill(signal)
      expect(await codeOf(child)).toBe(0)
      expect(child.said).toBe('running\nended\nclosed\n')
    },
  )

  test('an idle node does not end the process while another node finishes a run', async () => {
    const child = await program(600, "await createNode({ store: 'memory', signals: true })")
    child.kill('SIGTERM')
    expect(await codeOf(child)).toBe(0)
    expect(child.said).toBe('running\nended\nclosed\n')
  })

  test('an immediate duplicate signal, as from a terminal and npm, counts once', async () => {
    const child = await program(600, "process.once('SIGINT', () => process.kill(process.pid, 'SIGINT'))")
    child.kill('SIGINT')
    expect(await codeOf(child)).toBe(0)
  })

  test.each([
    ['SIGINT', 130],
    ['SIGTERM', 143],
  ] as const)('a second %s exits immediately with code %i', async (signal, code) => {
    const child = await signalled(signal, 300)
    expect(child.exitCode).toBeNull()
    child.kill(signal)
    expect(await codeOf(child)).toBe(code)
    expect(child.said).not.toContain('ended')
  })

  test('a different signal counts as the second signal', async () => {
    const child = await signalled('SIGINT', 0)
    child.kill('SIGTERM')
    expect(await codeOf(child)).toBe(143)
  })
})
