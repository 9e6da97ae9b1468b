/**
 * Loads infrastructure files, and decides whether a resource in them is deployed. A file describes what could exist: `count`, `for_each`, conditions
 * and module calls decide what does exist.
 */

import { readdirSync } from 'node:fs'
import { basename, dirname, resolve } from 'node:path'
import { isObject } from '../../lib/json.ts'
import type { CommandContext } from '../context.ts'
import { resolveTemplate } from './cloud-formation.ts'
import { type DocumentFormat, documentsOf } from './documents.ts'
import { Fields } from './fields.ts'
import type { ImportCollector } from './reading.ts'
import {
  isVariableFile,
  parseTerraform,
  type TerraformFile,
  terraformValues,
  variableFile,
} from './terraform.ts'

export interface InfrastructureDocument {
  readonly from: string
  readonly value: unknown
}

/** Terraform loads these variable files automatically, in this order and before all others. */
const AUTO_LOADED_FILES = [/^terraform\.tfvars(?:\.json)?$/, /\.auto\.tfvars(?:\.json)?$/]
const OVERRIDE_FILE_PATTERN = /(?:^|_)override\.tf(?:\.json)?$/
const TEMPLATE_FORMAT: DocumentFormat = {
  isRelevant: path =>
    path.length < 2 ||
    /schedule|events|target|input|parameters|mappings|custom|properties$/i.test(path.join('.')),
}
const PAUSED_SUFFIX = 'so the task is paused'

export async function loadStacks(
  context: CommandContext,
  files: readonly string[],
  reading: ImportCollector,
): Promise<InfrastructureDocument[]> {
  const stacks: InfrastructureDocument[] = []
  const terraform: TerraformFile[] = []
  for (const from of files) {
    const text = await context.read(from, 'the file')
    const isTerraform =
      /\.(?:tf|tfvars|tofu|hcl)$/.test(from) ||
      (!/\.(?:ya?ml|json)$/.test(from) && /^\s*(?:resource|module)\s+"/m.test(text))
    if (isTerraform) reading.tryOrReject({ from, name: '' }, () => terraform.push(parseTerraform(from, text)))
    else
      for (const value of await documentsOf(text, from, reading, TEMPLATE_FORMAT)) {
        const fields = new Fields(value)
        if (fields.text('nextToken'))
          reading.omissions.add(
            `${from} is only one page of a longer reply (NextToken is set). Export the remaining pages too.`,
          )
        if (isVariableFile(from)) terraform.push(variableFile(from, value))
        // A Terraform plan repeats each resource in its prior state, its changes and its configuration.
        else stacks.push({ from, value: resolveTemplate(fields.value('plannedValues') ?? value) })
      }
  }
  return [...stacks, ...terraformStacks(terraform, reading)]
}

function terraformStacks(
  files: readonly TerraformFile[],
  reading: ImportCollector,
): InfrastructureDocument[] {
  const rank = ({ from }: TerraformFile): number =>
    [...AUTO_LOADED_FILES, /^/].findIndex(name => name.test(basename(from)))
  const ordered = files.toSorted(
    (a, b) => rank(a) - rank(b) || (rank(a) < AUTO_LOADED_FILES.length ? (a.from < b.from ? -1 : 1) : 0),
  )
  const folders = Map.groupBy(ordered, ({ from }) => resolve(dirname(from)))
  // Variable files in a folder of their own, such as env/prod.tfvars, apply as with -var-file.
  const shared = [...folders.values()].filter(own => own.every(({ from }) => isVariableFile(from))).flat()
  return [...folders].flatMap(([folder, own]) => {
    for (const name of own.some(({ from }) => from.endsWith('.tf')) ? readdirSync(folder) : []) {
      if (OVERRIDE_FILE_PATTERN.test(name))
        reading.omissions.add(`The overrides in ${name} are not merged into the resources.`)
      else if (
        AUTO_LOADED_FILES.some(each => each.test(name)) &&
        !own.some(({ from }) => basename(from) === name)
      )
        reading.omissions.add(`Terraform also reads ${name}. Add it to the imported files.`)
    }
    const values = terraformValues([...own, ...shared])
    return own.map(({ from }, i) => ({ from, value: values[i] }))
  })
}

/** The folders of the local modules that the stacks call. */
export function calledModules(stacks: readonly InfrastructureDocument[]): Set<string> {
  return new Set(
    stacks.flatMap(({ from, value }) =>
      Object.values(new Fields(value).value('module') ?? {}).flatMap(call => {
        const source = new Fields(call).text('source')
        return source?.startsWith('.') ? [resolve(dirname(from), source)] : []
      }),
    ),
  )
}

/**
 * Returns true if the files show for certain that a resource is deployed. Otherwise, adds a warning with the reason to
 * `report`. `objects` holds the resource and all objects that enclose it, outermost first, because an enclosing
 * function or module can be conditional too.
 */
export function isDeployed(objects: readonly unknown[], report: Fields): boolean {
  const [root] = objects
  const conditions =
    new Fields(root).value('conditions') ?? new Fields(root).at('resources').value('conditions')
  let isCertain = true
  for (const object of objects.filter(isObject))
    for (const [name, given] of Object.entries(object)) {
      if (!/^(?:count|for_each|[Cc]ondition|create(?:_(?:rules|schedules|targets))?)$/.test(name)) continue
      // An object here is a resource or a function that happens to have such a name.
      if (given === undefined || (typeof given === 'object' && name !== 'for_each')) continue
      const value = /^condition$/i.test(name) && isObject(conditions) ? conditions[String(given)] : given
      report.ignore(name)
      if (value === true || value === 1) continue
      isCertain = false
      if (value === false || value === 0)
        report.remark(name, `disables this resource in the imported files, ${PAUSED_SUFFIX}`)
      else if (typeof value === 'number')
        report.remark(name, `is ${value}, but only one task is created, ${PAUSED_SUFFIX}`)
      else report.remark(name, `cannot be determined from these files, ${PAUSED_SUFFIX}`)
    }
  return isCertain
}
