#!/usr/bin/env node
/**
 * The `carillon` executable. It checks the Node.js version before any other import, because an old version would fail
 * with obscure errors. It exits explicitly once the output is flushed, because an open connection would keep the
 * process alive.
 */

try {
  await import('../check-node.ts')
} catch (error) {
  process.stderr.write(`${(error as Error).message}\n`)
  process.exit(1)
}

const argv = process.argv.slice(2)
if (argv[0] === 'up' && process.pid === 1) (await import('./process-one.ts')).restartUnderInitShell()
const { machine } = await import('./machine.ts')
const world = machine()
const exit =
  argv[0] === 'complete'
    ? await (await import('./complete.ts')).runComplete(argv.slice(argv[1] === '--' ? 2 : 1), world)
    : await (await import('./program.ts')).runProgram(argv, world)
// Wait one more event-loop turn, because an error from the last write is emitted after its callback.
process.stdout.write('', () => process.stderr.write('', () => setImmediate(() => process.exit(exit))))

export {}
