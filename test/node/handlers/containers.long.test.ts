/**
 * Tests container handlers with real runc containers. A fake executable on the PATH records the docker and podman
 * command lines.
 */

import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { chmodSync, existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, test, vi } from 'vitest'
import { createNode, handlerAt, type Node, type TaskOptions } from '../../../src/index.ts'
import type { RunView } from '../../../src/model/task/views.ts'
import { eventually } from '../../support/loopback-nodes.ts'
import { canRunContainers, makeRoot } from '../../support/root-file-system.ts'

let node: Node
let folder: string

beforeAll(() => {
  folder = mkdtempSync(join(tmpdir(), 'carillon-containers-'))
})

beforeEach(async () => {
  node = await createNode({ store: 'memory', log: false })
})

afterEach(() => node.close({ graceMs: 0 }))

afterAll(() => rmSync(folder, { recursive: true }))

async function ran(name: string, options: Partial<TaskOptions> = {}): Promise<RunView> {
  const task = await node.schedule({ name, retry: false, ...options })
  await task.result().catch(() => undefined)
  return (await node.runs(task.id))[0] as RunView
}

interface Listed {
  readonly rootfs: string
  readonly bundle: string
}

/** Lists the runc containers of this test. */
function containers(): readonly Listed[] {
  const all = JSON.parse(
    execFileSync('runc', ['list', '--format=json'], { encoding: 'utf8', stdio: 'pipe' }),
  ) as Listed[]
  return (all ?? []).filter(({ rootfs }) => rootfs.startsWith(folder))
}

describe.runIf(canRunContainers())('a handler in a container', () => {
  let root: URL

  beforeAll(() => {
    const path = join(folder, 'root')
    makeRoot(path)
    root = pathToFileURL(`${path}/`)
  })

  const add = (name: string, script: string, options: object = {}): Promise<void> | void =>
    node.handle(
      name,
      handlerAt(root, {
        run: 'container',
        runtime: 'runc',
        command: ['/bin/sh', '-c', script],
        ...options,
      }),
    )

  test('reads the payload, writes the result, logs to stderr and receives run variables', async () => {
    await add('shout', 'echo "$GREETING, $CARILLON_RUN $CARILLON_ATTEMPT" >&2; tr a-z A-Z', {
      env: { GREETING: 'hello' },
    })
    const values = { HOME: '/none', TEXT: '"a" = $HOME\n`b` Äé' }
    await add('env', 'echo "$HOME $TEXT"', { env: values })
    expect((await ran('env')).result).toBe(`${values.HOME} ${values.TEXT}`)
    await add('text', 'echo plain text')
    await add('nothing', 'cat >/dev/null')
    const shouted = await ran('shout', { payload: { size: 'large' } })
    expect(shouted.result).toEqual({ SIZE: 'LARGE' })
    expect((await node.logs(shouted.task)).map(({ line }) => line)).toEqual([`hello, ${shouted.id} 1`])
    expect((await ran('text')).result).toBe('plain text')
    expect(await ran('nothing', { payload: 1 })).toMatchObject({ state: 'completed' })
    expect(containers()).toEqual([])
  })

  test('fails on a non-zero exit code, and permanently on code 65', async () => {
    await add('fail', 'echo first >&2; echo no such customer >&2; exit 3')
    await add('refuse', 'echo not a number >&2; exit 65')
    expect((await ran('fail')).error?.message).toBe('The container exited with code 3: no such customer')
    const refused = await ran('refuse', { retry: { max: 5, base: 1 } })
    expect([refused.attempt, refused.error?.message]).toEqual([
      1,
      'The container rejected its payload (exit code 65): not a number',
    ])
  })

  test('is stopped on timeout or cancel, even if it ignores SIGTERM', async () => {
    await add('polite', 'trap "echo bye >&2; exit 0" TERM; echo ready >&2; while :; do sleep 0.05; done')
    await add('deaf', 'trap "" TERM; echo ready >&2; while :; do sleep 0.05; done', { grace: 200 })
    for (const name of ['polite', 'deaf']) {
      const { state, error } = await ran(name, { timeout: 1500 })
      expect([state, error?.code]).toEqual(['failed', 'TIMEOUT'])
    }
    const task = await node.schedule({ name: 'deaf' })
    await eventually(async () => (await node.logs(task.id)).length > 0, 'it runs')
    const [container] = containers() as [Listed]
    await node.cancel(task.id)
    await eventually(() => containers().length === 0 && !existsSync(container.bundle), 'nothing is left')
  })

  test('has a memory limit and no network', async () => {
    await add('fill', 'head -c 200m /dev/zero | tail', { memoryMb: 32 })
    await add('look', 'cat /proc/net/dev', { cpus: 0.5 })
    const { state } = await ran('fill')
    expect(state).toBe('failed')
    const { result } = await ran('look')
    expect(String(result).match(/^ *\w+:/gm)).toEqual(['    lo:'])
  })

  test('is removed when the node process is killed', async () => {
    const program = `
      const { createNode, handlerAt } = await import(${JSON.stringify(new URL('../../../src/index.ts', import.meta.url))})
      const options = { run: 'container', runtime: 'runc', command: ['/bin/sleep', '600'] }
      const node = await createNode({ store: 'memory', handlers: { long: handlerAt(new URL(${JSON.stringify(root)}), options) } })
      await node.schedule({ name: 'long' })`
    const child = spawn(process.execPath, ['--input-type=module', '--eval', program], { stdio: 'inherit' })
    await eventually(() => containers().length === 1, 'it runs')
    const [container] = containers() as [Listed]
    child.kill('SIGKILL')
    await once(child, 'exit')
    await eventually(() => containers().length === 0 && !existsSync(container.bundle), 'nothing is left')
  })
})

