/**
 * `npm run bench -- NAME [--quick] [--repeat N] [--json FILE]` runs one benchmark in real time. benchmark.ts describes
 * the options that only some benchmarks accept.
 *
 * The command prints the median and the spread. Machines are shared and noisy: compare rows of one run, not runs.
 */

import { writeFileSync } from 'node:fs'
import { cpus, totalmem } from 'node:os'
import { parseArgs } from 'node:util'
import type { Benchmark, BenchmarkResult } from './benchmark.ts'

/** Each benchmark is in the file with its name. The `kept-*` benchmarks are in kept.ts. */
const NAMES = [
  'throughput',
  'kept',
  'kept-times',
  'kept-postgres',
  'paired',
  'payloads',
  'workers',
  'stores',
  'usual',
  'database-mesh',
  'database-ways',
  'database-start',
  'steps',
  'lateness',
  'pending',
  'backlog',
  'queues',
  'search',
  'precision',
  'profiles',
  'wheel',
  'store',
  'idle',
  'watchdog',
  'outbox',
  'start',
  'placement',
  'membership',
  'mesh',
  'scale',
  'scaling',
  'restarts',
  'failover',
  'strict',
  'idle-mesh',
  'events',
  'test-kit',
] as const

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    quick: { type: 'boolean', default: false },
    repeat: { type: 'string' },
    against: { type: 'string' },
    encrypted: { type: 'boolean' },
    size: { type: 'string' },
    stores: { type: 'string' },
    only: { type: 'string' },
    cap: { type: 'string' },
    quota: { type: 'string' },
    delay: { type: 'string' },
    json: { type: 'string' },
  },
})
const [name] = positionals
if (name === undefined || !(NAMES as readonly string[]).includes(name)) {
  console.error(
    `${name === undefined ? 'which benchmark?' : `there is no benchmark "${name}"`} One of: ${NAMES.join(', ')}`,
  )
  process.exit(2)
}
const module = (await import(`./${name.replace(/^kept-.*/, 'kept')}.ts`)) as Record<string, Benchmark>
const benchmark = module[name.replace(/-(.)/g, (_, letter: string) => letter.toUpperCase())] as Benchmark
const repeat = Number(values.repeat ?? benchmark.repeat ?? 1)
if (!Number.isSafeInteger(repeat) || repeat < 1) {
  console.error(`--repeat is ${values.repeat}: allowed is a whole number from 1`)
  process.exit(2)
}
const machine = `${cpus().length} x ${cpus()[0]?.model ?? 'unknown CPU'}, ${Math.round(totalmem() / 2 ** 30)} GiB, Node ${process.versions.node}`
console.log(
  `${benchmark.name}: ${benchmark.about}\n${machine}${values.quick ? ', quick (not to be quoted)' : ''}\n`,
)

const runs: BenchmarkResult[][] = []
for (let i = 0; i < repeat; i++) {
  runs.push(await benchmark.run({ ...values, say: line => console.log(`  ${line}`) }))
}
const rows = (runs[0] as BenchmarkResult[]).map((_, row) =>
  summary(runs.map(run => run[row] as BenchmarkResult)),
)
console.table(Object.fromEntries(rows.map(({ name: row, ...figures }) => [row, figures])))
if (values.json !== undefined)
  writeFileSync(
    values.json,
    `${JSON.stringify({ machine, quick: values.quick, results: runs.flat() }, null, 2)}\n`,
  )
process.exit(0)

/** Returns the median of each figure, with the minimum and maximum if there are several runs. */
function summary(results: BenchmarkResult[]): Record<string, unknown> & { name: string } {
  const out: Record<string, unknown> & { name: string } = { name: results[0]?.name ?? '' }
  for (const field of Object.keys(results[0] ?? {})) {
    const figures = results
      .map(result => result[field])
      .filter(value => typeof value === 'number')
      .sort((a, b) => a - b)
    if (figures.length === 0) continue
    const median =
      ((figures[(figures.length - 1) >> 1] as number) + (figures[figures.length >> 1] as number)) / 2
    const [least, middle, most] = [figures[0], median, figures.at(-1)].map(figure => shown(figure as number))
    out[field] = results.length === 1 ? middle : `${middle} (${least}-${most})`
  }
  return out
}

function shown(figure: number): string {
  if (Math.abs(figure) >= 1000) return Math.round(figure).toLocaleString('en-US')
  return Number(figure.toPrecision(3)).toString()
}
