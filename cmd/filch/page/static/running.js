// Tables of the tasks that run now.
import { byWhom, nameOf, titleOf } from './cluster.js'
import { h, link, name, note, oneLine, table, unknown } from './dom.js'
import { count, plain, ranFor, size } from './words.js'

// runningTable lists at most so many tasks, as watch returns them.
export function runningTable(label, all, most = 100) {
  if (!all.length) return note('Nothing.')
  const heads = ['Task', 'Command', 'User and tenant', 'Node', ['Memory', 'num'], ['For', 'num']]
  return [table(label, heads, all.slice(0, most).map(row), { kind: 'running' }), all.length > most && note(`${count(all.length - most)} more`)]
}

function row(r) {
  const number = r.of.run ? r.task + 1 : h('a', { href: link(['job', r.of.id, r.task]), 'aria-label': `Output of task ${r.task}` }, r.task)
  return h('tr', null,
    h('th', { scope: 'row', class: 'pair' }, h('a', { href: link(['job', r.of.id]) }, name(titleOf(r.of))), ' ', h('span', null, number)),
    h('td', { class: 'cut' }, r.devices?.length > 0 && h('span', { class: 'soft' }, plain(r.devices.join(' ')), ' '), oneLine(r.runs)),
    h('td', { class: 'soft by' }, name(byWhom(r.of))), h('td', { class: 'at' }, h('a', { href: link(['node', r.at.node_id]) }, name(nameOf(r.at.node_id, r.at.node)))),
    h('td', { class: 'num memory' }, r.memory_bytes ? size(r.memory_bytes) : unknown('Its node does not report the memory of this task.')),
    h('td', { class: r.frozen_for ? 'for' : 'num for' }, ranFor(r.ran_seconds, r.frozen_for).replace('for ', '')))
}
