// The first view: trouble, jobs, what runs where, what waits, and the tenants.
import { chart } from './chart.js'
import { alive, be, cluster, mostInDetail } from './cluster.js'
import { h, link, name, note, section, table } from './dom.js'
import { ofJob, ofNode, words } from './filter.js'
import { blindSpots, jobTable } from './jobs.js'
import { steals } from './steals.js'
import { strips } from './strips.js'
import { tenantButtons, usage } from './tenants.js'
import { troubleRows, troubles, troubleTable } from './trouble.js'
import { count, many, plain, sum } from './words.js'

const mostJobs = 8, mostWaits = 6

export function nowView() {
  const { jobs, members } = cluster, some = jobs.filter(ofJob), nodes = members.filter(m => ofNode(m)), shown = nodes.length ? nodes : members
  const kinds = troubles(), worst = kinds.filter(kind => kind.headline).slice(0, 2).map(kind => kind.headline(kind.all.length)), unseen = blindSpots()
  const up = members.filter(m => m.busy !== null), busy = sum(up, m => m.busy), cores = sum(up, m => m.cores), waiting = sum(jobs, j => j.waiting)
  const work = `${count(busy)} of ${many(cores, 'core')}`, are = be(cores === 1 ? 1 : busy)
  const running = sum(jobs, j => j.running), sharesCores = busy > 0 && running > busy && up.length === members.length
  const untold = members.filter(m => alive(m) && m.busy === null).length, sure = cluster.feeds.failures.at > 0 && !unseen && !worst.length && !cluster.failures.lost.length
  return [
    h('h1', null, worst.length ? worst.join(', and ') : `${work} ${are} busy`, '.'),
    h('p', { class: 'lead' }, worst.length > 0 && [h('strong', null, work), `${members.every(alive) ? '' : ' of the others'} ${are} busy. `],
      sharesCores && `${many(running, 'task')} ${cluster.stale ? 'shared' : 'share'} ${busy === 1 ? 'it' : 'them'}. `,
      cluster.feeds.work.at > 0 && [waiting ? h('strong', null, many(waiting, 'task')) : 'Nothing', cluster.stale ? ' waited. ' : waiting > 1 ? ' wait. ' : ' waits. '],
      untold > 0 && `The load of ${many(untold, 'node')} is unknown. `, sure && 'Nothing failed and no node was lost in the last day.'),
    troubleTable('Problems in the last day', troubleRows(kinds)), unseen,
    cluster.feeds.work.at > 0 && section('open', 'Jobs', tenantButtons(), some.length ? jobTable('Jobs', some.slice(0, mostJobs)) : words().length ? note('No job in progress matches the filter. ', h('a', { href: link(['jobs']) }, 'Search the finished jobs')) : note('No job is in progress.'),
      some.length > mostJobs && h('p', { class: 'more' }, h('a', { href: link(['jobs']) }, `${count(some.length - mostJobs)} more`))),
    members.length > 1 && steals(shown),
    shown.length > mostInDetail ? strips(shown) : chart(shown),
    h('div', { class: 'two', 'data-key': 'two' }, waits(some), usage()),
  ]
}

function waits(jobs) {
  const free = cluster.members.some(m => m.busy !== null && !m.cordoned && m.busy < m.cores), all = jobs.filter(j => j.waiting > 0)
  const why = j => j.lost ? `its home node ${j.home} ${j.lost}` : j.paused || j.waits || j.next_waits || (free ? 'nodes with free cores are about to start them' : 'all available cores are busy')
  const row = j => h('tr', null, h('td', { class: 'num' }, count(j.waiting)), h('th', { scope: 'row' }, h('a', { href: link(['job', j.key]) }, name(j.title))), h('td', null, plain(why(j))))
  return section('waits', 'Waiting tasks', null, all.length ? table('What waits', ['Tasks', 'Job', 'Why'], all.slice(0, mostWaits).map(row), { unseen: true }) : note('No task is waiting.'),
    all.length > mostWaits && note(`and tasks of ${many(all.length - mostWaits, 'more job')}`))
}
