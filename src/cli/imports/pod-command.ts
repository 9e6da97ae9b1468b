/** Converts a Kubernetes pod into a shell command that runs its containers. Every word that comes from the manifest is quoted. */

import type { Fields } from './fields.ts'
import { NotImportable, quoteShellWord } from './reading.ts'

/** Looks up the data of a ConfigMap among the imported files. */
export type ConfigMapLookup = (name: string | undefined) => Record<string, unknown> | undefined

/**
 * Matches an unfilled template placeholder, such as `${TAG}` or `<IMAGE>`. It would also match shell variables, so use
 * it only on fields that cannot contain a script.
 */
export const PLACEHOLDER = /\$\{|\{\{|\$[A-Z_]{2}|<[A-Z_]+>/

/**
 * The command runs the init containers sequentially and then the other containers in parallel. It fails if any
 * container fails.
 */
export function commandOf(pod: Fields, maps: ConfigMapLookup, runtime: string): string {
  pod.choice('restartPolicy', ['Never', 'OnFailure'])
  pod.ignoreDefaults({ hostNetwork: false, hostPID: false, hostIPC: false, shareProcessNamespace: false })
  pod.ignoreDefaults({ automountServiceAccountToken: false, enableServiceLinks: false })
  pod.drop('not imported: the container has no access to the cluster', 'serviceAccountName', 'serviceAccount')
  pod.drop('not imported: the container runs without volumes', 'volumes')
  pod.drop('not imported: log in to the image registry on the machine that runs the node', 'imagePullSecrets')
  const run = (container: Fields): string =>
    `${runtime} run --rm --init ${runArguments(container, pod, maps).join(' ')}`
  const first = pod.list('initContainers').flatMap(container => {
    if (container.choice('restartPolicy', ['Always']) !== 'Always') return [run(container)]
    container.remark('restartPolicy', 'marks the container as a sidecar, and sidecars are not started')
    return []
  })
  const main = pod.list('containers').map(run)
  if (main.length === 0) throw new NotImportable('The pod has no container.')
  if (main.length === 1) return [...first, ...main].join(' && ')
  pod.remark('containers', 'run in parallel, but do not share a network')
  const starts = main.map((command, i) => `${command} & p${i}=$!; `).join('')
  const waits = main.map((_, i) => `wait $p${i} || e=$?; `).join('')
  return [...first, `{ e=0; ${starts}${waits}exit $e; }`].join(' && ')
}

function runArguments(container: Fields, pod: Fields, maps: ConfigMapLookup): string[] {
  const image = container.string('image') ?? ''
  if (!/^[^\s-]/.test(image)) throw new NotImportable('A container has no image.')
  if (PLACEHOLDER.test(image))
    container.remark('image', `is '${image}', which contains a placeholder. Fill in the value`)
  else if (/[^\w./:@[\]-]|[:/]$/.test(image))
    container.remark('image', `is '${image}', which is not a valid image name`)
  container.ignoreDefaults({ stdin: false, tty: false })
  container.at('securityContext').ignoreDefaults({ privileged: false, readOnlyRootFilesystem: false })
  container.ignore('name', 'terminationMessagePath', 'terminationMessagePolicy')
  container.drop('not imported: the container runs without volumes', 'volumeMounts')
  const variables = variablesOf(container, maps)
  const [command, args] = ['command', 'args'].map(name =>
    container.strings(name).map(word => expandToShellWord(word, variables)),
  )
  const isScript = [...(command ?? []), ...(args ?? [])].some(word => /^-[a-z]*c[a-z]*$/.test(word))
  for (const name of isScript ? ['workingDir'] : ['workingDir', 'command', 'args'])
    warnOfPlaceholder(container, name)
  const [entrypoint, ...rest] = command ?? []
  const [user, group] = ['runAsUser', 'runAsGroup'].map(name => {
    const [own, shared] = [container, pod].map(fields => fields.at('securityContext').number(name))
    return own ?? shared
  })
  if (user === undefined && group !== undefined)
    container
      .at('securityContext')
      .remark('runAsGroup', 'not imported: the runtime needs runAsUser to set a group')
  const limits = container.at('resources').at('limits')
  const flags = {
    pull: pullPolicyOf(container, image),
    workdir: container.string('workingDir') || undefined,
    user: user === undefined ? undefined : group === undefined ? user : `${user}:${group}`,
    memory: quantityOf(limits, 'memory'),
    cpus: quantityOf(limits, 'cpu'),
  }
  return [
    ...Object.entries(flags).flatMap(([flag, value]) =>
      value === undefined ? [] : [`--${flag}`, quoteShellWord(`${value}`)],
    ),
    ...[...variables].map(
      ([name, word]) => `-e ${quoteShellWord(name)}${word === undefined ? '' : `=${word}`}`,
    ),
    ...(entrypoint === undefined ? [] : ['--entrypoint', entrypoint]),
    quoteShellWord(image),
    ...rest,
    ...(args ?? []),
  ]
}

/** By default, Kubernetes pulls an image for each run if its tag is `latest`, or if it has neither a tag nor a digest. */
function pullPolicyOf(container: Fields, image: string): string | undefined {
  const isLatest = /^[^:@]+$|:latest(?:@|$)/.test(image.slice(image.lastIndexOf('/') + 1))
  const policy =
    container.choice('imagePullPolicy', ['Always', 'IfNotPresent', 'Never']) ??
    (isLatest ? 'Always' : 'IfNotPresent')
  return policy === 'IfNotPresent' ? undefined : policy.toLowerCase()
}

/** Kubernetes does not expand `${NAME}`. Outside a script, it is usually meant for envsubst or Flux. */
function warnOfPlaceholder(fields: Fields, name: string): void {
  const found = /\$\{[^{}]+\}|^\$[A-Z_]{2,}$|<[A-Z_]{2,}>/m.exec([fields.value(name)].flat().join('\n'))?.[0]
  if (found !== undefined)
    fields.remark(name, `contains ${found}, which is passed literally: if it is a placeholder, fill it in`)
}

/** Maps each environment variable to a shell word, or to undefined if it is inherited from the node's environment. */
function variablesOf(container: Fields, maps: ConfigMapLookup): Map<string, string | undefined> {
  const variables = new Map<string, string | undefined>()
  for (const source of container.list('envFrom')) {
    const data = maps(source.at('configMapRef').text('name'))
    const prefix = source.string('prefix') ?? ''
    source.at('configMapRef').ignore('optional')
    for (const [name, value] of Object.entries(data ?? {}))
      variables.set(prefix + name, quoteShellWord(source.string(`configMapRef.${name}`, value) ?? ''))
    if (data === undefined)
      source.drop(
        'not imported: the container runs without these environment variables',
        'configMapRef',
        'secretRef',
      )
  }
  for (const variable of container.list('env')) {
    const name = variable.string('name') ?? ''
    if (!/^[^=]+$/.test(name))
      throw new NotImportable(
        "An environment variable of a container has no name, or a name that contains '='.",
      )
    if (!variable.has('valueFrom')) {
      variables.set(name, expandToShellWord(variable.string('value') ?? '', variables))
      warnOfPlaceholder(variable, 'value')
      continue
    }
    const source = variable.at('valueFrom')
    source.ignore('secretKeyRef', 'fieldRef', 'resourceFieldRef')
    const reference = source.at('configMapKeyRef')
    reference.ignore('optional')
    const [data = {}, key = ''] = [maps(reference.text('name')), reference.text('key')]
    const value = Object.hasOwn(data, key) ? (container.string(`env.${name}`, data[key]) ?? '') : undefined
    variables.set(name, value === undefined ? undefined : quoteShellWord(value))
    if (value === undefined)
      container.remark(`env.${name}`, "is taken from the node's environment, so set the variable there")
  }
  return variables
}

/**
 * Converts text to a shell word. Like Kubernetes, it expands `$(NAME)` for the container's variables and reads `$$` as
 * `$`.
 */
function expandToShellWord(text: string, variables: ReadonlyMap<string, string | undefined>): string {
  let [word, literal] = ['', '']
  for (const part of text.split(/(\$\$|\$\([^)]*\))/)) {
    const name = part.slice(2, -1)
    if (/^\$\(.+\)$/.test(part) && variables.has(name)) {
      const inherited = /^[A-Za-z_]\w*$/.test(name)
        ? `"$${name}"`
        : `"$(printenv -- ${quoteShellWord(name)})"`
      word += `${literal === '' ? '' : quoteShellWord(literal)}${variables.get(name) ?? inherited}`
      literal = ''
    } else literal += part === '$$' ? '$' : part
  }
  return literal === '' && word !== '' ? word : word + quoteShellWord(literal)
}

/** Parses a Kubernetes quantity such as `512Mi`, `1G` or `250m`. */
function quantityOf(limits: Fields, name: string): number | undefined {
  const text = limits.text(name)
  if (text === undefined) return undefined
  const [, count, unit = '', binary] = /^(\d*\.?\d+(?:[eE][-+]?\d+)?)(?:(m|[kKMGT])(i)?)?$/.exec(text) ?? []
  if (count === undefined) {
    limits.remark(name, `is '${text}', which is not a valid quantity`)
    return undefined
  }
  const power = unit === '' ? 0 : 'KMGT'.indexOf(unit.toUpperCase()) + 1
  const value = unit === 'm' ? Number(count) / 1000 : Number(count) * (binary ? 1024 : 1000) ** power
  return name === 'memory' ? Math.ceil(value) : value
}
