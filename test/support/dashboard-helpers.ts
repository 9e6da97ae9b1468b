/** User actions and assertions for dashboard tests. */

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import type { Chromium } from './chromium.ts'

const AXE = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8')

let looks = 0

export function checkCount(): number {
  return looks
}

export async function signIn(page: Chromium, token: string): Promise<void> {
  await page.evaluate(`{
    document.querySelector('#token').value = ${JSON.stringify(token)}
    document.querySelector('form').requestSubmit()
  }`)
}

export async function click(page: Chromium, within: string, words: string): Promise<void> {
  await page.evaluate(`${await findButton(page, within, words)}.click()`)
}

/** Waits for the button, and returns an expression for it. */
async function findButton(page: Chromium, within: string, words: string): Promise<string> {
  const found = `[...document.querySelectorAll('${within} button')].find(each => each.textContent === '${words}')`
  await page.until(`${found} !== undefined`)
  return found
}

/** Double-clicks with the mouse. The second click follows once the page shows `between`, as it does with a fast node. */
export async function doubleClick(
  page: Chromium,
  within: string,
  words: string,
  between: string,
): Promise<void> {
  const [x, y] = (await page.evaluate(`{
    const button = ${await findButton(page, within, words)}
    button.scrollIntoView({ block: 'center' })
    const { x, y, width, height } = button.getBoundingClientRect();
    [x + width / 2, y + height / 2]
  }`)) as [number, number]
  for (const clickCount of [1, 2]) {
    for (const type of ['mousePressed', 'mouseReleased'])
      await page.mouse(type, x, y, { button: 'left', clickCount })
    await holds(page, between)
  }
}

/** Replaces a field's text key by key. The page renders between the keys. */
export async function typeKeys(page: Chromium, field: string, text: string): Promise<void> {
  const found = `document.querySelector(${JSON.stringify(field)})`
  await page.until(`${found} !== null`)
  await page.evaluate(`${found}.focus(); ${found}.select()`)
  for (const key of text) {
    await page.press(key)
    await page.evaluate('new Promise(done => requestAnimationFrame(() => setTimeout(done)))')
  }
}

export async function holds(page: Chromium, condition: string): Promise<void> {
  await page.evaluate(`globalThis.text = place => document.querySelector(place)?.textContent ?? ''`)
  // After a crash, a retry can take a minute, because the lost runs restart one at a time.
  await page.until(condition, 100)
  looks++
}

/** Asserts that axe finds no accessibility violations in a wide light layout and a narrow dark layout. */
export async function expectAccessible(page: Chromium, what: string): Promise<void> {
  for (const [width, scheme] of [
    [1440, 'light'],
    [390, 'dark'],
  ] as const) {
    await page.picture(width, scheme)
    await page.evaluate(AXE)
    const found = await page.evaluate(`axe.run().then(({ violations }) => violations.map(({ id, nodes }) =>
      id + ': ' + nodes.map(({ html, failureSummary }) => html.slice(0, 200) + ' ' + failureSummary).join('; ')))`)
    assert.deepEqual(found, [], `${what}, ${scheme}, ${width} pixels wide`)
    looks++
  }
  await page.resize(1440, 900)
}

/** Fills in a field as if a user had typed the text. */
export async function write(page: Chromium, field: string, text: string): Promise<void> {
  await page.until(`document.querySelector(${JSON.stringify(field)}) !== null`)
  await page.evaluate(`{
    const field = document.querySelector(${JSON.stringify(field)})
    field.value = ${JSON.stringify(text)}
    field.dispatchEvent(new Event(field.tagName === 'SELECT' ? 'change' : 'input', { bubbles: true }))
  }`)
}

/** Clicks the first link that matches the selector. */
export async function follow(page: Chromium, link: string): Promise<void> {
  await page.until(`document.querySelector(${JSON.stringify(link)}) !== null`)
  await page.evaluate(`document.querySelector(${JSON.stringify(link)}).click()`)
}

/** Returns the selector of a count in the table of queues. */
export function queueCount(name: string, state: string): string {
  return `.queues a[href="#/tasks?name=${name}&state=${state}"]`
}
