/** Renders a Mermaid fence in the browser. Mermaid is loaded as a prebuilt script, and only by pages that have a diagram. */

import scriptUrl from '@mermaid-js/tiny/dist/mermaid.tiny.js?url'
import { useData } from 'vitepress'
import { defineComponent, h, onMounted, ref, watch } from 'vue'
import './mermaid-diagram.css'

declare const mermaid: {
  initialize(options: object): void
  render(id: string, source: string): Promise<{ svg: string }>
}

let loaded: Promise<unknown> | undefined
let renderCount = 0

export const MermaidDiagram = defineComponent({
  props: { source: { type: String, required: true } },
  setup(props) {
    const { isDark } = useData()
    const svg = ref<string>()
    const source = (): string => decodeURIComponent(props.source)
    const render = async (): Promise<void> => {
      loaded ??= new Promise((onload, onerror) => {
        document.head.append(
          Object.assign(document.createElement('script'), { src: scriptUrl, onload, onerror }),
        )
      })
      await loaded
      mermaid.initialize({
        startOnLoad: false,
        suppressErrorRendering: true,
        theme: isDark.value ? 'dark' : 'neutral',
      })
      svg.value = (await mermaid.render(`diagram-${renderCount++}`, source())).svg
    }
    onMounted(() => watch([isDark, source], render, { immediate: true }))
    return () =>
      svg.value === undefined
        ? h('pre', { class: 'diagram' }, source())
        : h('div', { class: 'diagram', innerHTML: svg.value })
  },
})
