// Lists of jobs: those under way, those that failed in the last day, and those that ended at one node or match the filter.
import { cancelJob } from './act.js'
import { feed, repaint } from './ask.js'
import { alive, be, byWhom, cluster, failedJobs, isScheduled, mostWatched, ofHome, unrepaired } from './cluster.js'
import { h, link, name, note, section, table } from './dom.js'
import { ofJob, words } from './filter.js'
import { toFailure } from './trouble.js'
import { ago, clock, count, listed, many, plain, range, shareOf, sum, when } from './words.js'

const mostListed = 200
const endedEvery = 10000 // ms
const mostOften = 4 // nodes that a search asks that often

export function bar(j) {
  const part = (kind, n) => n > 0 && h('span', { class: kind, width: Math.max(n / Math.max(j.tasks, 1) * 100, .25) })
  return h('div', { class: 'bar', role: 'img', 'aria-label': `${count(j.done)} of ${count(j.tasks)} done, ${count(j.running)} running, ${count(unrepaired(j))} failed` },
    part('done', j.done + (j.recovered || 0)), part('fail', unrepaired(j)), part('run', j.running))
}

// timeLeft is a range, or nothing: a single figure jumps where long and short tasks mix.
export const timeLeft = j => j.left_range_seconds && !j.lost ? range(...j.left_range_seconds) + ' left' : ''

function state(j) {
  if (j.lost) return `home ${j.lost}`
  if (j.ended) return (j.state === 'cancelled' ? 'cancelled ' : 'ended ') + ago(j.ended)
  if (isScheduled(j)) return 'scheduled for ' + when(j.begins)
  if (j.state !== 'running') return j.state
  return !j.running && j.waits ? 'waits' : timeLeft(j)
}

export function jobTable(label, all) {
  const heads = ['Job', 'User and tenant', 'Home', 'Progress', 'Done', 'Running', 'Cores', 'Failed', 'Time left', 'Action']
  return [table(label, heads, all.slice(0, mostListed).map(j => h('tr', { 'data-key': j.key, class: j.lost && 'lost' },
    h('th', { scope: 'row' }, h('a', { href: link(['job', j.key]) }, name(j.title))), h('td', { class: 'soft by' }, name(byWhom(j))), h('td', { class: 'soft home pair' }, h('span', { class: 'near' }, j.run ? 'a run on' : 'from'), ' ', name(j.home)),
    h('td', null, bar(j)), h('td', { class: 'num' }, j.lost && !j.tasks ? 'unknown' : `${count(j.done)} of ${count(j.tasks)}`), h('td', { class: 'num soft running' }, j.running > 0 && `${count(j.running)} running`),
    h('td', { class: 'num soft share' }, shareOf(j)),
    h('td', { class: unrepaired(j) ? 'num bad' : 'num soft' }, unrepaired(j) > 0 ? h('a', { href: toFailure(j).to }, `${count(unrepaired(j))} failed`) : j.recovered > 0 && `${count(j.recovered)} retried`),
    h('td', { class: j.lost ? 'num left bad' : 'num left' }, state(j)),
    h('td', { class: 'num act' }, !j.ended && !j.lost && !j.run && j.state !== 'lost' && cancelJob(j)))), { unseen: true, kind: 'jobs' }),
  all.length > mostListed && note(`${count(all.length - mostListed)} more are not listed.`)]
}

// blindSpots says what the lists of jobs and failures lack, so that no news is not taken for good news; false: nothing.
export function blindSpots() {
  const { silent, unasked } = cluster.failures, present = silent.filter(s => !cluster.members.some(m => m.givenName === s.node && !alive(m)))
  const failed = (f, what) => f.error && !cluster.stale && (f.at ? `${what} are shown as of ${clock(f.at)}: ` : `${what} are unknown: `) + f.error.message + '. '
  const all = [failed(cluster.feeds.work, 'Jobs'), failed(cluster.feeds.failures, 'Failures and lost nodes of the last day'),
    present.length > 0 && `Failures at ${listed(present.map(s => s.node), 3)} are unknown: ${present[0].why}. `, unasked > 0 && `${many(unasked, 'more node was', 'more nodes were')} not queried for failures.`].filter(Boolean)
  return all.length > 0 && h('p', { class: 'soft blind' }, plain(all.join('')))
}

