/**
 * Fails if a public name in a release's surface.json is gone from the package. Additions and changed prose are allowed.
 *
 *     node test/released/VERSION/surface.mjs PATH-TO-PACKAGE-ROOT SCRATCH-DIR [--write]
 */

import { execFileSync } from 'node:child_process'
import { readdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import {
  carillon,
  freeAddress,
  group,
  load,
  manifest,
  root,
  runGroups,
  scratch,
  TOKEN,
  until,
} from './kit.mjs'
import { lossesOf, shapesOfRoutes, shapesOfTypes, shapesOfValues } from './shapes.mjs'

const isWriting = process.argv.includes('--write')
const entries = Object.keys(manifest.exports)
  .filter(path => !path.endsWith('.json'))
  .map(path => `carillon${path.slice(1)}`)
const matches = (text, pattern) => [...text.matchAll(pattern)].map(match => match.slice(1).find(Boolean))
const once = make => {
  let made
  return () => (made ??= make())
}

async function textOf(folder, ending) {
  const files = (await readdir(join(root, folder), { recursive: true })).filter(file => file.endsWith(ending))
  return (await Promise.all(files.map(file => readFile(join(root, folder, file), 'utf8')))).join('\n')
}
const builtCode = once(() => textOf('dist', '.js'))

async function runtimeExports() {
  const names = Object.keys(manifest.exports).map(path => `entry ${path}`)
  for (const entry of entries)
    for (const [name, value] of Object.entries(await load(entry)))
      names.push(`${entry}:${name} (${typeof value})`)
  return names
}

/** The exports for a `require()` that cannot load ES modules, such as that of Jest. */
function commonJsExports() {
  const program = `for (const entry of ${JSON.stringify(entries)})
    for (const [name, value] of Object.entries(require(entry))) console.log(entry + ':' + name + ' (' + typeof value + ')')`
  return outputLines(process.execPath, ['--no-experimental-require-module', '-e', program], root)
}

/** The Python client's classes, with their public members and parameter names. */
function pythonNames() {
  const program = `import carillon, inspect
for name in carillon.__all__:
    print(name)
    value = getattr(carillon, name)
    for member, each in {**getattr(value, "__annotations__", {}), **vars(value)}.items():
        if member.startswith("_") and not (member == "__init__" and name not in ("Run", "Task")): continue
        print(f"{name}.{member}")
        if inspect.isfunction(each):
            for parameter in list(inspect.signature(each).parameters)[1:]: print(f"{name}.{member}({parameter})")`
  return outputLines('python3', ['-B', '-c', program], join(root, 'python'))
}

const outputLines = (program, args, cwd) =>
  execFileSync(program, args, { cwd, encoding: 'utf8' }).trim().split('\n')

// ---------------------------------------------------------------------------------------------------------- command line

const completions = async (...words) =>
  matches(await carillon(['complete', '--', ...words, '']), /^(\S+)\t/gm)
const helpOf = name => carillon([...name.split(' '), '--help']).catch(() => '')
/** The command that a help text is for: the words between `carillon` and the first argument. */
const subjectOf = help => /\bcarillon((?: [a-z][\w-]*)*)/.exec(help)?.[1].trim()

/** Help prose is read only to write the snapshot. The check reads just the usage line, the column of flags, and the completion. */
async function commandLine(old) {
  const names = []
  const commands = ['', ...(await completions()).filter(name => !['help', 'version'].includes(name))]
  for (const command of commands) {
    const help = await (command === '' ? carillon(['--help']) : helpOf(command))
    const at = `carillon ${command}`.trim()
    if (subjectOf(help) !== command) continue
    names.push(at)
    if (command !== '' && /\[command\]/.test(help.split('\n')[0]))
      commands.push(...(await completions(command)).map(name => `${command} ${name}`))
    for (const [entry, flags, value = ''] of help.matchAll(
      /^ {2}((?:-\w, )?--[\w-]+)(?: ([<[])\S+)?.*(?:\n {6,}.*)*/gm,
    )) {
      const kind = { '<': ' <value>', '[': ' [value]', '': '' }[value]
      for (const flag of flags.split(', ')) names.push(`${at} ${flag}${kind}`)
      const flag = flags.split(', ').at(-1)
      if (old?.some(name => name.startsWith(`${at} ${flag}=`)) ?? entry.includes('(choices:'))
        for (const choice of await completions(...command.split(' '), flag))
          names.push(`${at} ${flag}=${choice}`)
    }
    if (command === 'completion') for (const shell of await completions(command)) names.push(`${at} ${shell}`)
    const aliases =
      old
        ?.filter(name => name.endsWith(` as an alias of ${command}`))
        .map(name => /^carillon (.*) as an/.exec(name)[1]) ??
      matches(help, /^Other names?: (.*)/gm).flatMap(list =>
        list.split(', ').map(name => name.replace(/ [(-].*/, '')),
      )
    for (const alias of aliases)
      names.push(`carillon ${alias} as an alias of ${subjectOf(await helpOf(alias))}`)
  }
  return names
}

// -------------------------------------------------------------------------------------------------------- a running node

/** A step that takes no time has no `ms` in its view. */
const HANDLERS = `const slowly = () => new Promise(done => setTimeout(done, 20, 1))
export const handlers = {
  echo: run => { run.log('a line'); return run.payload },
  fails: async run => { await run.step('one', () => 1); throw new Error('no luck') },
  waits: async run => { await run.step('one', slowly); return run.waitFor('go') },
}`

/** A mesh of one node, with a completed, a failed and a waiting run. */
const running = once(async () => {
  await writeFile(join(scratch, 'handlers.mjs'), HANDLERS)
  const node = await (await load()).createNode({
    ...(await load(join(scratch, 'handlers.mjs'))),
    dataDir: join(scratch, 'data'),
    listen: await freeAddress(),
    http: { listen: await freeAddress(), token: TOKEN },
    monitor: { listen: await freeAddress(), token: TOKEN },
    limits: { echo: { concurrency: 5 }, partner: { name: 'partner', rate: '20/s' } },
    log: false,
  })
  await node.schedule({ id: 'waits', name: 'waits' })
  for (const name of ['echo', 'fails'])
    await node.result(
      (await node.schedule({ id: name, name, payload: 1, meta: { user: 'a' }, retry: false })).id,
    )
  await until(async () => (await node.runs('waits'))[0]?.state === 'waiting', 'a run waits')
  return node
})

async function get(url) {
  const response = await fetch(url, { headers: { authorization: `Bearer ${TOKEN}` } })
  if (!response.ok) throw new Error(`GET ${new URL(url).pathname} answered ${response.status}`)
  return response.text()
}

const routes = async () =>
  shapesOfRoutes(JSON.parse(await get(new URL('/v1/openapi.json', (await running()).http.url))))

async function metrics() {
  const { url } = (await running()).monitor
  for (const path of ['/healthz', '/readyz']) await get(new URL(path, url))
  const text = await get(new URL('/metrics', url))
  const names = matches(text, /^# TYPE (.*)/gm)
  for (const [, name, labels] of text.matchAll(/^(\w+)\{(.*)\}/gm))
    for (const [pair, label] of labels.matchAll(/(\w+)="[^"]*"/g))
      names.push(`${name}{${['handler', 'le', 'version'].includes(label) ? label : pair}}`)
  return names
}

/** The commands of a new snapshot. A check repeats the commands that its snapshot names, in the same order. */
const JSON_COMMANDS = [
  'calendar set closed 2050-12-25 --hours sat,sun --tz UTC',
  'calendar set spare 2050-12-26',
  'calendar ls',
  'calendar show closed',
  'calendar remove spare',
  'schedule echo --id daily --rrule FREQ=DAILY;BYHOUR=9 --tz UTC --except closed',
  'schedule echo --id far --cron @daily --start 2050-12-23 --tz UTC --except closed --otherwise next',
  'skip far 2050-12-29',
  'preview far',
  'show far',
  'backfill daily --since 2020-01-03 --until 2020-01-06 --dry-run',
  'cancel daily',
  'plan schedules.json',
  'apply schedules.json',
  'steps waits',
  'check handlers.mjs',
  'retry fails --dry-run',
  'export --name waits',
  'freeze --for 1h --reason test',
  'thaw',
  'schedule echo --id meta --cron @daily --start 2050-01-01 --tz UTC --meta user=b',
  'schedule echo --id per --when far,meta --any --per day --tz UTC',
  'show meta',
  'show planned',
  'show per',
  'explain planned',
  'ls --where meta.user=b',
  'runs --where meta.user=a',
  'limit partner 50/s --for 2h',
  'limit',
  'limit partner --reset',
  'limit echo --concurrency 2 --for 1h',
  'limit echo --concurrency 1 --tenant acme',
  'pause-queue echo --tenant acme --for 1h',
  'queues',
  'resume-queue echo --tenant acme',
  'failures',
  'schedule echo --id hosts --cron @daily --start 2050-01-01 --tz UTC --on all --tag bulk',
  'show hosts',
  'pause --all --tag bulk --dry-run',
  'pause --all --tag bulk --rate 100/s',
  'bulk ls',
  'audit',
  'backup all.carillon',
  'restore all.carillon --dry-run',
  'import kubernetes cronjob.json --dry-run',
]

/** The output of the newer commands with --json. */
async function jsonOutput(recorded) {
  const commands = isWriting
    ? JSON_COMMANDS
    : Object.keys(recorded.roots).map(key => key.replace(/: (lines)?$/, ''))
  const { url } = (await running()).http
  const tasks = [
    { id: 'planned', name: 'echo', cron: '0 3 * * *', start: '2050-01-01T00:00Z', doneBy: '06:00' },
  ]
  await writeFile(join(scratch, 'schedules.json'), JSON.stringify({ name: 'shop', tasks }))
  const template = { spec: { containers: [{ name: 'job', image: 'job', command: ['true'] }] } }
  const spec = { schedule: '0 3 * * *', timeZone: 'UTC', jobTemplate: { spec: { template } } }
  const cronJob = { apiVersion: 'batch/v1', kind: 'CronJob', metadata: { name: 'job' }, spec }
  await writeFile(join(scratch, 'cronjob.json'), JSON.stringify(cronJob))
  const outputs = {}
  for (const line of commands) {
    const text = await carillon([...line.split(' '), '--json'], url)
    try {
      outputs[`${line}: `] = JSON.parse(text)
    } catch {
      outputs[`${line}: lines`] = text
        .trim()
        .split('\n')
        .map(each => JSON.parse(each))
    }
  }
  return shapesOfValues(outputs)
}

// ------------------------------------------------------------------------------------------------ names in the built code

/** Counts uses as a property or key, so a mention in a help text does not hide a rename. */
const variables = async () =>
  matches(await builtCode(), /\.(CARILLON_[A-Z_]+)|(CARILLON_[A-Z_]+):|\["(CARILLON_[A-Z_]+)"\]/g)

/** Documented codes of errors, warnings and `explain` reasons must remain string literals. Some of them have no type but `string`. */
async function codes() {
  const literals = new Set(matches(await builtCode(), /["'`]([A-Za-z][\w-]*)(?=["'`])/g))
  if (!isWriting) return [...literals]
  const reasons = /^\| `verdict` \|.*\n(?:\|.*\n)+/m.exec(await textOf('docs', 'explain.md'))[0]
  const documented = matches(await textOf('docs', 'errors.md'), /^### ([A-Z_]+)$/gm)
  return [...documented, ...matches(reasons, /`([a-z][a-z-]+)`/g)].filter(
    code => literals.has(code) && code !== 'verdict',
  )
}

// ------------------------------------------------------------------------------------------------------------ the check

/** Each part returns a list of names or a graph of shapes. */
const PARTS = {
  exports: runtimeExports,
  'CommonJS exports': commonJsExports,
  Python: pythonNames,
  types: () => shapesOfTypes(entries),
  'command line': commandLine,
  routes,
  metrics,
  'JSON output': jsonOutput,
  codes,
  'environment variables': variables,
}

async function writeSnapshot(file) {
  const lines = (items, indent) => items.map(item => `\n${indent}${item}`).join(',')
  const list = items =>
    `[${lines(
      items.map(item => JSON.stringify(item)),
      '    ',
    )}\n  ]`
  const parts = []
  for (const [name, read] of Object.entries(PARTS)) {
    const part = await read()
    const text = Array.isArray(part)
      ? list([...new Set(part)].sort())
      : `{"roots": ${JSON.stringify(part.roots, null, 4).replace(/\}$/, '  }')}, "nodes": ${list(part.nodes)}}`
    parts.push(`"${name}": ${text}`)
  }
  await writeFile(file, `{${lines(parts, '  ')}\n}\n`)
  process.exit(0)
}

/** `accepted` lists the losses that are intended. */
export async function checkSurface(directory, accepted) {
  const file = join(directory, 'surface.json')
  if (isWriting) return writeSnapshot(file)
  for (const [name, old] of Object.entries(JSON.parse(await readFile(file, 'utf8'))))
    group(name, async () => {
      const now = await PARTS[name](old)
      const all = Array.isArray(old)
        ? old.filter(each => !now.includes(each)).map(each => `${each} is gone`)
        : lossesOf(old, now)
      const losses = all.filter(loss => !accepted.includes(loss))
      if (losses.length > 0)
        throw new Error(
          losses.slice(0, 20).join('; ') + (losses.length > 20 ? `; and ${losses.length - 20} more` : ''),
        )
    })
  await runGroups()
}
