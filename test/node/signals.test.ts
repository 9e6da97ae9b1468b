import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { afterAll, describe, expect, test } from 'vitest'

/** A program that is nothing but a node, with `signals: true`. */

const source = new URL('../../src/index.ts', import.meta.url).href
const children: ChildProcess[] = []

afterAll(() => {
  for (const child of children) child.kill('SIGKILL')
})

/** A process whose node runs one handler that takes so long, and heeds no signal; resolves when it runs. `said` grows. */
async function program(handlerMs: number, more = ''): Promise<ChildProcess & { said: string }> {
  const script = `import { createNode } from ${JSON.stringify(source)}
const wait = async () => {
  console.log('running')
  await new Promise(resolve => setTimeout(resolve, ${handlerMs}))
  console.log('ended')
}
const node = await createNode({ signals: true, handlers: { wait } })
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

/** Once it has said all that it had to say. */
async function codeOf(child: ChildProcess): Promise<number | null> {
  if (child.stdout?.closed === false) await once(child, 'close')
  return child.exitCode
}

/** A program with a long run, so many ms after it has heard a signal. */
async function signalled(signal: NodeJS.Signals, ms: number): Promise<ChildProcess> {
  const child = await program(
    60_000,
    `process.once('${signal}', () => setTimeout(console.log, ${ms}, 'heard'))`,
  )
  child.kill(signal)
  while (!child.said.includes('heard')) await once(child.stdout!, 'data')
  return child
}

describe.concurrent('a signal', () => {
  test.each(['SIGINT', 'SIGTERM'] as const)(
    '%s lets the running handler end, and then the process',
    async signal => {
      const child = await program(600)
      child.kill(signal)
      expect(await codeOf(child)).toBe(0)
      expect(child.said).toBe('running\nended\nclosed\n')
    },
  )

  test('that comes twice at once, as a terminal and npm send it, counts once', async () => {
    const child = await program(600, "process.once('SIGINT', () => process.kill(process.pid, 'SIGINT'))")
    child.kill('SIGINT')
    expect(await codeOf(child)).toBe(0)
  })

  test.each([
    ['SIGINT', 130],
    ['SIGTERM', 143],
  ] as const)('a second %s ends the process at once, with code %i', async (signal, code) => {
    const child = await signalled(signal, 300)
    expect(child.exitCode).toBeNull()
    child.kill(signal)
    expect(await codeOf(child)).toBe(code)
    expect(child.said).not.toContain('ended')
  })

  test('of another kind is a second one as well', async () => {
    const child = await signalled('SIGINT', 0)
    child.kill('SIGTERM')
    expect(await codeOf(child)).toBe(143)
  })
})
