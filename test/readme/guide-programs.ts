/**
 * Turns the examples of a guide into complete programs. An example without imports continues the closest program above it, and is inserted
 * before that program closes its node.
 */

import { execFile } from 'node:child_process'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { promisify } from 'node:util'
import { ROOT } from '../architecture/source.ts'
import { filesOf } from '../terminal/transcript.ts'
import { allBlocksOf, type Block, compare } from './blocks.ts'

/** The source file of each package entry that examples import. */
export const ENTRIES: Readonly<Record<string, string>> = {
  carillon: join(ROOT, 'src/index.ts'),
  'carillon/guard': join(ROOT, 'src/integrations/guard/index.ts'),
  'carillon/http': join(ROOT, 'src/http/index.ts'),
  'carillon/outbox': join(ROOT, 'src/integrations/outbox/index.ts'),
  'carillon/shared': join(ROOT, 'src/integrations/frameworks/shared-node.ts'),
  'carillon/testing': join(ROOT, 'testing/index.ts'),
}

/** Excerpts that need a web framework, Zod, Sentry or Docker, or that only declare a type. */
export const EXCERPT =
  /\bapp\.use\(|carillon\/(?:fastify|nest)|\bz\.object|run: 'container'|@sentry|^declare module/
/** Examples that need threads, sockets or node options that the test mesh lacks. */
export const NEEDS_PROCESS =
  /handlerAt|relayOutbox|sharedNode|labels:|commands:|\.dashboard\(|'node:(?:http|timers)/

const CLOSE = /^await (?:node|mesh)\.close\(\)$/m
const PRINT_JSON = "console.log = (...values) => process.stdout.write(JSON.stringify(values) + '\\n')\n"

export function isGuide(page: string): boolean {
  return /^docs\/(?:guides\/|operations\/|tutorials\/first-task)/.test(page)
}

export function programsOf(markdown: string): Block[] {
  const files = filesOf(markdown).map(({ text }) => text)
  let program = ''
  return allBlocksOf(markdown)
    .filter(({ code }) => !EXCERPT.test(code) && !files.includes(code))
    .map(block => {
      if (block.code.startsWith('import ')) {
        program = block.code
        return block
      }
      const end = CLOSE.exec(program)?.index ?? program.length
      return { ...block, code: program.slice(0, end) + block.code + program.slice(end) }
    })
}

/** The named files that import Carillon. Terminal sessions or other programs execute them. */
export function namedProgramsOf(markdown: string): Block[] {
  const files = filesOf(markdown).map(({ text }) => text)
  return allBlocksOf(markdown).filter(({ code }) => files.includes(code) && code.includes("from 'carillon"))
}

/** Runs a program in its own process, next to the files that its page shows. Returns the number of printed values that were compared. */
export async function runInProcess({ code }: Block, markdown: string): Promise<number> {
  const cwd = await mkdtemp(join(tmpdir(), 'carillon-guide-'))
  try {
    for (const { name, text } of filesOf(markdown)) await writeFile(join(cwd, name), text)
    let source = code
    for (const [entry, path] of Object.entries(ENTRIES))
      source = source.replaceAll(`from '${entry}'`, `from '${pathToFileURL(path)}'`)
    await writeFile(join(cwd, 'main.mts'), PRINT_JSON + source)
    const { stdout } = await promisify(execFile)(process.execPath, ['main.mts'], { cwd, timeout: 240_000 })
    const printed = stdout
      .split('\n')
      .filter(line => line !== '')
      .map(line => JSON.parse(line) as unknown[])
    return compare(code, printed)
  } finally {
    await rm(cwd, { recursive: true, force: true })
  }
}
