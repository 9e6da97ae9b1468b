/** The event reference, from the members and comments of the `MeshEvent` and `EngineEvent` unions. */

import { join } from 'node:path'
import ts from 'typescript'
import { code, commentText, page, sentence, table } from './markdown.ts'

const UNIONS = [
  {
    file: join(import.meta.dirname, '../../src/model/wire/events.ts'),
    name: 'MeshEvent',
    heading: 'Mesh events: `node.watch()`',
    text: '`node.watch()`, `carillon watch` and `GET /v1/events` report these events from every node in the mesh.',
  },
  {
    file: join(import.meta.dirname, '../../src/model/wire/engine-event.ts'),
    name: 'EngineEvent',
    heading: 'Local events: `node.on()`',
    text: '`node.on(type, listener)` reports these events for one node only.',
  },
]

export function eventsPage(): string {
  const program = ts.createProgram(
    UNIONS.map(({ file }) => file),
    {
      strict: true,
      exactOptionalPropertyTypes: true,
      module: ts.ModuleKind.NodeNext,
      lib: ['lib.es2024.d.ts'],
      types: [],
    },
  )
  const checker = program.getTypeChecker()
  const blocks = UNIONS.flatMap(({ file, name, heading, text }) => {
    const alias = program
      .getSourceFile(file)
      ?.statements.find(each => ts.isTypeAliasDeclaration(each) && each.name.text === name)
    if (alias === undefined) throw new Error(`${file} does not declare ${name}.`)
    const { types } = checker.getTypeAtLocation(alias) as ts.UnionType
    return [`## ${heading}`, text, ...types.map(event => section(event, checker)).sort()]
  })
  return page(
    'Events',
    'Every event has a `type` field. In the tables, a question mark indicates an optional field. See [Run history](../operations/run-history.md) for examples.',
    ...blocks,
  )
}

function section(event: ts.Type, checker: ts.TypeChecker): string {
  const tag = event.getProperty('type')!
  const { value: name } = checker.getTypeOfSymbol(tag) as ts.StringLiteralType
  const description = descriptionOf(tag.valueDeclaration!)
  if (description === undefined) throw new Error(`The event '${name}' has no comment.`)
  const rows = event
    .getProperties()
    .filter(field => field !== tag)
    .map(field => [
      code(field.flags & ts.SymbolFlags.Optional ? `${field.name}?` : field.name),
      code(checker.typeToString(checker.getTypeOfSymbol(field)).replace(' | undefined', '')),
      sentence(ts.displayPartsToString(field.getDocumentationComment(checker))),
    ])
  return [`### ${code(name)}`, sentence(description), table(['Field', 'Type', 'Description'], rows)]
    .join('\n\n')
    .trim()
}

/** Finds the comment above the `type` field, or above the union member or interface that contains the field. */
function descriptionOf(node: ts.Node): string | undefined {
  const { text } = node.getSourceFile()
  const { parent } = node
  const isMember = ts.isUnionTypeNode(parent)
  const siblings = isMember ? parent.getChildAt(0).getChildren() : []
  // A member's comment comes before its `|` token.
  const start = (siblings[siblings.indexOf(node) - 1] ?? node).pos
  const range = ts.getLeadingCommentRanges(text, start)?.at(-1)
  if (range !== undefined) return commentText(text.slice(range.pos, range.end))
  // The formatter moves the first member's comment in front of a parenthesized union.
  if (isMember && parent.types[0] === node && ts.isParenthesizedTypeNode(parent.parent))
    return descriptionOf(parent.parent)
  return isMember || ts.isStatement(node) ? undefined : descriptionOf(parent)
}
