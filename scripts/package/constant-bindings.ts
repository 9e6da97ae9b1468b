/**
 * V8 assumes that a module can reassign its top-level functions, its imports and its exports, so optimized code loads and
 * checks them on every use. Inside a function, V8 knows that they are constants. A chunk's code therefore moves into a
 * function that runs once. docs/internals/packaging.md has the measured effect.
 */

import { type ESTree, parseSync } from 'rolldown/utils'

/**
 * Returns the chunk with its code in a function. `isWrapped` tells whether an import names another such chunk. Those imports
 * are copied, so a cycle between wrapped chunks fails when they load.
 */
export function withConstantBindings(
  fileName: string,
  code: string,
  isWrapped: (source: string) => boolean,
): string {
  const statements = parseSync(fileName, code).program.body
  const imports = statements.filter(each => each.type === 'ImportDeclaration')
  const exports = statements.filter(each => each.type === 'ExportNamedDeclaration')
  const imported = new Set(imports.flatMap(({ specifiers }) => specifiers.map(({ local }) => local.name)))
  // A chunk can export one of its imports, which is already declared outside the function.
  const exported = new Set(
    exports
      .flatMap(each => each.specifiers.map(({ local }) => textOf(local)))
      .filter(name => !imported.has(name)),
  )
  const copied = imports
    .filter(({ source }) => isWrapped(source.value))
    .flatMap(({ specifiers }) => specifiers.map(({ local }) => local.name))

  function textOf({ start, end }: ESTree.Span): string {
    return code.slice(start, end)
  }

  let body = ''
  let position = 0
  for (const statement of statements) {
    body += code.slice(position, statement.start)
    position = statement.end
    if (statement.type === 'ImportDeclaration' || statement.type === 'ExportNamedDeclaration') continue
    const mutable = mutableNamesOf(statement).find(name => exported.has(name))
    if (mutable !== undefined) throw new Error(`${fileName} exports "${mutable}", which must be a constant.`)
    body += isClass(statement) ? textOf(statement).replace('var', 'const') : textOf(statement)
  }
  const names = [...exported].join(', ')
  return [
    ...imports.map(textOf),
    `const { ${names} } = (function (${copied.join(', ')}) {`,
    `${body}${code.slice(position)}`.trim(),
    `return { ${names} };`,
    `})(${copied.join(', ')});`,
    ...exports.map(textOf),
    '',
  ].join('\n')
}

/** Rolldown declares each class with `var`. */
function isClass(statement: ESTree.Node): boolean {
  return (
    statement.type === 'VariableDeclaration' &&
    statement.kind === 'var' &&
    statement.declarations.every(({ init }) => init?.type === 'ClassExpression')
  )
}

/** Rolldown's own `var` declarations change only if they have no initial value. */
function mutableNamesOf(statement: ESTree.Node): string[] {
  if (statement.type !== 'VariableDeclaration') return []
  return statement.declarations
    .filter(({ init }) => statement.kind === 'let' || init === null)
    .flatMap(({ id }) => (id.type === 'Identifier' ? [id.name] : []))
}
