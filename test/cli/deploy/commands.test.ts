/** Tests the files and errors of `init` and `install-service`. deploy.long.test.ts runs the generated files. */

import {
  chmodSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join, relative } from 'node:path'
import { afterEach, beforeEach, describe, expect, test } from 'vitest'
import { isPosix } from '../../support/platform.ts'
import { carillon } from '../fake-node.ts'

let folder: string

beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), 'carillon-deploy-'))
})

afterEach(() => rmSync(folder, { recursive: true }))

const read = (...path: string[]): string => readFileSync(join(folder, ...path), 'utf8')

describe('init', () => {
  const init = (name: string, ...more: string[]) =>
    carillon(['init', join(folder, name), '--package', '0.1.0', '--skip-install', ...more])

  test.runIf(isPosix)(
    'creates a project with a unique secret that is excluded from git and the image',
    async () => {
      const { code, out } = await init('My Jobs')
      expect(code).toBe(0)
      expect(out).toMatch(/cd '.*My Jobs'\n {2}npm install\n {2}npm start/)
      expect(readdirSync(join(folder, 'My Jobs')).sort().join(' ')).toBe(
        '.dockerignore .env .gitignore Dockerfile README.md compose.yaml handlers.test.ts handlers.ts package.json tsconfig.json vendor',
      )
      expect(JSON.parse(read('My Jobs', 'package.json'))).toMatchObject({
        name: 'my-jobs',
        dependencies: { carillon: '0.1.0' },
      })
      expect(statSync(join(folder, 'My Jobs', '.env')).mode & 0o777).toBe(0o600)
      const secrets = ['.env', '*.keys', '*.carillon']
      expect(read('My Jobs', '.gitignore').split('\n')).toEqual(expect.arrayContaining(secrets))
      expect(read('My Jobs', '.dockerignore').split('\n')).toEqual(
        expect.arrayContaining(secrets.map(pattern => `**/${pattern}`)),
      )
      await init('other', '--helm')
      expect(read('other', '.env')).toMatch(/^CARILLON_SECRET=[\w-]{32}\n$/)
      expect(read('other', '.env')).not.toBe(read('My Jobs', '.env'))
      expect(read('other', 'chart', 'Chart.yaml')).toContain('name: carillon')
    },
  )

  test('copies a --package tarball into the project for image builds', async () => {
    const tarball = join(folder, 'mine.tgz')
    writeFileSync(tarball, 'packed')
    const from = (path: string) => carillon(['init', join(folder, 'a'), '--skip-install', '--package', path])
    expect(await from('none.tgz')).toMatchObject({ code: 2, err: expect.stringContaining('Cannot find') })
    expect((await from(relative('.', tarball))).code).toBe(0)
    expect(JSON.parse(read('a', 'package.json')).dependencies).toEqual({ carillon: 'file:vendor/mine.tgz' })
    expect(read('a', 'vendor', 'mine.tgz')).toBe('packed')
  })

  test('accepts an empty git repository and overwrites nothing', async () => {
    mkdirSync(join(folder, 'a', '.git'), { recursive: true })
    expect((await init('a')).code).toBe(0)
    writeFileSync(join(folder, 'a', 'handlers.ts'), 'mine')
    expect(await init('a')).toMatchObject({ code: 2, err: expect.stringContaining('is not empty') })
    expect(await init('a/handlers.ts')).toMatchObject({
      code: 2,
      err: expect.stringContaining('as the project directory'),
    })
    expect(read('a', 'handlers.ts')).toBe('mine')
  })
})

describe.runIf(isPosix)('install-service', () => {
  const install = (...more: string[]) => carillon(['install-service', '--to', folder, ...more])

  test('passes flags to `up` with systemd quoting', async () => {
    const { out } = await install(
      ...['--print', '--quiet', '--join', 'a', '--join', 'b', '--grace', '1m', '--user', 'jobs'],
      ...['--writable', '/srv/a b', '--commands', 'date +%s', 'echo "$HOME" \\'],
    )
    expect(/^ExecStart=\S+ \S+main\.ts (.*)$/m.exec(out)?.[1]).toBe(
      'up --quiet --join=a --join=b --grace=1m "--commands=date +%%s" "--commands=echo \\"$$HOME\\" \\\\"',
    )
    expect(out.split('\n')).toEqual(
      expect.arrayContaining(['Type=notify', 'TimeoutStopSec=80', 'User=jobs', 'ReadWritePaths="/srv/a b"']),
    )
    expect(out).not.toMatch(/DynamicUser|ExecReload/)
    expect(readdirSync(folder)).toEqual([])
  })

  test('replaces a different unit only with --force', async () => {
    expect((await install('--name', 'jobs')).out).toContain('systemctl enable --now jobs')
    expect((await install('--name', 'jobs')).code).toBe(0)
    expect(await install('--name', 'jobs', '--quiet')).toMatchObject({
      code: 1,
      err: expect.stringContaining('--force'),
    })
    expect(read('jobs.service')).not.toContain('--quiet')
    await install('--name', 'jobs', '--quiet', '--force')
    expect(read('jobs.service')).toContain('--quiet')
  })

  test('warns if the service account cannot read a file', async () => {
    const crontab = join(folder, 'crontab')
    writeFileSync(crontab, '')
    chmodSync(folder, 0o700)
    const { err, out } = await install('--crontab', crontab, '--print')
    expect(err).toMatch(/who cannot read .* Pass --user/)
    expect(out).toMatch(/^ExecReload=/m)
    expect((await install('--crontab', crontab, '--print', '--user', 'jobs')).err).not.toContain(
      'cannot read',
    )
  })

  test('loads the key file as a systemd credential and warns about missing directories', async () => {
    const keys = join(folder, 'store.keys')
    writeFileSync(keys, '', { mode: 0o600 })
    const { err, out } = await install('--encryption-keys', keys, '--writable', '/no/such/folder', '--print')
    expect(out).toMatch(/^ExecStart=.* up --encryption-keys=\$\{CREDENTIALS_DIRECTORY\}\/encryption-keys$/m)
    expect(out).toContain(`LoadCredential=encryption-keys:${keys}\n`)
    expect(err).not.toContain(keys)
    expect(err).toContain('/no/such/folder does not exist')
    expect((await install('--crontab', '/tmp', '--print')).err).toContain('a private /tmp')
  })

  test.each([
    [['--name', '../x'], 'Expected up to 31 letters'],
    [['--user', 'a b'], 'name of a user account'],
    [['--join', 'crl1.abc'], 'unit files are world-readable'],
    [['--store', 'postgres://a:b@c/d'], 'unknown option'],
    [['--expect', '3'], 'requires --listen'],
    [['--http', 'nonsense'], 'Expected HOST:PORT'],
    [['--public-metrics'], 'requires --monitor'],
    [['--limit', 'mail'], 'must look like HANDLER=5'],
    [['--handlers', 'none.ts'], 'Cannot find'],
    [['--label', 'a\nUser=root'], 'control character'],
  ])('rejects %j and writes nothing', async (flags, why) => {
    expect(await install(...flags)).toMatchObject({ code: 2, err: expect.stringContaining(why) })
    expect(readdirSync(folder)).toEqual([])
  })
})
