// The filter in the header: a job or node is shown if each word is a part of something that is known of it.
import { repaint } from './ask.js'
import { called, condition, isScheduled, unrepaired } from './cluster.js'

export const find = document.getElementById('find')

export const words = () => find.value.toLowerCase().split(/\s+/).filter(Boolean)

// The words user=NAME and tenant=PATH are exact, but for the tenants below PATH: ops is not devops.
function fits(word, texts) {
  if (/^(user|tenant)=./.test(word)) return texts.some(t => t === word || t.startsWith(word + '/'))
  return texts.some(t => t.replace(/^(user|tenant)=/, '').includes(word))
}

function found(wanted, texts) {
  if (!wanted.length) return true
  const all = texts().filter(Boolean).map(t => String(t).toLowerCase())
  return wanted.every(word => fits(word, all))
}

const owners = of => [of.user && `user=${of.user}`, of.tenant && `tenant=${of.tenant}`]

// The random part of the ID of a job or run counts only in a word that has the form of such an ID.
const ofJobID = (j, word) => word.includes('/') && j.id?.toLowerCase().endsWith(word) || word.startsWith('run-') && j.run?.startsWith(word)

// ofJob also takes a row of usage, which has only an owner.
export const ofJob = j => found(words().filter(word => !ofJobID(j, word)), () => [j.title, j.runs, j.id && called(j), isScheduled(j) ? 'scheduled' : j.state, ...owners(j),
  unrepaired(j) && 'failed', (j.waits || j.paused) && 'waits', j.lost && 'gone'])

// An ID is random, so any two letters are somewhere in some: it is found whole or by its end, as the verbs find it.
const ofID = (m, word) => word.length >= 6 && m.id.toLowerCase().endsWith(word)

// ofNode also finds a node by the jobs that it is known to run, if they are passed.
export const ofNode = (m, jobs = []) => found(words().filter(word => !ofID(m, word)), () => [m.name, m.state, condition(m), m.os, m.arch,
  ...Object.entries(m.labels || {}).map(([k, v]) => `${k}=${v}`), ...m.has || [], ...jobs.flatMap(j => [j.title, ...owners(j)])])

// toggle makes a word the filter, or clears the filter if it is that word.
export function toggle(word) {
  find.value = find.value === word ? '' : word
  repaint()
}
