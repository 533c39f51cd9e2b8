// The list of a job's tasks, a page at a time. The job's home node applies the filter.
import { feed, repaint } from './ask.js'
import { hostOf, jobPath } from './cluster.js'
import { button, h, link, name, note, oneLine, section, table } from './dom.js'
import { words } from './filter.js'
import { count, plain, reasonOf, span } from './words.js'

const perPage = 100
const searchEvery = 10000 // ms

let paging = { of: '', from: [0], found: false } // from: the first task of each page so far; found: some page had tasks

// taskPage returns the feed of the page that is shown. With failed, only such tasks are listed.
export function taskPage(id, j, failed) {
  const find = words().join(' '), of = `${id} ${failed} ${find}`
  if (paging.of !== of) paging = { of, from: [0], found: false }
  const from = paging.from.at(-1), query = new URLSearchParams({ from, limit: perPage, ...failed && { state: 'failed' }, ...find && { find } })
  // The home searches for failures, so they are asked for only when there are more.
  const pace = failed || j.ended ? { every: Infinity, mark: `${j.failed} ${j.ended}` } : find ? { every: searchEvery } : {}
  const page = feed(`tasks ${of} ${from}`, `${jobPath(id)}?${query}`, pace)
  paging.found ||= page.value?.page?.length > 0
  if (page.value?.next > 0 && !page.value.page.length) turn(() => { paging.from[paging.from.length - 1] = page.value.next }) // one request searches only so far
  return page
}

function turn(change) {
  change()
  repaint()
}

// pager keeps its buttons when they have nothing to do, so that the focus stays on the one that was pressed.
function pager(next) {
  const step = (label, possible, change) => button(label, () => possible && turn(change), { 'aria-disabled': !possible && 'true' })
  return [step('Previous', paging.from.length > 1, () => paging.from.length > 1 && paging.from.pop()), step('Next', next > 0, () => paging.from.at(-1) < next && paging.from.push(next))]
}

// taskSection lists the tasks of a page. chosen is the index of the task whose output is shown.
export function taskSection(id, j, page, chosen, failed) {
  const tasks = page.value?.page || [], choice = (says, on, query) => h('a', { href: link(['job', id], query), class: !on && 'soft', 'aria-current': on && 'true' }, says)
  const none = paging.found ? 'No further tasks.' : words().length ? 'No task matches the filter.' : failed ? 'No task has failed.' : 'No tasks.'
  return section('tasks', 'Tasks', [h('span', { class: 'acts' }, choice('All ' + count(j.tasks), !failed), choice('Failed ' + count(j.failed), failed, { failed: 1 })), h('span', { class: 'acts push' }, j.tasks > perPage && pager(page.value?.next))],
    tasks.length ? taskTable(id, tasks, chosen, failed) : note(page.error ? plain(page.error.message) : !page.value || page.value.next > 0 ? 'Loading …' : none))
}

// taskTable lists tasks; with the ID of their job each is a link to its output.
export function taskTable(id, tasks, chosen, failed) {
  return table('Tasks', [['Task', 'num'], 'Command', 'State', 'Node', ['Ran', 'num'], ['Exit', 'num']], tasks.map(t => h('tr', { 'data-key': String(t.index), 'aria-selected': t.index === chosen && 'true' },
    h('th', { scope: 'row', class: 'num' }, id ? h('a', { href: link(['job', id, t.index], failed ? { failed: 1 } : {}), 'aria-label': `Output of task ${t.index}` }, t.index) : t.index),
    h('td', { class: 'cut' }, oneLine(t.runs), t.reason && h('div', { class: 'cut soft', title: plain(t.reason) }, plain(reasonOf(t)))), h('td', { class: t.state === 'failed' && 'bad' }, t.state, t.tries > 1 && `, ${t.tries} tries`), h('td', null, name(hostOf(t))),
    h('td', { class: 'num' }, t.ran_seconds > 0 && span(t.ran_seconds)), h('td', { class: t.exit ? 'num bad' : 'num' }, t.exit))))
}
