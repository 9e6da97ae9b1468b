/**
 * `carillon init`: creates a starter project from the `templates` directory. The running Carillon version is vendored
 * as a tarball. The project therefore installs anywhere, including in an image build, and never fetches a package named
 * `carillon` from a registry.
 */

import { spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { existsSync } from 'node:fs'
import { cp, mkdir, mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { basename, join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { isIncidentalFile } from '../../adapters/system/incidental-files.ts'
import { VERSION } from '../../package-version.ts'
import { CliError, EXIT, usageError } from '../arguments.ts'
import { type CommandContext, shellQuote, unreadableFileError } from '../context.ts'

const PACKAGE_ROOT = fileURLToPath(new URL('../../../', import.meta.url))
const TARBALL = `carillon-${VERSION}.tgz`
/** npm omits or interprets these dotfiles when packing, so the templates store them without the dot. */
const DOTFILES = ['gitignore', 'dockerignore']

export async function init(context: CommandContext, [folder = '.']: readonly string[]): Promise<number> {
  const { flags } = context
  const spec = flags.text('--package')
  await checkEmpty(folder)
  // Prepare the tarball first, so that a failure leaves no partial project behind.
  const tarball = await tarballOf(spec)
  await mkdir(join(folder, 'vendor'), { recursive: true }).catch((error: Error) =>
    Promise.reject(usageError(`Cannot write to ${folder}: ${error.message}`)),
  )
  await writeFile(join(folder, 'vendor', tarball?.name ?? '.gitkeep'), tarball?.bytes ?? '')
  const templates = join(PACKAGE_ROOT, 'templates')
  for (const name of await readdir(join(templates, 'project')))
    await cp(join(templates, 'project', name), join(folder, DOTFILES.includes(name) ? `.${name}` : name))
  if (flags.has('--helm')) await cp(join(templates, 'chart'), join(folder, 'chart'), { recursive: true })
  const carillon = tarball === undefined ? (spec as string) : `file:vendor/${tarball.name}`
  await writeJson(join(folder, 'package.json'), manifestOf(folder, carillon))
  const secret = randomBytes(24).toString('base64url')
  await writeFile(join(folder, '.env'), `CARILLON_SECRET=${secret}\n`, { mode: 0o600 })

  const installs = !flags.has('--skip-install')
  if (installs) {
    await context.print(`Created ${folder}. Installing dependencies with npm.`)
    await npm(['install'], folder, `. The project was created. To finish, run \`npm install\` in ${folder}.`)
  }
  const first = [
    ...(folder === '.' ? [] : [`cd ${shellQuote(folder)}`]),
    ...(installs ? [] : ['npm install']),
  ]
  await context.print(`Edit handlers.ts to add your tasks. Next steps:

${first.map(line => `  ${line}\n`).join('')}  npm start                   start one node, with the dashboard at http://127.0.0.1:7410
  npm test                    test the schedules in virtual time
  docker compose up --build   start three nodes`)
  return EXIT.done
}

/** A directory that contains only `.git` counts as empty. */
async function checkEmpty(folder: string): Promise<void> {
  const names = await readdir(folder).catch((error: NodeJS.ErrnoException) =>
    error.code === 'ENOENT'
      ? []
      : Promise.reject(usageError(`Cannot use ${folder} as the project directory: ${error.message}`)),
  )
  const other = names.find(name => name !== '.git' && !isIncidentalFile(name))
  if (other !== undefined)
    throw usageError(
      `${resolve(folder)} is not empty (it contains ${other}). Choose a new directory, for example \`carillon init jobs\`.`,
    )
}

function manifestOf(folder: string, carillon: string): object {
  const name = basename(resolve(folder))
    .toLowerCase()
    .replace(/[^a-z0-9]+/g, '-')
    .replace(/^-|-$/g, '')
  return {
    // A package cannot depend on a package with the same name.
    name: name === '' || name === 'carillon' ? 'jobs' : name,
    private: true,
    type: 'module',
    engines: { node: '>=22.18' },
    scripts: { start: 'carillon up --handlers handlers.ts', test: 'node --test', types: 'tsc' },
    dependencies: { carillon },
    devDependencies: { '@types/node': '^24.0.0', typescript: '^7.0.0' },
  }
}

/**
 * Returns the tarball to vendor, or undefined if npm should fetch the package. A local tarball is copied, because its
 * path would not resolve from the project or in an image build.
 */
async function tarballOf(
  spec: string | undefined,
): Promise<{ readonly name: string; readonly bytes: Buffer } | undefined> {
  if (spec === undefined) return { name: TARBALL, bytes: await packCarillon() }
  if (spec.includes('://') || !/\.(?:tgz|tar\.gz)$/.test(spec)) return undefined
  const path = spec.replace(/^file:/, '')
  const bytes = await readFile(path).catch(error =>
    Promise.reject(unreadableFileError(error, path, 'the tarball')),
  )
  return { name: basename(path), bytes }
}

/**
 * Runs `npm pack` on a copy of this package. The copy has no scripts, because they would try to rebuild from sources
 * that are not shipped.
 */
async function packCarillon(): Promise<Buffer> {
  if (!existsSync(join(PACKAGE_ROOT, 'dist', 'index.js')))
    throw new CliError(
      EXIT.failed,
      'UNSUPPORTED',
      `This copy of Carillon is not built. Run \`npm run build\` in ${PACKAGE_ROOT}.`,
    )
  const { scripts, devDependencies, ...manifest } = JSON.parse(
    await readFile(join(PACKAGE_ROOT, 'package.json'), 'utf8'),
  ) as { readonly files: readonly string[]; readonly scripts?: object; readonly devDependencies?: object }
  const copy = await mkdtemp(join(tmpdir(), 'carillon-init-'))
  try {
    for (const name of manifest.files.filter(each => existsSync(join(PACKAGE_ROOT, each))))
      await cp(join(PACKAGE_ROOT, name), join(copy, name), { recursive: true })
    await writeJson(join(copy, 'package.json'), manifest)
    await npm(['pack'], copy, '. Use --package to install Carillon from a tarball or another source.')
    return await readFile(join(copy, TARBALL))
  } finally {
    await rm(copy, { recursive: true, force: true })
  }
}

function writeJson(path: string, value: object): Promise<void> {
  return writeFile(path, `${JSON.stringify(value, undefined, 2)}\n`)
}

function npm(words: readonly string[], cwd: string, advice: string): Promise<void> {
  const { promise, resolve: done, reject } = Promise.withResolvers<void>()
  const fail = (why: string): void =>
    reject(new CliError(EXIT.failed, 'UNSUPPORTED', `\`npm ${words.join(' ')}\` failed (${why})${advice}`))
  // On Windows, npm is a batch script and needs a shell.
  const shell = process.platform === 'win32'
  spawn('npm', [...words, '--loglevel=error'], { cwd, shell, stdio: ['ignore', 'ignore', 'inherit'] })
    .once('error', error => fail(error.message))
    .once('exit', (code, signal) => (code === 0 ? done() : fail(signal ?? `exit code ${code}`)))
  return promise
}
