import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { chmod, cp, mkdir, mkdtemp, readdir, readFile, rm, stat, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { Worker } from 'node:worker_threads'
import { ClassicLevel } from 'classic-level'
import { afterEach, beforeEach, describe, expect, onTestFinished, test } from 'vitest'
import { openDataDir } from '../../../src/adapters/stores/data-dir.ts'
import { SystemClock } from '../../../src/adapters/system/system-clock.ts'

const clock = new SystemClock()
const key = Uint8Array.of(1)
const value = Uint8Array.of(2)
const WITHOUT_ADDON = `
  const { dlopen } = process
  process.dlopen = (module, name, ...rest) => {
    if (name.includes('fs-native-extensions')) throw new Error('not for this platform')
    return dlopen(module, name, ...rest)
  }
`

describe('openDataDir', () => {
  let parent: string
  let path: string

  beforeEach(async () => {
    parent = await mkdtemp(join(tmpdir(), 'carillon-data-dir-'))
    path = join(parent, 'deep', 'data')
  })

  afterEach(() => rm(parent, { recursive: true, force: true }))

  test('creates an owner-only directory whose data survives reopening', async () => {
    const first = await openDataDir(path, { clock })
    expect((await stat(path)).mode & 0o777).toBe(0o700)
    expect(await readFile(join(path, 'FORMAT'), 'utf8')).toBe('{"format":1,"product":"carillon"}\n')
    expect(JSON.parse(await readFile(join(path, 'OWNER'), 'utf8'))).toMatchObject({ pid: process.pid })
    await first.store.write([{ type: 'put', key, value }], { sync: true })
    await first.close()
    await first.close()
    expect((await readdir(path)).sort()).toEqual(['FORMAT', 'db'])

    const second = await openDataDir(path, { clock })
    expect(await second.store.get(key)).toEqual(value)
    await second.close()
  })

  test('rejects a second open in this process, even through a symlink, and names the holder', async () => {
    const holder = await openDataDir(path, { clock })
    const link = join(parent, 'link')
    await symlink(path, link)
    for (const name of [path, link, `${path}/../data/`]) {
      const opening = openDataDir(name, { clock, waitMs: 0 })
      await expect(opening).rejects.toMatchObject({ code: 'STORE_LOCKED' })
      await expect(opening).rejects.toThrow(/in use by this process itself, since 20/)
    }
    await holder.close()
    await (await openDataDir(link, { clock, waitMs: 0 })).close()
  })

  test('keeps the lock after failed opens and file copies in this process', async () => {
    const holder = await openDataDir(path, { clock })
    const copy: typeof import('../../../src/adapters/stores/data-dir.ts') = await import(
      `../../../src/adapters/stores/data-dir.ts?${'copy'}`
    )
    expect(copy.openDataDir).not.toBe(openDataDir)
    for (const open of [openDataDir, copy.openDataDir]) {
      await expect(open(path, { clock, waitMs: 0 })).rejects.toMatchObject({ code: 'STORE_LOCKED' })
    }
    expect(await openInWorker(path)).toBe('STORE_LOCKED')
    // Version 0.1.0 opens it like this.
    await expect(new ClassicLevel(join(path, 'db')).open()).rejects.toThrow()
    await readFile(join(path, 'db', 'LOCK'))
    await cp(path, join(parent, 'copy'), { recursive: true })
    expect(await openElsewhere(path)).toEqual(['STORE_LOCKED', 'LEVEL_LOCKED'])

    await holder.store.write([{ type: 'put', key, value }], { sync: true })
    await holder.store.reopen()
    await readFile(join(path, 'db', 'LOCK'))
    expect(await openElsewhere(path)).toEqual(['STORE_LOCKED', 'LEVEL_LOCKED'])
    await holder.close()
    expect(await openElsewhere(path)).toEqual(['opened', 'opened'])
  })

  test('respects the lock of a plain LevelDB in this process, as used by version 0.1.0', async () => {
    await (await openDataDir(path, { clock })).close()
    const level = new ClassicLevel(join(path, 'db'))
    await level.open()
    await expect(openDataDir(path, { clock, waitMs: 0 })).rejects.toMatchObject({ code: 'STORE_LOCKED' })
    expect(await openElsewhere(path)).toEqual(['STORE_LOCKED', 'LEVEL_LOCKED'])
    await level.close()
    await (await openDataDir(path, { clock, waitMs: 0 })).close()
  })

  test('rejects a second open and keeps the lock when only LevelDB locking is available', async () => {
    const holder = spawnScript(`
      ${WITHOUT_ADDON}
      process.env.PATH = '/nonexistent'
      ${openScript(path)}
      const { store } = await openDataDir(${JSON.stringify(path)}, { clock: new SystemClock() })
      console.log(await open())
      setInterval(() => {}, 1000)
    `)
    const [answer] = await once(holder.stdout as NodeJS.ReadableStream, 'data')
    expect(String(answer)).toBe('STORE_LOCKED\n')
    expect(await openElsewhere(path)).toEqual(['STORE_LOCKED', 'LEVEL_LOCKED'])
    holder.kill('SIGKILL')
  })

  test.runIf(process.platform === 'linux')(
    'keeps the lock after a copy without the native addon',
    async () => {
      const outputOf = async (child: ChildProcess): Promise<string> =>
        String(await once(child.stdout as NodeJS.ReadableStream, 'data')).trim()
      const prelude = `${WITHOUT_ADDON}${openScript(path)}`
      const holder = spawnScript(`${prelude}
      import { cpSync } from 'node:fs'
      await open()
      globalThis.held = await openDataDir(${JSON.stringify(path)}, { clock: new SystemClock() })
      cpSync(${JSON.stringify(path)}, ${JSON.stringify(join(parent, 'copy'))}, { recursive: true })
      console.log('copied')
      setInterval(() => {}, 1000)
    `)
      const open = (): Promise<string> => outputOf(spawnScript(`${prelude}console.log(await open())`))
      try {
        await outputOf(holder)
        expect(await open()).toBe('STORE_LOCKED')
      } finally {
        holder.kill('SIGKILL')
      }
      await once(holder, 'exit')
      expect(await open()).toBe('opened')
    },
    60_000,
  )

  describe.runIf(process.platform === 'linux')(
    'held by a process without the addon that has read db/LOCK',
    () => {
      let holder: ChildProcess

      async function hold(prelude = "process.env.PATH = '/nonexistent'"): Promise<void> {
        holder = spawnScript(`${WITHOUT_ADDON}${openScript(path)}
        import { cpSync } from 'node:fs'
        ${prelude}
        globalThis.held = await openDataDir(${JSON.stringify(path)}, { clock: new SystemClock() })
        cpSync(${JSON.stringify(path)}, ${JSON.stringify(join(parent, 'copy'))}, { recursive: true })
        console.log('copied')
        setInterval(() => {}, 1000)
      `)
        onTestFinished(() => void holder.kill('SIGKILL'))
        await once(holder.stdout as NodeJS.ReadableStream, 'data')
      }

      const open = (directory = path): Promise<string> =>
        openDataDir(directory, { clock, waitMs: 0 }).then(
          dataDir => dataDir.close().then(() => 'opened'),
          error => error.code,
        )

      async function expectLockedUntilKilled(): Promise<void> {
        expect(await open()).toBe('STORE_LOCKED')
        holder.kill('SIGKILL')
        await once(holder, 'exit')
        expect(await open()).toBe('opened')
      }

      test('stays locked without flock while the holder is suspended, unlike its copy', async () => {
        await hold()
        holder.kill('SIGSTOP')
        expect(await open(join(parent, 'copy'))).toBe('opened')
        await expectLockedUntilKilled()
      }, 60_000)

      test('stays locked with flock against a process that has the addon', async () => {
        await hold('')
        await expectLockedUntilKilled()
      }, 60_000)

      test('stays locked against another container with the same pid', async () => {
        await hold()
        const owner = JSON.parse(await readFile(join(path, 'OWNER'), 'utf8'))
        const weakLock = {
          ...owner.weakLock,
          holder: { ...owner.weakLock?.holder, pid: process.pid, machine: 'other' },
        }
        await writeFile(join(path, 'OWNER'), JSON.stringify({ ...owner, pid: process.pid, weakLock }))
        await expectLockedUntilKilled()
      }, 60_000)
    },
  )

  test('reopens in the same process after corruption is fixed', async () => {
    await (await openDataDir(path, { clock })).close()
    const current = join(path, 'db', 'CURRENT')
    for (const broken of ['MANIFEST-999999\n', 'garbage', undefined]) {
      const text = await readFile(current)
      if (broken === undefined) await rm(current)
      else await writeFile(current, broken)
      for (const _again of [1, 2]) {
        await expect(openDataDir(path, { clock, waitMs: 0 })).rejects.toMatchObject({ code: 'STORE_CORRUPT' })
      }
      await writeFile(current, text)
      await (await openDataDir(path, { clock, waitMs: 0 })).close()
    }
  })

  test('waits for a holder that is about to close', async () => {
    const holder = await openDataDir(path, { clock })
    const opening = openDataDir(path, { clock })
    setTimeout(() => void holder.close(), 150)
    await (await opening).close()
  })

  describe('held by another process', () => {
    let child: ChildProcess

    beforeEach(async () => {
      child = spawnScript(holderScript(path))
      await once(child.stdout as NodeJS.ReadableStream, 'data')
    })

    afterEach(() => child.kill('SIGKILL'))

    test("fails with the holder's pid, host and start time", async () => {
      const opening = openDataDir(path, { clock, waitMs: 150 })
      await expect(opening).rejects.toMatchObject({ code: 'STORE_LOCKED' })
      await expect(opening).rejects.toThrow(new RegExp(`in use by process ${child.pid} on host .+, since 20`))
    })

    test('opens as soon as the holder is killed, and finds what it had synced', async () => {
      const opening = openDataDir(path, { clock })
      setTimeout(() => child.kill('SIGKILL'), 150)
      const dataDir = await opening
      expect(await dataDir.store.get(key)).toEqual(value)
      expect(JSON.parse(await readFile(join(path, 'OWNER'), 'utf8'))).toMatchObject({ pid: process.pid })
      await dataDir.close()
    })
  })

  const strangeFormats: Array<[what: string, text: string, says: RegExp]> = [
    [
      'a newer one',
      '{"format":2,"product":"carillon"}',
      /format 2, .* supports formats 1 and 3\. Use the version that wrote the data/,
    ],
    ['no number', '{"format":"1","product":"carillon"}', /format "1"/],
    ['another product', '{"format":1,"product":"bells"}', /corrupt or belongs to another program/],
    ['null', 'null', /corrupt or belongs to another program/],
    ['nothing', '', /corrupt or belongs to another program/],
    ['garbage', '\u0000\u0001'.repeat(3000), /corrupt or belongs to another program/],
  ]

  test.each(strangeFormats)(
    'rejects a FORMAT file that contains %s and changes nothing',
    async (_what, text, says) => {
      await mkdir(path, { recursive: true })
      await writeFile(join(path, 'FORMAT'), text)
      const opening = openDataDir(path, { clock })
      await expect(opening).rejects.toMatchObject({ code: 'STORE_FORMAT' })
      await expect(opening).rejects.toThrow(says)
      await expect(opening).rejects.toThrow(path)
      expect(await readdir(path)).toEqual(['FORMAT'])
    },
  )

  test('rejects a directory with unrelated files and changes nothing', async () => {
    await mkdir(path, { recursive: true })
    await writeFile(join(path, 'thesis.tex'), 'x')
    const opening = openDataDir(path, { clock })
    await expect(opening).rejects.toMatchObject({ code: 'STORE_FORMAT' })
    await expect(opening).rejects.toThrow(/not empty \(it contains thesis\.tex\)/)
    expect(await readdir(path)).toEqual(['thesis.tex'])
  })

  test('accepts a directory whose initialization was interrupted', async () => {
    await mkdir(path, { recursive: true })
    await writeFile(join(path, 'FORMAT.5f0c.tmp'), '{"form')
    await (await openDataDir(path, { clock })).close()
  })

  test('rejects a file and a path below a file', async () => {
    const file = join(parent, 'file')
    await writeFile(file, '')
    for (const name of [file, join(file, 'data')]) {
      const opening = openDataDir(name, { clock })
      await expect(opening).rejects.toMatchObject({ code: 'INVALID' })
      await expect(opening).rejects.toThrow('is not a directory')
    }
  })

  test.runIf(process.platform === 'linux')('reports that the directory cannot be created', async () => {
    // mkdir fails with ENOENT although the parent exists, which makes Node's recursive mkdir loop forever.
    for (const name of ['/proc/carillon', '/proc/carillon/data']) {
      const opening = openDataDir(name, { clock })
      await expect(opening).rejects.toMatchObject({ code: 'STORE_FAILED' })
      await expect(opening).rejects.toThrow(/Cannot create the data directory .*ENOENT/)
    }
  })

  test('creates missing parent directories, even concurrently', async () => {
    const deep = join(parent, 'a', 'b')
    const opened = await Promise.all(['c', 'd'].map(name => openDataDir(join(deep, name, 'e'), { clock })))
    await Promise.all(opened.map(each => each.close()))
    expect(await readdir(deep)).toEqual(['c', 'd'])
  })

  test('reports a permission error', async () => {
    const closed = join(parent, 'closed')
    await mkdir(closed)
    await chmod(closed, 0o000)
    // Root may read everything: the call is made as a user without rights.
    const asked = await asNobody(parent, () => openDataDir(join(closed, 'data'), { clock }))
    expect(asked).toMatchObject({ code: 'STORE_FAILED' })
    expect(String(asked)).toMatch(/No permission .*EACCES/)
  })

  test('lets exactly one of several concurrent opens succeed', async () => {
    const openings = await Promise.allSettled([0, 1, 2].map(() => openDataDir(path, { clock, waitMs: 0 })))
    const opened = openings.flatMap(opening => (opening.status === 'fulfilled' ? [opening.value] : []))
    const refused = openings.flatMap(opening => (opening.status === 'rejected' ? [opening.reason] : []))
    expect(opened).toHaveLength(1)
    expect(refused).toMatchObject([{ code: 'STORE_LOCKED' }, { code: 'STORE_LOCKED' }])
    await opened[0]?.close()
  })
})

const adapters = new URL('../../../src/adapters/', import.meta.url)

function spawnScript(script: string): ChildProcess {
  const args = ['--input-type=module-typescript', '-e', script]
  return spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'inherit'] })
}

