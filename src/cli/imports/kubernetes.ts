/**
 * Imports Kubernetes CronJobs, including those in lists and OpenShift templates. Each becomes a shell command that runs
 * the pod's containers with Docker or Podman. Secret values are never copied. Those variables are passed through from
 * the node's environment.
 */

import { isObject } from '../../lib/json.ts'
import type { Overlap } from '../../model/task/policy/policy.ts'
import { parseKubernetesCron } from '../../model/task/schedule/foreign/dialects.ts'
import type { CommandContext } from '../context.ts'
import { type DocumentFormat, documentsOf } from './documents.ts'
import { clampAttempts, Fields } from './fields.ts'
import { stringifyExact } from './json.ts'
import { type ConfigMapLookup, commandOf, PLACEHOLDER } from './pod-command.ts'
import { type ImportCollector, type Importer, NotImportable, type TaskDraft } from './reading.ts'
import { timeSpan } from './time-span.ts'

type Manifest = Record<string, unknown>

const OVERLAP_BY_CONCURRENCY_POLICY = new Map<string, Overlap>([
  ['Allow', 'allow'],
  // With `Forbid`, Kubernetes delays a due job until the running job has finished. That matches `queue-one`, not
  // `skip`.
  ['Forbid', 'queue-one'],
  ['Replace', 'cancel-old'],
])
const MANIFEST_FORMAT: DocumentFormat = {
  isYaml11: true,
  isRelevant: (path, document) =>
    /^(?:CronJob|ScheduledJob|ConfigMap|Template|\w*List|)$/.test(
      String(isObject(document) ? (document.kind ?? '') : ''),
    ) && !path.some(name => name === 'labels' || name === 'annotations'),
}
const MANIFEST_SYNTAX = {
  isCaseSensitive: true,
  placeholder: /\{\{[^{}]*\}\}|<no value>|%!\w\(|<path:[^<>]*>/,
}
/**
 * Matches the annotations that are safe to ignore. All others produce a warning, because they can change how a pod
 * runs, for example by injecting secrets.
 */
const IGNORED_ANNOTATION_PATTERN =
  /^(?:kubectl\.kubernetes\.io\/|meta\.helm\.sh\/|checksum\/|argocd\.argoproj\.io\/tracking-id$|(?:kubernetes\.io\/)?description$)/

export const readKubernetes: Importer = async (context, files, reading) => {
  const all: { from: string; manifest: Manifest }[] = []
  let isEmpty = true
  for (const from of files)
    for (const document of await documentsOf(
      await context.read(from, 'the manifest'),
      from,
      reading,
      MANIFEST_FORMAT,
    )) {
      isEmpty = false
      for (const manifest of manifestsOf(document, reason => reading.omissions.add(`${from}: ${reason}`)))
        all.push({ from, manifest })
    }
  if (isEmpty && reading.notTaken.length === 0) reading.omissions.add('The input contains no manifest.')
  const maps = Map.groupBy(
    all.map(({ manifest }) => manifest).filter(({ kind }) => kind === 'ConfigMap'),
    manifest => nameOf(manifest),
  )
  for (const { from, manifest } of all) {
    const { kind, spec } = manifest
    const configMaps: ConfigMapLookup = name => {
      const found = maps.get(nameOf(manifest, name ?? ''))?.map(({ data }) => (isObject(data) ? data : {}))
      if (new Set(found?.map(stringifyExact)).size > 1)
        reading.omissions.add(
          `The files contain different versions of the ConfigMap ${name}. The last version is used.`,
        )
      return found?.at(-1)
    }
    if (kind === 'CronJob' || kind === 'ScheduledJob')
      reading.addDraft({ from, name: nameOf(manifest) }, () =>
        cronJobToDraft(manifest, configMaps, context, reading),
      )
    else if (kind === 'Kustomization' || kind === 'HelmRelease')
      reading.omissions.add(`${from}: A ${kind} cannot be imported directly. Import its rendered output.`)
    else if (/cron/i.test(String(kind)) || (isObject(spec) && 'schedule' in spec))
      reading.omissions.add(
        `${from}: ${nameOf(manifest)} is not imported: its kind is '${kind}', not CronJob.`,
      )
  }
}

function manifestsOf(document: unknown, omit: (reason: string) => void): Manifest[] {
  if (Array.isArray(document)) return document.flatMap(each => manifestsOf(each, omit))
  if (!isObject(document) || (typeof document.kind !== 'string' && !Array.isArray(document.items))) {
    omit('A document is not imported. It has no kind, so it is not a Kubernetes manifest.')
    return []
  }
  if (document.kind === 'Template') return manifestsOf(expandTemplateParameters(document, omit), omit)
  if (!Array.isArray(document.items)) return [document]
  if (new Fields(document).at('metadata').text('continue'))
    omit(
      'The list is only one page of a longer reply (metadata.continue is set). Export the remaining pages too.',
    )
  // The API leaves out the kind of the items of a CronJobList.
  const kind = String(document.kind).replace(/List$/, '')
  return manifestsOf(
    document.items.map(item => (isObject(item) ? { kind, ...item } : item)),
    omit,
  )
}

/** The objects of a template, with the default values of its parameters. */
function expandTemplateParameters(
  { objects = [], parameters }: Manifest,
  omit: (reason: string) => void,
): unknown {
  const values = new Map(
    new Fields({ parameters }).list('parameters').map(each => [each.text('name'), each.text('value')]),
  )
  return JSON.parse(stringifyExact(objects), (_, value: unknown) =>
    typeof value === 'string'
      ? value.replace(/\$\{\{(\w+)\}\}|\$\{(\w+)\}/g, (whole, typed, name) => {
          const given = values.get(typed ?? name)
          if (given === undefined && values.has(typed ?? name))
            omit(`The parameter ${whole} has no value. Render the template with oc process.`)
          return given ?? whole
        })
      : value,
  )
}

/**
 * Returns the manifest's name, qualified by its namespace. Pass `name` to qualify another object in the same namespace.
 */
function nameOf(manifest: Manifest, name?: string): string {
  const metadata = new Fields(manifest).at('metadata')
  const namespace = metadata.text('namespace') ?? 'default'
  const own = name ?? metadata.text('name') ?? metadata.text('generateName') ?? ''
  return namespace === 'default' || PLACEHOLDER.test(namespace) ? own : `${namespace}:${own}`
}

function cronJobToDraft(
  manifest: Manifest,
  maps: ConfigMapLookup,
  context: CommandContext,
  reading: ImportCollector,
): TaskDraft {
  if (nameOf(manifest) === nameOf(manifest, ''))
    throw new NotImportable('A CronJob has no name. Set metadata.name, or render the template first.')
  const root = new Fields(manifest, '', MANIFEST_SYNTAX)
  const spec = root.at('spec', '')
  const template = spec.at('jobTemplate')
  const job = template.at('spec', 'job')
  const pod = job.at('template').at('spec', 'pod')
  root.ignore('kind', 'status')
  root.choice('apiVersion', ['batch/v1', 'batch/v1beta1', 'batch/v2alpha1'])
  for (const each of [root, template, job.at('template')]) checkMetadata(each.at('metadata'))

  const written = spec.text('schedule')?.trim() ?? ''
  if (written === '')
    throw new NotImportable('The CronJob has no schedule. Set spec.schedule, or render the template first.')
  if (PLACEHOLDER.test(written))
    throw new NotImportable(`The schedule '${written}' contains a placeholder. Fill in the value first.`)
  const [, inline, pattern = ''] = /^(?:(?:CRON_)?TZ=(\S+)\s+)?(.*)$/s.exec(written) ?? []
  const zone = spec.string('timeZone')
  if (inline !== undefined) spec.drop('not imported: the schedule specifies its own time zone', 'timeZone')
  const every = pattern.startsWith('@every ') ? timeSpan(pattern.slice(7)) : undefined
  if (every !== undefined)
    spec.remark('schedule', 'the interval is aligned to the Unix epoch, not to the creation of the CronJob')
  const tz = (): string => reading.resolveTimeZone(inline ?? zone, context, "the cluster's controller", 'UTC')
  const times = every === undefined ? [parseKubernetesCron(pattern, tz())] : undefined

  const policy = spec.text('concurrencyPolicy') ?? 'Allow'
  const overlap = [...OVERLAP_BY_CONCURRENCY_POLICY].find(
    ([name]) => name.toLowerCase() === policy.toLowerCase(),
  )?.[1]
  if (!OVERLAP_BY_CONCURRENCY_POLICY.has(policy))
    spec.remark(
      'concurrencyPolicy',
      `is '${policy}', which Kubernetes rejects. The task uses overlap: '${overlap ?? 'allow'}'`,
    )
  const stops = [
    ...[spec, job].map(
      fields => fields.has('suspend') && fields.flag('suspend', 'the task is paused') !== false,
    ),
    ...['parallelism', 'completions'].map(name => job.number(name) === 0),
    root.at('metadata').has('deletionTimestamp'),
  ]
  const attempts = clampAttempts(job, 'backoffLimit', (job.number('backoffLimit') ?? 6) + 1)
  const [whole, each] = [job, pod].map(fields => fields.number('activeDeadlineSeconds', 1))
  if (whole !== undefined && attempts > 1)
    job.remark('activeDeadlineSeconds', 'becomes the timeout of each attempt, not of all attempts together')
  const timeout = Math.min(whole ?? Infinity, each ?? Infinity)
  const deadline = spec.number('startingDeadlineSeconds')
  spec.drop(
    "not imported: the node's run history settings decide how long runs are kept",
    'successfulJobsHistoryLimit',
    'failedJobsHistoryLimit',
  )
  for (const name of ['parallelism', 'completions'])
    if ((job.number(name) ?? 1) !== 1) job.remark(name, 'not imported: a run starts its containers once')
  job.ignoreDefaults({ completionMode: 'NonIndexed', manualSelector: false })
  const command = commandOf(pod, maps, context.flags.text('--runtime') ?? 'docker')
  return {
    options: {
      name: 'command',
      payload: { command },
      every,
      overlap,
      retry: attempts > 1 && { max: attempts, base: '10s', maxDelay: '6m', jitter: false },
      timeout: timeout === Infinity ? undefined : `${timeout}s`,
      startWithin: deadline === undefined ? undefined : `${Math.max(1, deadline)}s`,
    },
    times,
    isPaused: stops.includes(true),
    remarks: root.remarks(),
  }
}

function checkMetadata(metadata: Fields): void {
  // Read the names only for the side effect: `text()` warns if a value contains an unfilled template placeholder.
  for (const name of ['name', 'generateName', 'namespace']) metadata.text(name)
  metadata.ignore('labels', 'uid', 'resourceVersion', 'generation', 'creationTimestamp', 'selfLink')
  metadata.ignore('managedFields', 'ownerReferences', 'finalizers')
  metadata.drop('the CronJob is being deleted, so the task is paused', 'deletionTimestamp')
  const annotations = metadata.at('annotations')
  annotations.ignore(...annotations.names().filter(name => IGNORED_ANNOTATION_PATTERN.test(name)))
}
