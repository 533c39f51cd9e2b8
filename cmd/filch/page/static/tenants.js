// Which tenants and users use the cluster: now, and in the last 30 days.
import { feed, repaint } from './ask.js'
import { cluster } from './cluster.js'
import { button, h, name, note, section, table } from './dom.js'
import { find, ofJob, toggle } from './filter.js'
import { count, grouped, listed, plain, sum, userName } from './words.js'

const mostButtons = 5, mostRows = 8
const usageEvery = 120000, usagePatience = 15000 // ms: the node asks all members, and waits up to 10 s for them

let all = false // tenants are listed, beyond mostRows

// owner is the word of the filter for a job or a row of use: its tenant, or else its user; "": neither is known.
const owner = of => of.tenant ? `tenant=${of.tenant}` : of.user ? `user=${of.user}` : ''
const called = word => word.startsWith('user=') ? userName(word.slice('user='.length)) : word.slice('tenant='.length)
const choice = (word, ...label) => button(label, () => toggle(word), { 'aria-pressed': String(find.value === word) })

// tenantButtons count running tasks by tenant; each sets the filter.
export function tenantButtons() {
  const tasks = grouped(cluster.jobs, owner).map(([word, jobs]) => [word, sum(jobs, j => j.running)]).filter(([, n]) => n > 0).sort((a, b) => b[1] - a[1])
  const most = tasks.filter(([word]) => word).slice(0, mostButtons), others = sum(tasks, t => t[1]) - sum(most, t => t[1])
  return most.length > 0 && h('span', { class: 'legend push', role: 'group', 'aria-label': 'Running tasks by tenant' }, 'running tasks of',
    most.map(([word, n]) => choice(word, name(called(word)), `: ${count(n)}`)), others > 0 && h('span', null, `others: ${count(others)}`))
}

const hours = n => !n ? '–' : n < .005 ? '< 0.01' : n < 10 ? n.toFixed(n < 1 ? 2 : 1) : count(n)

export function usage() {
  const asked = feed('usage', '/v1/usage', { every: usageEvery, within: usagePatience }), silent = asked.value?.silent || []
  const known = asked.value?.rows || [], some = known.filter(ofJob)
  const used = grouped(some.length ? some : known, owner).sort((a, b) => sum(b[1], r => r.core_hours) - sum(a[1], r => r.core_hours))
  const tenant = word => !word.startsWith('tenant=') ? h('span', { class: 'soft' }, 'none') : word.startsWith('tenant=(') ? name(called(word)) : choice(word, name(called(word)))
  const row = ([word, rows]) => h('tr', null, h('th', { scope: 'row' }, tenant(word)),
    h('td', { class: 'soft' }, name(listed(rows.map(r => userName(r.user)).filter(Boolean), 1))),
    h('td', { class: 'num' }, hours(sum(rows, r => r.core_hours))), h('td', { class: 'num' }, hours(sum(rows, r => r.gpu_hours))))
  return section('use', 'Use by tenant', h('span', { class: 'soft' }, 'in the last 30 days'),
    used.length ? table('Use by tenant', ['Tenant', 'Users', ['Core-hours', 'num'], ['GPU-hours', 'num']], used.slice(0, all ? Infinity : mostRows).map(row))
      : note(asked.value ? 'None.' : asked.error ? plain('Unknown: ' + asked.error.message) : 'Asking …'),
    !all && used.length > mostRows && h('p', { class: 'more' }, button(`${count(used.length - mostRows)} more`, () => { all = true; repaint() })),
    silent.length > 0 && note(plain(`The totals do not include tasks that ran on ${listed(silent.map(s => s.node), 3)}.`)))
}
