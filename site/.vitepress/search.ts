/** Search settings. VitePress sends the MiniSearch functions to the browser as text, so they cannot use outer variables. */

import type { DefaultTheme } from 'vitepress'

export const SEARCH = {
  detailedView: true,
  // These pages repeat the methods of `Node`, so only their titles are indexed.
  _render: (source, env, md) =>
    md.render(
      /\/(?:Client|HttpNode|CommonCalls|Carillon)\.md$/.test(env.relativePath)
        ? source.replace(/^## .*/ms, '')
        : source,
      env,
    ),
  miniSearch: {
    options: {
      // Drops the filler words of a question, and strips suffixes so that "retries" matches "retrying".
      processTerm: (term: string) => {
        const word = term.toLowerCase()
        if (
          /^(?:an?|and|are|be|can|do|does|for|from|how|i|if|in|is|it|my|of|or|should|that|the|to|what|with)$/.test(
            word,
          )
        )
          return null
        const stem = word
          .replace(/(?<=..)ie[sd]$/, 'y')
          .replace(/(?<=..[^su])s$/, '')
          .replace(/(?<=...)(?:ing|ed|e)$/, '')
          .replace(/(?<=..)([glnpt])\1$/, '$1')
        // Other schedulers call a task a job.
        return stem === 'job' ? 'task' : stem
      },
    },
    searchOptions: {
      fuzzy: (term: string) => (term.length > 5 ? 0.2 : false),
      prefix: true,
      boost: { title: 4, text: 2, titles: 1 },
      // Generated pages have many short sections, which would otherwise outrank the guides.
      boostDocument: (id: string) => {
        if (/\/(?:internals|reference\/api)\/|^\/#/.test(id)) return 0.3
        return /\/reference\/(?:cli|http|events)/.test(id) ? 0.5 : 1
      },
    },
  },
} satisfies DefaultTheme.LocalSearchOptions
