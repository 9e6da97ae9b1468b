/**
 * Tests the deployment guides without a running systemd. A built Carillon generates a project, and the commands in its
 * files and in the guides run as plain processes. The tests in test/containers run the image and install the chart.
 */

import { spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseEnv } from 'node:util'
import { afterAll, afterEach, beforeAll, describe, expect, onTestFailed, onTestFinished, test } from 'vitest'
import type { RunView, StatusView } from '../../../src/model/task/views.ts'
import { textOf } from '../../readme/pages.ts'
import { Chromium, chromiumPath } from '../../support/chromium.ts'
import { holds, signIn } from '../../support/dashboard-helpers.ts'
import { freePort } from '../../support/free-port.ts'
import { isShortRun } from '../../support/matrix.ts'
import { ENV, Processes, run, type Variables } from './processes.ts'
import { createProject } from './project.ts'

const SLOWLY = { interval: 500, timeout: 120_000 }
const processes = new Processes()
const has = (program: string): boolean => spawnSync('sh', ['-c', `command -v ${program}`]).status === 0

let scratch: string
let project: string

beforeAll(async () => {
  scratch = mkdtempSync(join(tmpdir(), 'carillon-deploy-'))
  project = await createProject(scratch)
}, 400_000)

afterEach(() => processes.killAll())
afterAll(() => rmSync(scratch, { recursive: true, force: true, maxRetries: 10 }))

function read(path: string): string {
  return readFileSync(join(project, path), 'utf8')
}

/** The first code block of the guides that contains these words. */
function block(words: string): string {
  const guides = textOf('docs/tutorials/three-nodes.md') + textOf('docs/operations/systemd-and-pm2.md')
  const blocks = [...guides.matchAll(/^```\w+\n(.*?)^```$/gms)]
  return blocks.find(([, code]) => code?.includes(words))?.[1] ?? expect.fail(`no block has ${words}`)
}

function states({ mesh }: StatusView): string | undefined {
  return mesh?.stores
    .map(({ state }) => (state === 'live' ? 'live' : 'dead'))
    .sort()
    .join(' ')
}

const carillon = (...words: string[]) => run(project, ['node_modules/.bin/carillon', ...words])
const GREET = ['schedule', 'greet', '--payload', '{"name":"you"}', '--wait']

test('a new project starts, passes its tests and type-checks', async () => {
  const started = processes.start(project, [
    'npm',
    'start',
    '--',
    '--http',
    '127.0.0.1:0',
    '--data',
    'data/alone',
  ])
  expect(await run(project, ['npm', 'test'])).toMatch(/pass 2$/m)
  await run(project, ['npm', 'run', 'types'])
  await expect.poll(() => started.output).toContain('greet completed\n')
})

test('init works from an installed package', async () => {
  await carillon('init', '../second', '--skip-install')
  const packed = await run(scratch, ['tar', 'tzf', 'second/vendor/carillon-0.7.0.tgz'])
  expect(packed.split('\n')).toEqual(
    expect.arrayContaining(['package/dist/cli/main.js', 'package/templates/project/gitignore']),
  )
})

test.runIf(chromiumPath)(
  'the three-node tutorial survives killing the node that serves the dashboard',
  async () => {
    // The tutorial uses ports 7401 to 7403 and 7421 to 7423. Their replacements keep the last digit.
    const tens = async (): Promise<string> => {
      for (;;) {
        const port = await freePort()
        if (port % 10 <= 1) return String(Math.floor(port / 10))
      }
    }
    const [mesh, http] = [await tens(), await tens()]
    const typed = (words: string): string =>
      block(words).replaceAll(':740', `:${mesh}`).replaceAll(':742', `:${http}`)
    await processes.start(project, ['bash', '-ec', typed('for n in 1 2 3')]).exit
    await expect.poll(() => read('node-1.log')).toContain('fired')
    const page = await Chromium.open(chromiumPath as string)
    onTestFinished(() => page.close())
    await page.show(`http://127.0.0.1:${http}1`)
    await holds(page, `document.querySelector('#token') !== null`)
    await signIn(page, read('data/1/TOKEN').trim())
    await holds(page, `text('body').includes('3 nodes') && text('body').includes('pulse')`)
    const instants = async (): Promise<number[]> =>
      (JSON.parse(await carillon('runs', 'pulse', '--data', 'data/2', '--json')) as RunView[])
        .flatMap(({ state, scheduledAt }) => (state === 'completed' ? scheduledAt : []))
        .sort()
    await expect.poll(instants, SLOWLY).not.toEqual([])

    await run(project, ['bash', '-ec', typed('kill -9')])
    const killedAt = Date.now()
    await holds(page, `text('.live').includes('(failover)') && text('.needs').includes('node-1')`)
    await expect.poll(async () => (await instants()).at(-1), SLOWLY).toBeGreaterThan(killedAt)
    expect(await run(project, ['bash', '-ec', typed('carillon peers')])).toMatch(
      /node-1 +(away|gone).*completed/s,
    )

    await processes.start(project, ['bash', '-ec', typed('for n in 1 2 3').replace('1 2 3', '1')]).exit
    await expect
      .poll(async () => states(JSON.parse(await carillon('status', '--data', 'data/2', '--json'))), SLOWLY)
      .toBe('live live live')
  },
)

