/**
 * Turns TypeScript types, JSON schemas and JSON values into one kind of graph, and compares two such graphs.
 *
 * A node has `is` (primitive types and literal values), `has` (labelled edges to other nodes) and `needs` (the edges that are not optional).
 * The labels are `.member`, `[]` (element), `[key]` (any key), `(0)` (parameter), `()` (result) and `<type="run">` (one variant of a union).
 * Nodes have no names, so internal types and files can be renamed or moved freely.
 */

import { mkdir, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { load, require, root, scratch } from './kit.mjs'

/**
 * `variantsOf(item)` splits a union. `describe(variant)` returns `{ is, edges: [label, item, isNeeded][] }`.
 * `idOf(variant)` identifies a variant, so that recursive types end.
 */
function graphOf(roots, { variantsOf, describe, idOf }) {
  const nodes = []
  const known = new Map()
  const described = new Map()
  const about = variant =>
    described.get(idOf(variant)) ?? described.set(idOf(variant), describe(variant)).get(idOf(variant))
  const literalsOf = item => {
    const values = variantsOf(item).map(variant => about(variant).is)
    return values.every(value => value?.startsWith('"')) ? values : []
  }
  const nodeOf = items => {
    const variants = [...new Map(items.flatMap(variantsOf).map(each => [idOf(each), each])).values()]
    const key = variants.map(idOf).sort().join()
    if (!known.has(key)) known.set(key, nodes.push({ variants }) - 1)
    if (described.size > 50_000) throw new Error('a type expands without end')
    return known.get(key)
  }
  const top = Object.fromEntries(Object.entries(roots).map(([name, item]) => [name, nodeOf([item])]))
  for (let i = 0; i < nodes.length; i++) {
    const { variants } = nodes[i]
    const objects = variants.filter(variant => about(variant).edges?.length > 0)
    const targets = new Map()
    const add = (label, item) => targets.set(label, [...(targets.get(label) ?? []), item])
    for (const variant of objects)
      for (const [label, item] of about(variant).edges) {
        add(label, item)
        if (objects.length > 1 && ['.type', '.kind'].includes(label))
          for (const value of literalsOf(item)) add(`<${label.slice(1)}=${value}>`, variant)
      }
    const labels = [...targets.keys()].sort()
    const isNeeded = label =>
      objects.length === variants.filter(variant => about(variant).edges).length &&
      objects.every(variant => {
        const edges = about(variant).edges.filter(([each]) => each === label)
        return edges.length > 0 && edges.every(([, , needed]) => needed)
      })
    nodes[i] = {
      is: [...new Set(variants.flatMap(variant => about(variant).is ?? []))].sort(),
      has: Object.fromEntries(labels.map(label => [label, nodeOf(targets.get(label))])),
      needs: labels.filter(isNeeded),
    }
  }
  return minimized(top, nodes)
}

/** Merges the nodes that cannot be told apart. */
function minimized(top, nodes) {
  const mapped = (edges, ids) =>
    Object.fromEntries(Object.entries(edges).map(([label, to]) => [label, ids[to]]))
  let ids = nodes.map(() => 0)
  for (let count = 1; ; ) {
    const classes = new Map()
    const next = nodes.map((node, i) => {
      const key = JSON.stringify([ids[i], node.is, node.needs, mapped(node.has, ids)])
      return classes.get(key) ?? classes.set(key, classes.size).get(key)
    })
    ids = next
    if (classes.size === count) break
    count = classes.size
  }
  const merged = []
  for (const [i, { is, has, needs }] of nodes.entries())
    merged[ids[i]] = {
      ...(is.length > 0 && { is }),
      ...(Object.keys(has).length > 0 && { has: mapped(has, ids) }),
      ...(needs.length > 0 && { needs }),
    }
  return { roots: mapped(top, ids), nodes: merged }
}

/** Lists what `old` has and `now` lacks, inputs that became required, and outputs that became optional. Each is named once, by its shortest path. */
export function lossesOf(old, now) {
  const losses = new Map()
  const seen = new Set()
  const queue = []
  // A flow is 1 for what the package returns, -1 for what a program passes in, and 0 for a type on its own.
  for (const [name, from] of Object.entries(old.roots))
    if (name in now.roots) queue.push([name, from, now.roots[name], name.startsWith('type ') ? 0 : 1])
    else losses.set(name, `${name} is gone`)
  for (const [path, from, to, flow] of queue) {
    if (seen.has(`${from} ${to} ${flow}`)) continue
    seen.add(`${from} ${to} ${flow}`)
    const [was, is] = [old.nodes[from], now.nodes[to]].map(node => ({ is: [], has: {}, needs: [], ...node }))
    const lose = (what, text) =>
      losses.has(`${from} ${what}`) || losses.set(`${from} ${what}`, `${path}${text}`)
    const flowAt = label => (/^\(\d+\)$|^ request$/.test(label) ? -flow : flow)
    for (const value of was.is) if (!is.is.includes(value)) lose(value, ` can no longer be ${value}`)
    for (const [label, next] of Object.entries(was.has))
      if (label in is.has) queue.push([path + label, next, is.has[label], flowAt(label)])
      else if (!label.includes('=')) lose(label, `${label} is gone`)
      else queue.push([path + label, next, to, flow])
    for (const label of is.needs)
      if (flowAt(label) < 0 && !was.needs.includes(label)) lose(label, `${label} is now required`)
    for (const label of was.needs)
      if (flowAt(label) > 0 && label in is.has && !is.needs.includes(label))
        lose(label, `${label} is now optional`)
  }
  return [...losses.values()]
}

function identities() {
  const ids = new Map()
  return item => ids.get(item) ?? ids.set(item, ids.size).get(item)
}

/** The graph of everything that the entries export. Only this function uses the compiler API, which TypeScript 7 calls unstable. */
export async function shapesOfTypes(entries) {
  const { API, SignatureKind, SymbolFlags, TypeFlags } = await load('typescript/unstable/sync')
  const [file, config] = [join(scratch, 'entries.ts'), join(scratch, 'tsconfig.json')]
  await mkdir(join(scratch, 'node_modules'))
  await symlink(root, join(scratch, 'node_modules/carillon'))
  await symlink(
    join(require.resolve('@types/node/package.json'), '../..'),
    join(scratch, 'node_modules/@types'),
  )
  await writeFile(join(scratch, 'package.json'), '{ "type": "module" }')
  const text = entries.map((entry, i) => `export * as e${i} from '${entry}'\n`).join('')
  await writeFile(file, text)
  const compilerOptions = {
    strict: true,
    noEmit: true,
    module: 'nodenext',
    target: 'esnext',
    lib: ['esnext'],
    types: ['node'],
  }
  await writeFile(config, JSON.stringify({ compilerOptions, files: [file] }))

  const api = new API({ cwd: scratch })
  try {
    const { checker } = api.updateSnapshot({ openProjects: [config] }).getProjects()[0]
    const isForeign = symbol =>
      symbol?.declarations.some(({ path }) => /\/@types\/|\/undici-types\/|\/lib\.[\w.]+\.d\.ts$/.test(path))
    const isNamed = symbol =>
      symbol !== undefined && (symbol.flags & (SymbolFlags.Class | SymbolFlags.Interface)) !== 0
    // Each question is a round trip to the compiler, so answers are kept.
    const symbolTypes = new Map()
    const typesOf = symbols => {
      const unknown = symbols.filter(symbol => !symbolTypes.has(symbol))
      if (unknown.length > 0)
        for (const [i, type] of checker.getTypeOfSymbol(unknown).entries()) symbolTypes.set(unknown[i], type)
      return symbols.map(symbol => symbolTypes.get(symbol))
    }
    const unions = new Map()
    const partsOf = type => unions.get(type) ?? unions.set(type, type.getTypes()).get(type)
    const mayBeOmitted = type =>
      (type.isUnionType() ? partsOf(type) : [type]).some(
        each => each.flags & (TypeFlags.Undefined | TypeFlags.AnyOrUnknown),
      )

    // A type that recurses through the caller's own types, as T[number][number], has no end and no names of ours.
    const isDeep = type => type.isIndexedAccessType() && !type.getObjectType().isTypeParameter()
    const split = new Map()
    const variantsOf = type => {
      if (split.has(type.id)) return split.get(type.id)
      split.set(type.id, [])
      const isOpen = each => each.flags & TypeFlags.Instantiable && !each.isTemplateLiteralType()
      let parts
      if (type.flags & (TypeFlags.Nullable | TypeFlags.Void | TypeFlags.Never)) parts = []
      else if (type.isUnionType() || (type.isIntersectionType() && partsOf(type).some(isOpen)))
        parts = partsOf(type)
      else if (type.isConditionalType())
        parts = isDeep(type.getCheckType()) ? [] : [type.getTrueType(), type.getFalseType()]
      else if (isOpen(type)) parts = [checker.getBaseConstraintOfType(type) ?? checker.getUnknownType()]
      const variants = parts?.flatMap(variantsOf) ?? [type]
      split.set(type.id, variants)
      return variants
    }
    const describe = type => {
      if (type.isStringLiteralType()) return { is: JSON.stringify(type.value) }
      if (type.flags & TypeFlags.AnyOrUnknown) return {}
      if (type.flags & TypeFlags.StringLike) return { is: 'string' }
      if (type.flags & TypeFlags.NumberLike) return { is: 'number' }
      if (!type.isObjectType() && !type.isIntersectionType()) return { is: checker.typeToString(type) }
      const symbol = type.getSymbol()
      if (
        type.isTypeReference() &&
        (/^(Readonly)?Array$/.test(symbol?.name) || type.getTarget().isTupleType())
      )
        return { edges: checker.getTypeArguments(type).map(each => ['[]', each]) }
      if (isNamed(symbol) && isForeign(symbol)) {
        const [first] = type.isTypeReference() ? checker.getTypeArguments(type) : []
        return first === undefined ? { is: symbol.name } : { edges: [[`<${symbol.name}>`, first]] }
      }
      const members = checker
        .getPropertiesOfType(type)
        .filter(each => !isForeign(each) && !/^(__)?#|^prototype$/.test(each.name))
      const edges = typesOf(members).map((each, i) => {
        const { name, flags } = members[i]
        return [`.${name.replace(/^__@(\w+)@\d+$/, '@$1')}`, each, !(flags & SymbolFlags.Optional)]
      })
      for (const { valueType } of checker.getIndexInfosOfType(type)) edges.push(['[key]', valueType])
      const signatures = [SignatureKind.Call, SignatureKind.Construct].flatMap(kind =>
        checker.getSignaturesOfType(type, kind),
      )
      const fewest = Math.min(
        ...signatures.map(each => each.parameters.length - Number(each.hasRestParameter)),
      )
      for (const signature of signatures) {
        for (const [i, given] of typesOf(signature.getParameters()).entries())
          edges.push([`(${i})`, given, i < fewest && !mayBeOmitted(given)])
        edges.push(['()', checker.getReturnTypeOfSignature(signature)])
      }
      return { edges }
    }

    const roots = {}
    for (const entry of entries)
      for (const exported of checker.getExportsOfModule(
        checker.getSymbolAtPosition(file, text.indexOf(`'${entry}'`) + 1),
      )) {
        const symbol = exported.flags & SymbolFlags.Alias ? checker.getAliasedSymbol(exported) : exported
        if (symbol.flags & SymbolFlags.Type)
          roots[`type ${entry}:${exported.name}`] = checker.getDeclaredTypeOfSymbol(symbol)
        if (symbol.flags & SymbolFlags.Value)
          roots[`${entry}:${exported.name}`] = checker.getTypeOfSymbol(symbol)
      }
    return graphOf(roots, { variantsOf, describe, idOf: type => type.id })
  } finally {
    api.close()
  }
}

/** The graph of all routes of an OpenAPI document: parameters, request bodies, and responses by status. */
export function shapesOfRoutes(document) {
  const resolved = item =>
    item?.$ref === undefined
      ? item
      : resolved(
          item.$ref
            .split('/')
            .slice(1)
            .reduce((at, key) => at[key], document),
        )
  const bodiesOf = (holder, prefix, isNeeded) =>
    Object.entries(holder?.content ?? {}).map(([type, { schema = {} }]) => [
      `${prefix}${type}:`,
      schema,
      isNeeded,
    ])
  const roots = {}
  for (const [path, item] of Object.entries(document.paths))
    for (const [method, route] of Object.entries(item)) {
      if (route.responses === undefined) continue
      const request = [...(item.parameters ?? []), ...(route.parameters ?? [])]
        .map(resolved)
        .map(each => [` ${each.in} ${each.name}`, each.schema ?? {}, each.required])
      const body = resolved(route.requestBody)
      request.push(...bodiesOf(body, ' ', body?.required))
      const responses = Object.entries(route.responses).map(([status, each]) => [
        ` ${status}`,
        { edges: bodiesOf(resolved(each), ' ') },
      ])
      const edges = [
        [' request', { edges: request }],
        [' operationId', { const: route.operationId }],
        ...responses,
      ]
      roots[`${method.toUpperCase()} ${path}`] = { edges }
    }
  const split = new Map()
  const variantsOf = given => {
    const schema = resolved(given)
    if (typeof schema !== 'object') return []
    if (!split.has(schema)) {
      const { oneOf, anyOf, allOf, ...rest } = schema
      const parts = [oneOf, anyOf, allOf].flat().filter(Boolean)
      const values = 'const' in schema ? [schema.const] : schema.enum
      let variants = [schema]
      if (values !== undefined)
        variants = values.map(value => ({ is: value === null ? undefined : JSON.stringify(value) }))
      else if (parts.length > 0) variants = [...parts, rest].flatMap(variantsOf)
      else if (Array.isArray(schema.type)) variants = schema.type.map(type => ({ ...schema, type }))
      split.set(schema, variants)
    }
    return split.get(schema)
  }
  const describe = schema => {
    const { type, properties, required = [], items, additionalProperties: others } = schema
    if ('is' in schema || 'edges' in schema) return schema
    if (['string', 'number', 'integer', 'boolean'].includes(type))
      return { is: type === 'integer' ? 'number' : type }
    if (type === 'null' || (type ?? properties ?? items) === undefined) return {}
    const edges = Object.entries(properties ?? {}).map(([name, each]) => [
      `.${name}`,
      each,
      required.includes(name),
    ])
    if (items !== undefined) edges.push(['[]', items])
    if (typeof others === 'object') edges.push(['[key]', others])
    return { edges }
  }
  return graphOf(roots, { variantsOf, describe, idOf: identities() })
}

/** The graph of the field names and types in sample JSON values. */
export function shapesOfValues(roots) {
  const describe = value =>
    typeof value !== 'object'
      ? { is: typeof value }
      : { edges: Object.entries(value).map(([key, each]) => [Array.isArray(value) ? '[]' : `.${key}`, each]) }
  return graphOf(roots, {
    variantsOf: value => (value === null ? [] : [value]),
    describe,
    idOf: identities(),
  })
}
