/** Tests the crontabs of a daemon in a mesh, without starting a process. */

import { lstatSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, onTestFinished, test, vi } from 'vitest'
import { followAllowlist, withAnnouncedCommands } from '../../../src/api/handlers/announced-commands.ts'
import { changeTimeOf } from '../../../src/cli/crontab/change-time.ts'
import { readCrontab } from '../../../src/cli/crontab/read-crontab.ts'
import { installSighupHandler } from '../../../src/cli/up/crontabs.ts'
import { OwnLines } from '../../../src/cli/up/own-lines.ts'
import { RebootLines } from '../../../src/cli/up/reboot-lines.ts'
import { FakeNode, NOW } from '../fake-node.ts'

const read = async (path: string): Promise<string> => readFileSync(path, 'utf8')
const context = { now: NOW, zone: 'UTC', world: { env: {} }, read } as never
const isWindows = process.platform === 'win32'

function createHost(name: string, fake = new FakeNode(), hostsOfLines = (): string[] => ['web']) {
  const dir = mkdtempSync(join(tmpdir(), 'carillon-reload-'))
  onTestFinished(() => rmSync(dir, { recursive: true, force: true }))
  const file = join(dir, name)
  const report = {
    name: vi.fn(),
    warn: vi.fn(),
    print: vi.fn(),
    printJson: vi.fn(),
    printUnlessQuiet: vi.fn(),
  }
  const settings = {
    report,
    crontabPaths: [file],
    crontabs: [],
    crontabChoices: {},
    allowed: ['extra'],
    host: 'web',
    isInMesh: true,
    ownLines: new OwnLines(),
  }
  const node = {
    // The node's clock is far ahead of the file's clock.
    tasks: ({ tag }: { tag?: string }) =>
      [...fake.tasksById.values()]
        .filter(({ policy }) => tag === undefined || policy.tags?.includes(tag))
        .map(task => ({ ...task, createdAt: Number.MAX_SAFE_INTEGER })),
    runs: async () => [],
    crontabHosts: async (ids: string[]) => {
      const hosts = hostsOfLines()
      return { isComplete: true, crontabHosts: ids.flatMap(id => hosts.map(host => [id, host])) }
    },
    schedule: (task: never) => fake.schedule([task]),
    cancel: async (id: string) => fake.tasksById.delete(id),
    recordChanges: async () => undefined,
  }
  onTestFinished(
    installSighupHandler(context, Promise.resolve(node as never), settings as never, () => {}).stop,
  )
  const hangUp = process.listeners('SIGHUP').at(-1)
  const reload = async (...commands: string[]): Promise<string> => {
    writeFileSync(file, commands.map(command => `0 3 * * * ${command}\n`).join(''))
    vi.clearAllMocks()
    hangUp?.('SIGHUP')
    await vi.waitFor(
      () => expect(String(report.printUnlessQuiet.mock.lastCall)).toContain('reloaded'),
      10_000,
    )
    return report.warn.mock.calls.join('\n')
  }
  return { dir, file, settings, reload }
}

test('only a complete reload withdraws commands', async () => {
  const { settings, reload } = createHost('web.cron')
  let announced = new Set<string>()
  followAllowlist(withAnnouncedCommands({}, settings.allowed), allowed => {
    announced = new Set(allowed?.map(each => (typeof each === 'string' ? each : each.payload.command)))
  })
  await reload('a', 'b')
  await reload()
  expect(announced).toEqual(new Set(['extra', 'a', 'b']))
  await reload('a')
  expect(announced).toEqual(new Set(['extra', 'a']))
})

test.each([
  ['continue', [['db']], 4],
  ['are cancelled if that host reloads too', [['db'], ['db'], []], 1],
])('the lines that only another host has %s', async (_, answers, count) => {
  const node = new FakeNode()
  const { reload } = createHost(
    'crontab',
    node,
    () => (answers.length > 1 ? answers.shift() : answers[0]) ?? [],
  )
  await reload('a', 'b', 'c')
  await reload('own')
  expect(node.tasksById.size).toBe(count)
})

