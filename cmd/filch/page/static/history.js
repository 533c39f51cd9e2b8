// What a node ran in the last day: a row for each job, with its tasks on an axis of time.
import { feed, repaint } from './ask.js'
import { titleOf, byWhom, cluster, runs } from './cluster.js'
import { button, h, link, name, note, section, table } from './dom.js'
import { clock, count, grouped, many, plain, sum, when } from './words.js'

const minute = 60000, day = 1440 * minute
const windows = [['10 min', 10 * minute], ['2 h', 120 * minute], ['24 h', day]]
const around = 15 * minute // before and after a time that the viewer has typed
const every = 20000 // ms between two requests
const mostJobs = 100

let last = windows[1][1], at = 0 // ms that are shown until now, unless a time has been typed

// choose takes a time of day as the latest such time.
function choose(event) {
  const [hours, minutes] = event.target.value.split(':').map(Number), time = new Date()
  time.setHours(hours, minutes, 0, 0)
  if (time > Date.now()) time.setDate(time.getDate() - 1)
  at = event.target.value ? time.getTime() : 0
  repaint()
}

export function ranOn(m) {
  const now = cluster.pulse.at, [from, to] = at ? [at - around, at + around] : [now - last, now], iso = time => new Date(time).toISOString()
  const asked = feed(`history ${m.id} ${at || last}`, '/v1/history?' + new URLSearchParams({ node: m.id, from: iso(from - from % every), ...at && { to: iso(to) } }), { every })
  const is = asked.value?.nodes[0], why = asked.error?.message || asked.value?.silent[0]?.why
  const show = ms => () => { last = ms; at = 0; document.getElementById('around').value = ''; repaint() }
  return section('history', 'What ran here', h('span', { class: 'legend push' }, windows.map(([says, ms]) => button('last ' + says, show(ms), { 'aria-pressed': String(!at && last === ms) })),
    h('label', null, 'around ', h('input', { id: 'around', type: 'time', value: at > 0 && clock(at).slice(0, 5), onchange: choose }))),
  why ? note(plain('Unknown: ' + why)) : !is ? note('Asking …') : [jobRows(is, from, to),
    new Date(is.since) > from && note(`The node has no history before ${when(is.since)}.`), is.more > 0 && note(`${count(is.more)} older entries are not shown: choose a shorter period.`)])
}

function jobRows(is, from, to) {
  const spans = is.spans.map(s => ({ ...s, from: Date.parse(s.start), to: Date.parse(s.start) + s.seconds * 1000 })).filter(s => s.to >= from && s.from <= to)
  const jobs = grouped(spans, s => s.job).map(([k, all]) => ({ ...is.jobs[k], title: is.jobs[k] ? titleOf(is.jobs[k]) : 'other jobs', all, failed: sum(all, s => s.state === 'failed' ? s.tasks : 0) })).reverse()
  if (!jobs.length) return note('No task ran in this period.')
  const axis = h('th', { scope: 'col', class: 'times' }, [0, .5, 1].map(part => h('span', null, when(from + part * (to - from)), ' ')))
  return [table('What ran here', ['Job', 'User and tenant', axis, ['When', 'num'], ['Tasks', 'num'], ['Failed', 'num']], jobs.slice(0, mostJobs).map(j => row(j, from, to))),
    jobs.length > mostJobs && note(`${count(jobs.length - mostJobs)} earlier jobs are not shown: choose a shorter period.`)]
}

function row(j, from, to) {
  const x = time => Math.min(1000, Math.max(0, (time - from) / (to - from) * 1000)), bad = s => s.state === 'failed' || s.state === 'lost'
  const marks = spans => spans.map(s => `M${Math.min(996, x(s.from)).toFixed(1)} 0h${Math.max(4, x(s.to) - x(s.from)).toFixed(1)}v10H${Math.min(996, x(s.from)).toFixed(1)}z`).join('')
  const first = j.all.find(s => s.state === 'failed'), lost = sum(j.all, s => s.state === 'lost' ? s.tasks : 0), linked = (says, ...task) => j.id ? h('a', { href: link(['job', j.id, ...task], task.length ? { failed: 1 } : {}) }, says) : says
  const times = [when(j.all[0].from), j.all.some(s => s.state === 'running') ? 'now' : when(Math.max(...j.all.map(s => s.to)))]
  return h('tr', null, h('th', { scope: 'row' }, linked(name(j.title))), h('td', { class: 'soft by' }, name(byWhom(j))),
    h('td', { class: 'times' }, h('svg', { class: 'load', viewBox: '0 0 1000 10', preserveAspectRatio: 'none', 'aria-hidden': 'true' }, h('path', { class: 'track', d: 'M0 0h1000v10H0z' }), h('path', { class: 'busy', d: marks(j.all) }), h('path', { class: 'fail', d: marks(j.all.filter(bad)) }))),
    h('td', { class: 'num soft from' }, [...new Set(times)].join(' to ')), h('td', { class: 'num' }, many(sum(j.all, s => s.tasks), 'task')),
    h('td', { class: 'num bad' }, first && linked(`${count(j.failed)} failed`, ...j.run || runs.has(j.id) ? [] : [first.task]), lost > 0 && ` ${count(lost)} lost`))
}
