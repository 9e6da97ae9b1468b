/** Lets VitePress render pages that are written as plain GitHub Markdown. */

import { existsSync, globSync, readFileSync } from 'node:fs'
import { basename, dirname, relative, resolve, sep } from 'node:path'
import type { MarkdownRenderer } from 'vitepress'

type Token = ReturnType<MarkdownRenderer['parse']>[number]

/** Vue would treat any other tag, such as the placeholder `<name>`, as an unclosed component. */
const HTML = /^<(?:!--|\/?(?:a|br|kbd|sub|sup)\b)/

/** The repository and the package have only this page about the API. The site replaces it with the generated reference. */
export const API_GUIDE = 'reference/api.md'
export const API_INDEX = 'reference/api/README.md'

/** A folder's README is its index page. */
export function asIndex(path: string): string {
  return path.replace(/(^|\/)README\.md/, '$1index.md')
}

export function githubMarkdown(md: MarkdownRenderer, docs: string): void {
  md.core.ruler.push('github-markdown', ({ tokens, env }) => {
    const inline = tokens.flatMap(({ children }) => children ?? [])
    for (const [i, token] of inline.entries()) {
      if (token.type === 'html_inline' && !HTML.test(token.content)) token.type = 'text'
      if (token.type !== 'link_open') continue
      const close = inline.find((each, j) => j > i && each.type === 'link_close') as Token
      redirectApiLink(token, inline[i + 1] as Token, env.path, docs)
      adaptLink(token, close, env.path, docs)
    }
  })

  const { rules } = md.renderer
  // Double braces would start a Vue expression.
  for (const type of ['text', 'code_inline']) {
    const render = rules[type]!
    rules[type] = (...args) => render(...args).replaceAll('{{', '&#123;&#123;')
  }

  const fence = rules.fence!
  rules.fence = (tokens, i, ...rest) => {
    const { info, content } = tokens[i]!
    if (info.trim() !== 'mermaid') return fence(tokens, i, ...rest)
    return `<MermaidDiagram source="${encodeURIComponent(content)}" />`
  }
}

/** Points a link to the API guide at the page of the type that its label names, or else at the API index. */
function redirectApiLink(open: Token, label: Token, page: string, docs: string): void {
  const href = open.attrGet('href') ?? ''
  if (!href.endsWith('api.md') || resolve(dirname(page), href) !== resolve(docs, API_GUIDE)) return
  const [target] =
    label.type === 'code_inline'
      ? globSync(`reference/api/**/${label.content}.md`, { cwd: docs })
      : [API_INDEX]
  if (target === undefined)
    throw new Error(`Dead link in ${relative(docs, page)}: the API has no ${label.content}`)
  open.attrSet('href', relative(dirname(page), resolve(docs, target)).replaceAll(sep, '/'))
}

/** VitePress checks links between pages. This function checks and adapts links to all other files. */
function adaptLink(open: Token, close: Token, page: string, docs: string): void {
  const href = open.attrGet('href') ?? ''
  if (/^(?:[a-z]+:|#)/.test(href)) return
  const file = resolve(dirname(page), href.replace(/#.*/, ''))
  const isInDocs = !relative(docs, file).startsWith('..')
  if (isInDocs && file.endsWith('.md')) return open.attrSet('href', asIndex(href))
  if (!existsSync(file)) throw new Error(`Dead link in ${relative(docs, page)}: ${href}`)
  if (isInDocs) {
    open.attrSet('href', `data:application/octet-stream;base64,${readFileSync(file, 'base64')}`)
    open.attrSet('download', basename(file))
  } else {
    // The site does not serve source files, so it shows their path as a tooltip.
    const attrs = [['title', `In the repository: ${relative(dirname(docs), file)}`]]
    Object.assign(open, { type: 'source_open', tag: 'abbr', attrs })
    Object.assign(close, { type: 'source_close', tag: 'abbr' })
  }
}
