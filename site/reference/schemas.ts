/**
 * Writes the JSON Schemas of the HTTP responses, from the types that src/http/schemas/views.ts lists. With `--check`, writes
 * nothing and fails if the schemas are outdated.
 */

import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { createGenerator, type Definition } from 'ts-json-schema-generator'

const folder = join(import.meta.dirname, '../../src/http/schemas')
const file = join(folder, 'views.json')
const text = schemasText()

if (!process.argv.includes('--check')) writeFileSync(file, text)
else if (readFileSync(file, 'utf8') !== text) {
  console.error('src/http/schemas/views.json is outdated. Run `npm run docs:generate`.')
  process.exitCode = 1
}

/** Each schema takes one line. docs/reference/http.md shows a change in readable form. */
function schemasText(): string {
  const { definitions = {}, properties = {} } = createGenerator({
    path: join(folder, 'views.ts'),
    tsconfig: join(folder, '../../../tsconfig.json'),
    topRef: false,
    encodeRefs: false,
    additionalProperties: true,
    skipTypeCheck: true,
  }).createSchema('Views')
  const views = Object.entries(properties as Record<string, Definition>)
  const names = new Map(views.map(([name, { $ref }]) => [$ref, name]))
  const definitionAt = ($ref: string): Definition =>
    definitions[$ref.replace('#/definitions/', '')] as Definition

  /** Refers to the listed types by name, and inlines all other types. */
  function convert(key: string, value: unknown): unknown {
    if (key === 'description' && typeof value === 'string') return value.replace(/\{@link (\w+) ?\}/g, '`$1`')
    // The tags `@default` and `@deprecated` hold prose, which is not a valid value of these keywords.
    if (key === 'default' && typeof value !== 'object') return undefined
    if (key === 'deprecated' && typeof value === 'string') return true
    if (typeof value !== 'object' || value === null) return value
    const { $ref, ...own } = value as Definition
    if ($ref === undefined) return normalized(value)
    const name = names.get($ref)
    if (name !== undefined) return { $ref: `#/components/schemas/${name}`, ...own }
    return convert(key, { ...definitionAt($ref), ...own })
  }

  const lines = views.map(
    ([name, schema]) =>
      `"${name}": ${JSON.stringify(schema.$ref ? definitionAt(schema.$ref) : schema, convert)}`,
  )
  // The generator resolves `T['field']` inside T to T itself, and a `Pick` of an inherited field to an empty schema.
  const wrong = lines.findIndex(
    (line, i) => line.includes(`/schemas/${views[i]?.[0]}"`) || line.includes(':{}'),
  )
  if (wrong >= 0)
    throw new Error(
      `The schema of ${views[wrong]?.[0]} refers to itself or has an undocumented field without a type. Give the field a named type.`,
    )
  return `{\n${lines.join(',\n')}\n}\n`
}

function normalized(schema: Definition): Definition {
  const { type, required, properties = {}, ...rest } = schema
  // The hand-written schemas and Carillon's validator express a union with `anyOf`.
  if (Array.isArray(type)) return { anyOf: type.map(each => ({ type: each })), ...rest }
  if (!Array.isArray(required)) return schema
  // A field of type `unknown` can be undefined, and JSON then omits it.
  const isTyped = (name: string): boolean =>
    Object.keys(properties[name] ?? {}).some(key => key !== 'description')
  return { ...schema, required: required.filter(isTyped) }
}
