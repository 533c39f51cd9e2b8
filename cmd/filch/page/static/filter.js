// The filter in the header: a job or node is shown if each word is a part of something that is known of it.
import { repaint } from './ask.js'
import { condition } from './cluster.js'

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

export const ofJob = j => found(words(), () => [j.title, j.runs, j.home, j.state, ...owners(j), j.failed && 'failed', (j.waits || j.paused) && 'waits', j.lost && 'gone'])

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