describe('docker and podman', () => {
  const calls = (): string[] => readFileSync(join(folder, 'calls'), 'utf8').trim().split('\n')

  /** A fake runtime that records each call. The image name selects its behaviour. */
  const FAKE = `#!/bin/sh
case $1 in --version) exit 0 ;; esac
echo "\${0##*/} $*" >>"$FAKE_CALLS"
case "$*" in
  *' env-image'*)
    echo "$HOME $DOCKER_HOST" >&2
    for word; do case $word in --env-file=*) cat "\${word#*=}" ;; --env=NOTE) echo "NOTE=$NOTE" ;; esac; done ;;
  *' echo-image'*) echo "key $CARILLON_RUN" >&2; cat ;;
  *' missing-image'*) echo 'Unable to find image' >&2; echo "Run 'docker run --help' for more" >&2; exit 125 ;;
  *' big-image'*) exit 137 ;;
  *' long-image'*) exec sleep 600 ;;
  'kill '*) exit 1 ;;
esac
`

  beforeAll(() => {
    const bin = join(folder, 'bin')
    mkdirSync(bin)
    for (const name of ['docker', 'podman']) {
      writeFileSync(join(bin, name), FAKE)
      chmodSync(join(bin, name), 0o755)
    }
    vi.stubEnv('PATH', `${bin}${delimiter}${process.env.PATH}`)
    vi.stubEnv('FAKE_CALLS', join(folder, 'calls'))
  })

  beforeEach(() => writeFileSync(join(folder, 'calls'), ''))
  afterAll(() => void vi.unstubAllEnvs())

  test('are called with limits, without a network, and with no value in the command line', async () => {
    await node.handle('plain', handlerAt('echo-image:3', { run: 'container' }))
    await node.handle(
      'limited',
      handlerAt('echo-image', {
        run: 'container',
        runtime: 'podman',
        command: ['convert', '-'],
        memoryMb: 256,
        cpus: 1.5,
        network: 'jobs',
        flags: ['--volume=/data:/data'],
      }),
    )
    expect((await ran('plain', { payload: [1, 2] })).result).toEqual([1, 2])
    const limited = await ran('limited', { payload: 'x' })
    expect(limited.result).toBe('x')
    expect((await node.logs(limited.task)).map(({ line }) => line)).toEqual([`key ${limited.id}`])
    const named = calls().map(line => line.replace(/carillon-[0-9a-f]{16}/g, 'NAME'))
    const ours = '--env=CARILLON_RUN --env=CARILLON_ATTEMPT --env=CARILLON_SCHEDULED_AT'
    expect(named).toEqual([
      `docker run --rm --interactive --name=NAME --network=none ${ours} echo-image:3`,
      `podman run --rm --interactive --name=NAME --memory=256m --memory-swap=256m --cpus=1.5 --network=jobs ${ours} --volume=/data:/data echo-image convert -`,
    ])
  })

  test.each(['docker', 'podman'] as const)(
    '%s passes env to the container without applying it to the runtime command',
    async runtime => {
      const env = {
        PATH: '/opt/draw/bin',
        HOME: '/srv/draw',
        DOCKER_HOST: 'tcp://build:2375',
        TEXT: ' "a" = $HOME `b` # Äé\\',
        NOTE: 'two\nlines',
      }
      await node.handle('env', handlerAt('env-image', { run: 'container', runtime, env }))
      const run = await ran('env')
      expect(run.result).toBe(
        Object.entries(env)
          .map(([key, value]) => `${key}=${value}`)
          .join('\n'),
      )
      const [line] = await node.logs(run.task)
      expect(line?.line).toBe(`${process.env.HOME} ${process.env.DOCKER_HOST ?? ''}`)
      const [, file = ''] = /--env-file=(\S+)/.exec(calls()[0] as string) ?? []
      expect([file.endsWith('/env'), existsSync(file), calls()[0]?.includes('lines')]).toEqual([
        true,
        false,
        false,
      ])
    },
  )

  test('say why a container could not run, or was killed', async () => {
    await node.handle('missing', handlerAt('missing-image', { run: 'container' }))
    await node.handle('big', handlerAt('big-image', { run: 'container', memoryMb: 64 }))
    expect((await ran('missing')).error?.message).toBe(
      'docker could not run the container: Unable to find image',
    )
    expect((await ran('big')).error?.message).toMatch(/code 137 .*exceeding its memory limit of 64 MB/)
  })

  test('are stopped if the run times out while they pull the image', async () => {
    await node.handle('long', handlerAt('long-image', { run: 'container' }))
    expect((await ran('long', { timeout: 300 })).error?.code).toBe('TIMEOUT')
    await eventually(
      () => calls().filter(line => line.startsWith('docker rm --force ')).length > 0,
      'its end',
    )
    expect(calls().find(line => !line.startsWith('docker run '))).toMatch(
      /^docker kill --signal=TERM carillon-/,
    )
  })

  test('reject unsupported options and a missing installation', async () => {
    const refused = (at: unknown, options: object, field: string): void =>
      expect(() => handlerAt(at as string, { run: 'container', ...options } as never)).toThrow(
        expect.objectContaining({ code: 'INVALID', field }),
      )
    refused('--privileged', {}, 'handler')
    refused(new URL('file:///tmp'), {}, 'handler')
    refused('image', { runtime: 'runc', command: ['sh'] }, 'handler')
    refused('image', { runtime: 'lxc' }, 'runtime')
    refused('image', { command: 'sh' }, 'command')
    refused('image', { cpus: 0 }, 'cpus')
    refused('image', { memoryMb: 1 }, 'memoryMb')
    refused('image', { env: { 'A B': '' } }, 'env.A B')
    refused('image', { grace: 'soon' }, 'grace')
    const nowhere = pathToFileURL(join(folder, 'nowhere/'))
    const inNothing = handlerAt(nowhere, { run: 'container', runtime: 'runc', command: ['sh'] })
    await expect(node.handle('nowhere', inNothing)).rejects.toThrow(/root file system .* does not exist/)
    vi.stubEnv('PATH', folder)
    const here = handlerAt('image', { run: 'container', runtime: 'podman' })
    await expect(node.handle('here', here)).rejects.toThrow('podman is not installed')
  })
})