/** The result of an open in a thread of this process. */
async function openInWorker(path: string): Promise<unknown> {
  const script = `
    import { parentPort } from 'node:worker_threads'
    ${openScript(path)}
    parentPort.postMessage(await open())
  `
  const worker = new Worker(new URL(`data:text/javascript,${encodeURIComponent(script)}`))
  const [answer] = await once(worker, 'message')
  await worker.terminate()
  return answer
}

/** The results of an open in another process: through openDataDir, then by LevelDB alone, as version 0.1.0 opens it. */
async function openElsewhere(path: string): Promise<unknown> {
  const script = `
    import { ClassicLevel } from '${import.meta.resolve('classic-level')}'
    ${openScript(path)}
    const first = await open()
    const level = new ClassicLevel(${JSON.stringify(join(path, 'db'))})
    const second = await level.open().then(() => 'opened', error => error.cause.code)
    await level.close()
    console.log(JSON.stringify([first, second]))
  `
  const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '-e', script])
  return JSON.parse(stdout)
}

function openScript(path: string): string {
  return `
    import { openDataDir } from '${new URL('stores/data-dir.ts', adapters)}'
    import { SystemClock } from '${new URL('system/system-clock.ts', adapters)}'
    const open = () => openDataDir(${JSON.stringify(path)}, { clock: new SystemClock(), waitMs: 0 })
      .then(dataDir => dataDir.close().then(() => 'opened'), error => error.code)
  `
}

function holderScript(path: string): string {
  return `
    import { openDataDir } from '${new URL('stores/data-dir.ts', adapters)}'
    import { SystemClock } from '${new URL('system/system-clock.ts', adapters)}'
    const { store } = await openDataDir(${JSON.stringify(path)}, { clock: new SystemClock() })
    await store.write([{ type: 'put', key: Uint8Array.of(1), value: Uint8Array.of(2) }], { sync: true })
    console.log('open')
    setInterval(() => {}, 1000)
  `
}

/** The error of the call, made as a user without rights if the tests run as root. */
async function asNobody(readable: string, call: () => Promise<unknown>): Promise<unknown> {
  const isRoot = process.geteuid?.() === 0
  await chmod(readable, 0o755)
  if (isRoot) process.seteuid?.(65_534)
  try {
    await call()
    return undefined
  } catch (error) {
    return error
  } finally {
    if (isRoot) process.seteuid?.(0)
  }
}