let home = '' // the ID of the node whose ended jobs are listed

export function jobsView() {
  const { jobs } = cluster, open = jobs.filter(j => !j.lost).length + sum(cluster.work.nodes, w => w.more), more = open - jobs.filter(j => !j.lost).length, lost = jobs.filter(j => j.lost).length
  const some = jobs.filter(ofJob), failed = failedJobs().filter(j => !jobs.some(o => o.key === j.key) && ofJob(j))
  return [
    h('h1', null, !cluster.feeds.work.at ? 'Loading jobs …' : [open ? many(open, 'job') : 'No job', ` ${be(open || 1)} in progress`, lost > 0 && `, and ${many(lost, 'job has lost its home node', 'jobs have lost their home nodes')}`, '.']),
    more > 0 && h('p', { class: 'lead' }, `Only the newest jobs and runs of each node are listed; ${count(more)} older ones are not shown.`), blindSpots(),
    jobs.length > 0 && h('section', { 'data-key': 'open', 'aria-label': 'Jobs' }, some.length ? jobTable('Jobs', some) : note('No job in progress matches the filter.')),
    failed.length > 0 && section('failed', 'Ended with failures in the last day', cluster.failures.more > 0 && h('span', { class: 'soft' }, `${count(cluster.failures.more)} older ones are not listed`), jobTable('Failed jobs', failed)),
    words().length ? searchEnded() : ended(),
  ]
}

// endedAt returns the finished jobs of a member, the latest first, and their feed.
function endedAt(m, every) {
  const asked = feed(`ended ${m.id}`, '/v1/jobs?home=' + encodeURIComponent(m.id), { every, mark: cluster.jobs.filter(j => j.key.startsWith(m.id + '/')).length })
  return { m, asked, jobs: (asked.value?.jobs || []).filter(j => j.ended).reverse().map(j => ofHome(j, m.name)) }
}

function ended() {
  const homes = cluster.members.filter(alive), at = homes.find(m => m.id === home) || cluster.self, { asked, jobs } = endedAt(at, endedEvery)
  return section('ended', 'Ended', h('label', { class: 'soft' }, 'at ', h('select', { 'data-keep': '', 'data-key': homes.map(m => m.id).join(), onchange: e => { home = e.target.value; repaint() } },
    homes.map(m => h('option', { value: m.id, selected: m.id === at.id }, plain(m.name))))),
  jobs.length ? jobTable('Ended jobs', jobs) : note(asked.error ? plain(asked.error.message) : asked.value ? plain(`${at.name} has no finished jobs on record.`) : 'Loading …'))
}

// searchEnded applies the filter to the finished jobs of all nodes. Their lists can be long, so in a large cluster it asks only some: first those that the filter names.
function searchEnded() {
  const isNamed = m => words().some(word => [m.givenName, m.id].some(name => name.toLowerCase() === word.split('/')[0]))
  const rank = m => isNamed(m) ? 0 : m.self || m.id === home ? 1 : 2, homes = cluster.members.filter(alive).sort((a, b) => rank(a) - rank(b))
  const lists = homes.slice(0, mostWatched).map((m, k) => endedAt(m, endedEvery * (k < mostOften ? 1 : 6)))
  const found = lists.flatMap(l => l.jobs.filter(ofJob)).sort((a, b) => new Date(b.ended) - new Date(a.ended))
  const unsearched = cluster.members.filter(m => !lists.some(l => l.m === m && !l.asked.error)), isLoading = lists.some(l => !l.asked.value && !l.asked.error)
  return section('ended', 'Ended', null, found.length ? jobTable('Ended jobs', found) : note(isLoading ? 'Searching …' : 'No finished job matches the filter.'),
    unsearched.length > 0 && note(plain(`The jobs of ${listed(unsearched.map(m => m.name), 3)} were not searched.`), homes.length > mostWatched && ' Add the name of a node to the filter to search it.'))
}
