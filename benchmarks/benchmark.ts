/** The interface of a benchmark, with its options and result rows. */

export interface BenchmarkResult {
  readonly name: string
  /** Number of measured tasks or operations. */
  readonly n?: number
  readonly perSec?: number
  readonly p50Ms?: number
  readonly p99Ms?: number
  readonly maxMs?: number
  /** User and system CPU time of the whole process, divided by `n`. */
  readonly cpuUsPerTask?: number
  readonly bytesPerTask?: number
  readonly rssBytes?: number
  readonly startMs?: number
  readonly [extra: string]: unknown
}

export interface BenchmarkOptions {
  /** Does about a tenth of the work, as a smoke test. Do not quote the results. */
  readonly quick: boolean
  readonly say: (line: string) => void
  /** The number of tasks, for the benchmarks that accept it. For `scale` and `scaling`, a list of mesh sizes. */
  readonly size?: string | undefined
  /** The baseline commit for the benchmarks that compare two versions. */
  readonly against?: string | undefined
  /** `throughput` measures an encrypted store too. */
  readonly encrypted?: boolean | undefined
  /** Comma-separated names of the backends that the `stores` benchmark measures. */
  readonly stores?: string | undefined
  /** Comma-separated names of the libraries and workloads that `usual`, `backlog`, `scaling` and `profiles` measure. */
  readonly only?: string | undefined
  /** The memory limit in the `backlog` benchmark, in MiB. */
  readonly cap?: string | undefined
  /** The CPU quota of each node in the `scaling` benchmark, in cores. */
  readonly quota?: string | undefined
  /** The network delay to the database in the `usual` benchmark, in milliseconds. */
  readonly delay?: string | undefined
}

export interface Benchmark {
  readonly name: string
  readonly about: string
  /** Number of repetitions unless `--repeat` is given. Default: 1. */
  readonly repeat?: number
  run(options: BenchmarkOptions): Promise<BenchmarkResult[]>
}
