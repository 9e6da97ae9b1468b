/**
 * Types every terminal session of the README and docs into a real terminal (bash under tmux) and compares the output
 * with the page. Each page starts in an empty directory, with the packed package installed.
 *
 * A `carillon up` keeps running in its own terminal until the next `carillon up` or the end of the page. It is then
 * stopped with Ctrl-C.
 *
 * Run with `node test/terminal/main.ts`, optionally followed by page paths. Needs tmux (`apt-get install tmux`).
 */

import { execFile } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, dirname, join } from 'node:path'
import { promisify } from 'node:util'
import { tarball } from '../pack/project.ts'
import { PAGES, textOf } from '../readme/pages.ts'
import { Terminal } from './tmux.ts'
import { difference, filesOf, kindsOf, type Step, stepsOf } from './transcript.ts'

const run = promisify(execFile)
const ROOT = join(import.meta.dirname, '..', '..')
/** Commands that this test skips, with the reason. */
const ELSEWHERE: ReadonlyArray<readonly [command: RegExp, why: string]> = [
  [/^npm start$/, 'test/start runs it'],
]
const LIMIT_MS = 90_000

const scratch = mkdtempSync(join(tmpdir(), 'carillon-terminal-'))
const terminals: Terminal[] = []
const failures: string[] = []
let compared = 0

try {
  if (!Terminal.isThere()) throw new Error('tmux is not there: install it (`apt-get install tmux`)')
  await main()
} catch (error) {
  failures.push(error instanceof Error ? error.message : String(error))
} finally {
  for (const terminal of terminals) await terminal.close()
  rmSync(scratch, { recursive: true, force: true, maxRetries: 5 })
}
for (const failure of failures) console.error(`FAILED: ${failure}`)
console.log(`${compared} commands of the README and docs typed and compared, ${failures.length} failed`)
process.exit(failures.length === 0 && compared > 0 ? 0 : 1)

async function main(): Promise<void> {
  const bin = await install()
  // The programs of a page are ES modules that import the installed package.
  const work = join(scratch, 'work')
  mkdirSync(work)
  symlinkSync(join(bin, '..', 'lib', 'node_modules'), join(work, 'node_modules'))
  writeFileSync(join(work, 'package.json'), '{ "type": "module" }\n')
  const path = [bin, dirname(process.execPath), process.env.PATH].join(delimiter)
  const environment = { PATH: path, HOME: scratch, LANG: 'C.UTF-8', TZ: 'UTC', NO_COLOR: '1' }
  const open = async (name: string): Promise<Terminal> => {
    const terminal = await Terminal.open(name, { folder: ROOT, scratch, environment })
    terminals.push(terminal)
    return terminal
  }
  const [user, daemon, project] = [await open('user'), await open('daemon'), await open('project')]
  for (const page of process.argv.length > 2 ? process.argv.slice(2) : PAGES) {
    const markdown = textOf(page)
    const steps = stepsOf(markdown).filter(({ command }) => !ELSEWHERE.some(([other]) => other.test(command)))
    if (steps.length === 0) continue
    const folder = join(work, page)
    mkdirSync(folder, { recursive: true })
    for (const { name, text } of filesOf(markdown)) writeFileSync(join(folder, name), text)
    for (const terminal of [user, daemon]) await terminal.type(`cd '${folder}'`, LIMIT_MS)
    await typeAll(page, steps, { user, daemon, project })
  }
}

async function typeAll(
  page: string,
  steps: readonly Step[],
  { user, daemon, project }: Readonly<Record<'user' | 'daemon' | 'project', Terminal>>,
): Promise<void> {
  let up: Step | undefined
  const endUp = async (): Promise<void> => {
    if (up !== undefined) compare(page, up, await daemon.interrupt(LIMIT_MS))
    up = undefined
  }
  for (const step of steps) {
    if (/^carillon up\b/.test(step.command) && !/--for\b/.test(step.command)) {
      await endUp()
      up = step
      await daemon.start(step.command)
      await daemon.waitFor(/Ctrl-C/, LIMIT_MS)
    } else {
      const terminal = step.command.startsWith('npm ') ? project : user
      compare(page, step, await terminal.type(step.command, LIMIT_MS))
    }
  }
  await endUp()
}

function compare(page: string, step: Step, printed: readonly string[]): void {
  compared++
  // `ls` sorts by due time, so its order depends on the time of day.
  const isByTime = /^carillon ls\b/.test(step.command)
  const [expected, got] = [step.printed, withoutNpm(step, printed)].map(lines =>
    isByTime ? [...lines].sort((a, b) => (kindsOf(a) < kindsOf(b) ? -1 : 1)) : lines,
  ) as [readonly string[], readonly string[]]
  const why = difference(expected, got)
  if (why !== undefined) failures.push(`${page}:${step.line} ${step.command}: ${why}`)
}

/** Removes npm's script banner, which the docs omit. */
function withoutNpm({ command }: Step, printed: readonly string[]): readonly string[] {
  return command.startsWith('npm ') ? printed.filter(line => line !== '' && !line.startsWith('> ')) : printed
}

/** Packs the package, and installs it as a user does; returns the folder of its command. */
async function install(): Promise<string> {
  const prefix = join(scratch, 'prefix')
  mkdirSync(prefix)
  const env = Object.fromEntries(
    Object.entries(process.env).filter(([name]) => !/^npm_(?!config_)|^npm_config_local_prefix$/.test(name)),
  )
  await run('npm', ['install', '--global', '--prefix', prefix, '--prefer-offline', await tarball(scratch)], {
    cwd: scratch,
    env,
  })
  return join(prefix, 'bin')
}