test.runIf(!isShortRun && has('docker-compose'))(
  'Compose accepts the file, and each node announces its published port',
  async () => {
    const { services } = JSON.parse(await run(project, ['docker-compose', 'config', '--format', 'json'])) as {
      services: Record<
        string,
        { command: string[]; environment: Variables; ports: Array<{ published: string }> }
      >
    }
    expect(Object.keys(services)).toHaveLength(3)
    for (const { command, environment, ports } of Object.values(services)) {
      expect(command).toContain(`--http-url=http://127.0.0.1:${ports[0]?.published}`)
      expect(environment).toEqual(parseEnv(read('.env')))
    }
  },
)

describe.runIf(!isShortRun && has('helm'))('the chart', () => {
  const helm = (command: string, values: string) =>
    run(project, ['helm', ...command.split(' '), './chart', '--namespace=shop', `--set=${values}`], {
      ...ENV,
      HOME: scratch,
    })

  test.each(['volume', 'ephemeral', 'database'])('passes helm lint with storage %s', async storage => {
    expect(await helm('lint --strict', `image=jobs:1,secret=jobs,storage=${storage}`)).toContain(
      '0 chart(s) failed',
    )
  })

  test.each([
    ['secret=jobs', 'image is required'],
    ['image=jobs:1', 'secret is required'],
    ['image=jobs:1,secret=jobs,replicaCount=5', 'replicaCount'],
    ['image=jobs:1,secret=jobs,storage=none', 'storage'],
    ['image=jobs:1,secret=jobs,storage=ephemeral,replicas=2', '3 replicas or more'],
    ['image=jobs:1,secret=jobs,volume.storageClass=fast', 'storageClass'],
    ['image=jobs:1,secret=jobs,volume.size=5', 'size'],
    ['image=jobs:1,secret=jobs,ephemeral.drainSeconds=4m', 'drainSeconds'],
    ['image=jobs:1,secret=jobs,ephemeral.forgetAfter=600', 'forgetAfter'],
  ])('rejects %s', async (values, why) => {
    await expect(helm('template jobs', values)).rejects.toThrow(new RegExp(`Error: .*${why}`, 's'))
  })
})

test.runIf(has('systemd-analyze') && has('python3'))(
  'the unit passes systemd-analyze, and its command signals readiness',
  async () => {
    const units = join(scratch, 'units')
    mkdirSync(units)
    writeFileSync(join(project, 'crontab'), '@daily true\n')
    const flags = ['--handlers', 'handlers.ts', '--crontab', 'crontab', '--http', '127.0.0.1:0', '--commands']
    await carillon('install-service', '--name', 'jobs', '--to', units, ...flags)
    const path = join(units, 'jobs.service')
    const verified = spawnSync('systemd-analyze', ['verify', path], { encoding: 'utf8' })
    expect([verified.status, verified.stderr.split('\n').filter(line => line.includes('jobs'))]).toEqual([
      0,
      [],
    ])
    // An exposure of at most 2.0 of 10.
    await run(units, ['systemd-analyze', 'security', '--offline=true', '--threshold=20', path])

    const socket = join(units, 'notify')
    const listens = `import socket, sys
s = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
s.bind(sys.argv[1])
while True: print(s.recv(999).decode(), flush=True)`
    const systemd = processes.start(units, ['python3', '-c', listens, socket])
    await expect.poll(() => existsSync(socket)).toBe(true)
    const setting = (name: string) =>
      new RegExp(`^${name}=(.*)$`, 'm').exec(readFileSync(path, 'utf8'))?.[1] ?? ''
    const env = { ...ENV, NOTIFY_SOCKET: socket, CARILLON_DATA: join(units, 'state') }
    const service = processes.start(setting('WorkingDirectory'), setting('ExecStart').split(' '), env)
    await expect.poll(() => systemd.output).toContain('READY=1')
    const ask = (...words: string[]) => carillon(...words, '--data', env.CARILLON_DATA)
    expect(await ask('ls')).toContain('morning')
    expect(await ask('schedule', '--command', 'echo "[$NOTIFY_SOCKET]"', '--wait')).toContain('[]')
    service.child.kill('SIGTERM')
    expect(await service.exit).toBe(0)
    expect(service.output).not.toContain('Could not notify systemd')
  },
)

test('the node:cluster example restarts a killed worker in its slot and stops on SIGTERM', async () => {
  const here = `join: ['local:${await freePort()}'], listen: '127.0.0.1:0'`
  writeFileSync(join(project, 'cluster.js'), block('cluster.isPrimary').replace("join: ['local']", here))
  const primary = processes.start(project, ['node', '--env-file', '.env', 'cluster.js'])
  onTestFailed(() => console.error(primary.output))
  const members = async () => {
    const status: StatusView = JSON.parse(await carillon('status', '--json'))
    return [states(status), status.mesh?.stores.map(({ boot }) => boot).sort()]
  }
  await expect.poll(members, SLOWLY).toEqual(['live live live', [1, 1, 1]])
  // A node can join the mesh before its HTTP API has started.
  await expect.poll(() => existsSync(join(project, 'carillon-data/slot-2/HTTP'))).toBe(true)
  process.kill(JSON.parse(read('carillon-data/slot-2/HTTP')).pid, 'SIGKILL')
  await expect.poll(members, SLOWLY).toEqual(['live live live', [1, 1, 2]])
  expect(await carillon(...GREET)).toContain('hello, you')
  primary.child.kill('SIGTERM')
  expect(await primary.exit).toBe(0)
})