/** Cancels all tasks, and lets the daemon check its lines. The audit log's last cancellation is always the same. */
async function cancelAndWatch(fake: FakeNode, { settings }: ReturnType<typeof createHost>, by: string) {
  fake.tasksById.clear()
  const node = {
    task: async (id: string) => fake.tasksById.get(id) ?? null,
    audit: async () => ({ entries: [{ by, at: NOW }] }),
    schedule: async (task: never) => fake.schedule([task]),
  }
  vi.useFakeTimers()
  const stop = settings.ownLines.watch(node as never, settings.report)
  await vi.advanceTimersByTimeAsync(60_000)
  stop()
  vi.useRealTimers()
}

test.each([
  ['another crontab', 'app:crontab@db', 1],
  ['an application', 'app:db/27-a4b8df', 0],
  ['an operator', 'ann', 0],
])('after a cancellation by %s (%s), a line has %i tasks', async (_, by, count) => {
  const fake = new FakeNode()
  const host = createHost('crontab', fake)
  await host.reload('a', 'deleted')
  await host.reload('a')
  await cancelAndWatch(fake, host, by)
  expect(fake.tasksById.size).toBe(count)
})

test('the task of an invalid line is restored, and each cancellation is undone only once', async () => {
  const fake = new FakeNode()
  const host = createHost('crontab', fake)
  await host.reload('a', 'b')
  const tasks = () => [...fake.tasksById.values()].map(({ id, payload, schedule }) => [id, payload, schedule])
  const before = tasks()
  await host.reload('a\n0 25 * * * b')
  await cancelAndWatch(fake, host, 'app:crontab@db')
  expect(tasks()).toEqual(before)
  await cancelAndWatch(fake, host, 'app:crontab@db')
  expect(tasks()).toEqual([])
})

test('an edit counts as new, whatever the clocks say', async () => {
  const { reload } = createHost('web.cron')
  await reload('a', 'b')
  expect(await reload('a')).toMatch(/^Cancelled [^\n]+$/)
})

test('the same command in another crontab causes a warning', async () => {
  const node = new FakeNode()
  expect(await createHost('web.cron', node).reload('a')).toBe('')
  expect(await createHost('db.cron', node).reload('b', 'a')).toContain(
    'db.cron:2 has the same command as crontab:web.cron:',
  )
})

// Symlinks and shell commands need POSIX.
test.skipIf(isWindows)('a switched symlink counts as a change of the file', async () => {
  const { dir, file } = createHost('crontab')
  mkdirSync(join(dir, 'v1'))
  writeFileSync(join(dir, 'v1/crontab'), '')
  symlinkSync('current/crontab', file)
  await sleep(20)
  symlinkSync('v1', join(dir, 'current'))
  expect(changeTimeOf(file)).toBe(lstatSync(join(dir, 'current')).ctimeMs)
})

test.skipIf(isWindows).each([
  [30_000, 'sleep 0.1', false],
  [50, 'exec sleep 60', true],
])('a direct @reboot run gets a grace period of %i ms', async (graceMs, command, isTerminated) => {
  const { file, settings } = createHost('crontab')
  writeFileSync(file, `@reboot ${command}\n`)
  const read = await readCrontab(context, file)
  const lines = new RebootLines({
    ...settings,
    crontabs: [{ file, read }],
    node: { nodeName: 'web' },
  } as never)
  // A task from 0.5.0 has no host in its ID, and must not resume beside this run.
  expect(lines.admit({ taskId: read.reboots[0].id, scheduledAt: 0 })).toBe(false)
  vi.useFakeTimers()
  lines.waitForMesh({ isFrozen: async () => false })
  vi.runAllTimers()
  vi.useRealTimers()
  await vi.waitFor(() => expect(settings.report.warn).toHaveBeenCalled())
  await lines.stop(graceMs)
  expect(String(settings.report.warn.mock.lastCall).includes('failed')).toBe(isTerminated)
})
