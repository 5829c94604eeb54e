// The page polls, and keeps two rules:
// 1. Whatever it has read carries the time of that reading, and a timer dims it once it is old. So
//    no failure, not even one that we can't see, makes old data look live.
// 2. An update changes elements in place, and each element belongs to one key or one owner for its
//    whole life. So it keeps the focus, the selection and the scrolling, and a button never comes
//    to mean another holder.
const POLL_MS = 1000, OLD_MS = 3000, TIMEOUT_MS = 6000, UNBROKEN_KEY = 24;
const BOUNDS = [10, 100, 1000, 10000, 60000, 600000, Infinity];
const BOUND_NAMES = ['< 10 ms', '< 100 ms', '< 1 s', '< 10 s', '< 1 min', '< 10 min', 'longer'];
const base = location.pathname.replace(/\/?$/, '/');
const $ = id => document.getElementById(id);

// The server's last answer, the last list of locks and when it was read, and why there is no newer.
let about = {}, list = null, listedAt = null, failure = '';
// The last backend that the server has named, which it can't do before its first scan.
let backend = null;
// The rows whose details are open, by key.
const details = new Map();
// The locks of the table's rows, in their order.
let shownRows = [];
let pressedAt = null;

// One clock stands still while the machine sleeps, and the other can be set back.
const now = () => [performance.now(), Date.now()];
const since = ([steady, wall]) => Math.max(performance.now() - steady, Date.now() - wall);
const sleep = ms => new Promise(resolve => setTimeout(resolve, ms));

function time(ms) {
  const s = Math.floor(ms / 1000);
  if (ms < 1000) return ms + ' ms';
  if (s < 60) return (ms / 1000).toFixed(1) + ' s';
  if (s < 3600) return Math.floor(s / 60) + ' min ' + s % 60 + ' s';
  if (s < 86400) return Math.floor(s / 3600) + ' h ' + Math.floor(s % 3600 / 60) + ' min';
  return Math.floor(s / 86400) + ' d ' + Math.floor(s % 86400 / 3600) + ' h';
}

const wholeTime = ms => ms < 60000 ? Math.floor(ms / 1000) + ' s' : time(ms);
const ago = moment => wholeTime(since(moment)) + ' ago';

// Returns the body, or throws an error whose message is for the operator.
async function request(path, limitMs, options) {
  const abort = new AbortController();
  let timer = setTimeout(() => abort.abort(), limitMs), response, body;
  try {
    response = await fetch(base + path, { cache: 'no-store', redirect: 'error', signal: abort.signal, ...options });
    // A long list may take its time on a slow link.
    clearTimeout(timer);
    timer = setTimeout(() => abort.abort(), limitMs * 5);
    body = await response.text();
  } catch {
    throw new Error("no reply from the page's server");
  } finally {
    clearTimeout(timer);
  }
  const type = response.headers.get('content-type') || '';
  if (response.ok && !type.includes('html')) return type.includes('json') ? JSON.parse(body) : body;
  const status = "status " + response.status + " from the page's server or a proxy";
  throw Object.assign(new Error(type.includes('plain') && body || status), { status: response.status });
}

// A click is lost if its button moves between the press and the release.
async function untilUnpressed() {
  while (pressedAt && since(pressedAt) < 2000) await sleep(50);
}

// ---- The list of locks

const processOf = holder => (holder.process || '?') + ' (' + holder.pid + ')';
const collator = new Intl.Collator('en', { numeric: true });
const byKey = (a, b) => collator.compare(a.key, b.key) || (a.key < b.key ? -1 : 1);
const nameOf = holder => holder ? holder.host + ' · ' + processOf(holder) : '–';

// The server's label is quoted for a shell, but a page can show a key as it is. Only a key that could
// look like another keeps the form `$'…'`, which the label has if a character is invisible.
function displayKey({ key, label }) {
  if (label.startsWith("$'")) return label;
  return /^ | $|^\$'/.test(key) ? "$'" + key.replace(/[\\']/g, '\\$&') + "'" : key;
}

// Whether the characters of a text fit those of a pattern with `*` and `?`. This only ever returns
// to the last star. A regular expression would return to each of them, which can take hours.
function fitsPattern(pattern, text) {
  let inPattern = 0, inText = 0, star = -1, starEnd = 0;
  while (inText < text.length) {
    if (pattern[inPattern] === '*') {
      star = inPattern++;
      starEnd = inText;
    } else if (pattern[inPattern] === '?' || pattern[inPattern] === text[inText]) {
      inPattern++;
      inText++;
    } else if (star >= 0) {
      inPattern = star + 1;
      inText = ++starEnd;
    } else return false;
  }
  return pattern.slice(inPattern).every(sign => sign === '*');
}

// The filter is a part of a key, or a pattern for all of it, as in `lockctl ls`.
function readFilter() {
  const text = $('filter').value.trim().toLowerCase(), pattern = [...text];
  const fits = name => name.toLowerCase().includes(text) || fitsPattern(pattern, [...name.toLowerCase()]);
  return ({ key, label, values }) => [key, label, ...values ? [values.join(':'), ...values] : []].some(fits);
}

// The state of a lock, its style, and its urgency.
function stateOf({ state, held, shared, waiting, waitsMs }) {
  if (state === 'absent') return [list.gaps.length ? 'unknown' : 'free', 'faint', 5];
  if (state === 'broken') return ['broken', 'bad', 0];
  if (state === 'free') return ['free, others wait', 'warning', 3];
  if (shared?.overdue) return [shared.overdue + ' of ' + shared.holders + ' not renewed', 'bad', 1];
  if (held.renewed === false) return ['not renewed', 'bad', 1];
  if (held.holder?.endless) return ['held', 'good', 5];
  if (held.ageMs > about.stuckMs) return ['held for a long time', 'warning', 2];
  if (Math.max(0, ...waitsMs) > about.stuckMs) return ['long wait', 'warning', 2];
  if (held.sharing && !shared?.complete) return ['held, not all holders read', 'warning', 3];
  return ['held', 'good', waiting ? 4 : 5];
}

function createRow({ key, label, values }) {
  const button = element('button', 'key', displayKey({ key, label }));
  const line = element('tr', 'lock', element('td', '', button),
    ...cells('', 'held for', 'lease left', 'waiters', 'holder', 'function', 'fencing token'));
  const row = element('tbody', '', line);
  line.dataset.key = key;
  // The other columns wrap first, because a key of the usual length is misread if it breaks in its id.
  button.style.minWidth = 'calc(' + Math.min(button.textContent.length, UNBROKEN_KEY) + 'ch + .7rem)';
  button.setAttribute('aria-expanded', 'false');
  button.onclick = () => {
    const opens = row.classList.toggle('open');
    button.setAttribute('aria-expanded', opens);
    if (opens) openDetails({ key, label, values }, row);
    else {
      details.get(key).line.remove();
      details.delete(key);
    }
    renderLocks();
  };
  return row;
}

function updateRow(row, lock) {
  const [word, style] = stateOf(lock), { held, shared, broken } = lock;
  const left = held ? held.remainingMs : broken?.remainingMs;
  const holder = held?.sharing ? null : held?.holder;
  const several = held?.sharing && (shared ? shared.holders + ' sharing' : 'shared') + ' (' + held.sharing + ')';
  fill([...row.firstChild.children].slice(1), [
    [word, style + ' state'], [held ? time(held.ageMs) : '–', 'number'], [left == null ? '–' : time(left), 'number'],
    [lock.waiting || '–', lock.waiting ? 'number warning' : 'number faint'],
    [broken?.what || several || nameOf(holder), 'words'], [holder?.function || '–', 'words'],
    [held && !several ? held.fencingToken : '–', 'number faint'],
  ]);
}

function bars(place, times) {
  const counts = BOUNDS.map(() => 0);
  for (const ms of times || []) counts[BOUNDS.findIndex(bound => ms < bound)]++;
  const most = Math.max(1, ...counts);
  const create = index => element('div', 'bar',
    element('span', '', BOUND_NAMES[index]), element('span', '', element('i')), element('span'));
  sync(place, counts.keys(), index => index, create, (bar, index) => {
    bar.querySelector('i').style.width = 100 * counts[index] / most + '%';
    set(bar.lastChild, times ? counts[index] : '?');
  });
}

// Faults come first, and then locks that somebody waits for. A leader's standbys wait by design.
function rankOf(lock) {
  const [, style, urgency] = stateOf(lock);
  const blocks = lock.waiting > 0 && !lock.held?.holder?.endless;
  return [style === 'bad' ? urgency : 2, blocks ? 0 : 1, urgency, lock.waiting ? 0 : 1];
}

// An open row keeps its place in any state, and outlives its lock, because somebody is reading it.
// `before` is the last order, and `closed` the new order of the other rows.
function insertOpenRows(closed, before) {
  const rows = [...closed];
  before.forEach((lock, place) => {
    if (details.has(lock.key)) rows.splice(place, 0, lock);
  });
  return rows;
}

function orderRows(locks, matches) {
  const ranked = locks.filter(lock => !details.has(lock.key)).map(lock => ({ lock, rank: rankOf(lock) }));
  // Each age is read at another moment, so an order by age would change with every update.
  ranked.sort((a, b) => a.rank.map((part, index) => part - b.rank[index]).find(Boolean) || byKey(a.lock, b.lock));
  const closed = ranked.map(({ lock }) => lock);
  const before = shownRows.map(({ key, label, values }) =>
    details.has(key) && locks.find(lock => lock.key === key) || { key, label, values, state: 'absent' });
  // The reader only sees the rows that match the filter, so an open row keeps its place among those.
  const visible = insertOpenRows(closed.filter(matches), before.filter(matches));
  return insertOpenRows(closed, before).map(lock => matches(lock) ? visible.shift() : lock);
}

// A row with a fault can be out of view, because it is open, or the filter hides it.
function countFaults(locks) {
  const faulty = locks.filter(lock => stateOf(lock)[1] === 'bad');
  const broken = faulty.filter(lock => lock.state === 'broken').length;
  const counts = [[faulty.length - broken, 'not renewed'], [broken, 'broken']];
  return counts.filter(([count]) => count > 0).map(count => count.join(' ')).join(', ');
}

function renderLocks() {
  const locks = list?.locks || [], held = locks.filter(lock => lock.held);
  const matches = readFilter();
  const rows = shownRows = orderRows(locks, matches);
  sync($('locks'), rows, lock => lock.key, createRow, (row, lock) => {
    row.hidden = !matches(lock);
    updateRow(row, lock);
  });
  $('none').hidden = rows.some(matches);
  set($('none'), !list ? 'Unknown: the locks have not been read yet.' : rows.length ? 'No lock matches this filter.'
    : list.gaps.length ? 'Unknown: the list is incomplete.' : 'No locks are held, and no calls are waiting.');
  set($('elsewhere'), describeElsewhere('Locks', list));
  renderDeclaration();
  set($('faults'), countFaults(locks));
  const waiting = locks.reduce((sum, lock) => sum + lock.waiting, 0), waits = locks.flatMap(lock => lock.waitsMs);
  if (list) set($('state'), (list.gaps.length ? 'at least ' : '') + held.length + ' held, ' + waiting + ' waiting');
  else if (failure) set($('state'), 'unknown');
  bars($('holds'), list && held.map(lock => lock.held.ageMs));
  bars($('waits'), list && waits);
  set($('waitsmore'), waits.length < waiting ? 'Only the ' + waits.length + ' at the front of their queues, of ' + waiting + '.' : '');
  renderGone(matches);
}

// An empty list may only mean that `lockctl serve` was given the wrong names.
function describeElsewhere(what, read) {
  if (!read?.elsewhere.length) return '';
  return [what + ' exist under another app or env. To see them, restart lockctl serve with:', ...read.elsewhere].join('\n');
}

function renderGone(matches) {
  const overdue = (list?.overdue || []).filter(matches).sort((a, b) => b.lastSeen.localeCompare(a.lastSeen) || byKey(a, b));
  const describe = gone => clean(' · ' + nameOf(gone.holder) + ' · last seen ' + gone.lastSeen);
  const create = gone => element('li', '', element('span', 'key', displayKey(gone)), describe(gone));
  $('overduecard').hidden = overdue.length === 0;
  set($('overduecount'), overdue.length);
  sync($('overdue'), overdue, gone => gone.key + gone.owner + gone.lastSeen, create, () => {});
  set($('gone'), (list ? list.overdue.length : '?') + ' gone after missed renewals');
  $('gone').disabled = overdue.length === 0;
  const pause = list?.unbrokenSince > list?.watchedSince ? ', with a break before ' + list.unbrokenSince : '';
  set($('watched'), list?.watchedSince ? '· watched since ' + list.watchedSince + pause + ', and only while a page is open'
    : '· not watched until all locks can be read');
}

// The page outlives a restart of its server, which may come back with other settings.
function forgetOtherSystem(update) {
  const isOther = ['app', 'env', 'database'].some(name => update[name] !== about[name])
    || (update.backend && backend && update.backend !== backend);
  backend = update.backend || backend;
  if (!about.app || !isOther) return;
  list = listedAt = declaredAt = null;
  lostMarks.clear();
  details.clear();
  set($('state'), 'unknown');
  renderLocks();
  forgetMarks();
  forgetJobs();
}

async function pollLocks() {
  const asked = now();
  try {
    const update = await request('locks', TIMEOUT_MS);
    await untilUnpressed();
    const names = ['app ' + update.app, 'env ' + update.env, update.backend, update.database && 'database ' + update.database];
    set($('system'), names.filter(Boolean).join(' · '));
    document.title = 'Locks · ' + update.app + ' · ' + update.env;
    forgetOtherSystem(update);
    about = update;
    failure = update.error || '';
    if (update.list) {
      list = update.list;
      listedAt = asked.map(clock => clock - update.ageMs);
      if (list.declaration.note) keepLostMarks(listedAt);
    }
  } catch (error) {
    failure = error.message;
  }
  renderLocks();
  renderAges();
}

// ---- The holders and the queue of one lock

function openDetails({ key, label, values }, row) {
  const shown = {
    key, label, values, readAt: null, failure: '',
    status: element('p'), outcome: element('p'), why: element('p', 'faint'), more: element('p', 'faint'),
    holders: table('holders', 'Host', 'Process', 'Function', 'Held for', 'Renewals', 'Owner', ''),
    queue: table('queue', 'Rank', 'Waited', 'Alive', 'Host', 'Process', 'Function'),
  };
  shown.outcome.setAttribute('role', 'alert');
  shown.holders.hidden = shown.queue.hidden = true;
  shown.body = element('div', '', element('div', 'scrolls', shown.holders), element('div', 'scrolls', shown.queue), shown.more, shown.why);
  const cell = element('td', '', shown.outcome, shown.status, shown.body);
  cell.colSpan = 8;
  cell.tabIndex = -1;
  shown.line = element('tr', 'detail', cell);
  row.append(shown.line);
  details.set(key, shown);
  renderAges();
  readDetails(shown);
}

function renewalsOf(held) {
  if (held.renewed === null) return ['unknown', 'warning'];
  const unrenewed = Math.max(0, held.leaseMs - held.remainingMs);
  return held.renewed ? ['on time', 'good state'] : ['none for ' + time(unrenewed) + ', expires in ' + time(held.remainingMs), 'bad'];
}

const callerOf = who => who ? [who.host, processOf(who), who.function || '–'].map(text => [text, 'words']) : [['?'], ['?'], ['?']];

function createHolder(shown, held) {
  const line = element('tr', '', ...cells('host', 'process', 'function', 'held for', 'renewals', 'owner', ''));
  line.title = 'since ' + held.since + ', fencing token ' + held.fencingToken;
  if (about.mayRelease && held.owner) {
    const who = held.holder;
    const name = who ? (who.function || 'a call') + ' in ' + processOf(who) + ' on ' + who.host : 'the owner ' + held.owner;
    const button = element('button', 'act', 'Force release');
    button.setAttribute('aria-label', 'Force release from ' + name);
    button.onclick = () => release(shown, held, name);
    line.lastChild.append(button);
  }
  return line;
}

async function readDetails(shown) {
  const asked = now();
  let lock;
  try {
    lock = await request('lock?key=' + encodeURIComponent(shown.key), TIMEOUT_MS);
  } catch (error) {
    shown.failure = error.message;
    return;
  }
  await untilUnpressed();
  // A later request has overtaken this one.
  if (shown.readAt && shown.readAt[0] > asked[0]) return;
  shown.readAt = asked;
  shown.failure = '';
  if (lock.state === 'broken') lock = { waiting: [], why: lock.what, isBroken: true };
  // The backend's order changes with every renewal.
  const holders = (lock.held ? [lock.held, ...lock.otherHolders] : []).sort((a, b) => a.fencingToken - b.fencingToken);
  // A restart of the server can add or remove the buttons.
  sync(shown.holders.lastChild, holders, held => held.owner + about.mayRelease, held => createHolder(shown, held), (line, held) =>
    fill(line.children, [...callerOf(held.holder), [time(held.ageMs), 'number'], renewalsOf(held), [held.owner || '–', 'faint words']]));
  const createWaiter = () => element('tr', '', ...cells('rank', 'waited', 'alive', 'host', 'process', 'function'));
  sync(shown.queue.lastChild, lock.waiting, ticket => ticket.ticket, createWaiter, (line, ticket) => fill(line.children,
    [[ticket.rank], [time(ticket.waitedMs), 'number'], ticket.alive ? ['yes', 'good'] : ['dead', 'bad'], ...callerOf(ticket.waiter)]));
  shown.holders.hidden = holders.length === 0;
  shown.queue.hidden = lock.waiting.length === 0;
  const listed = list?.locks.find(it => it.key === shown.key)?.waiting || 0, count = lock.waiting.length;
  set(shown.more, count >= 1000 && listed > count ? 'These are the first ' + count + ' of ' + listed + ' waiters.' : '');
  set(shown.why, lock.why || (holders.length ? '' : 'Nobody holds this lock.'), lock.isBroken ? 'bad' : 'faint');
  renderAges();
}

async function release(shown, held, name) {
  const question = 'Take ' + displayKey(shown) + ' from ' + clean(name) + ', which has held it since ' + held.since + '?\n\n'
    + 'The first waiter gets the lock, and may be a retry of the same work. If the holder is alive, it runs until its next renewal.';
  if (!confirm(question)) return;
  set(shown.outcome, 'Releasing from ' + name + '…', 'outcome');
  try {
    const body = JSON.stringify({ key: shown.key, owner: held.owner });
    await request('release', TIMEOUT_MS * 3, { method: 'POST', headers: { 'content-type': 'application/json' }, body });
    set(shown.outcome, 'Released from ' + name + '.', 'outcome good');
  } catch (error) {
    const verdict = error.status < 500 ? 'Not released' : 'It is unknown whether the lock was released';
    set(shown.outcome, verdict + ' from ' + name + ': ' + error.message, 'outcome bad');
  }
  await readDetails(shown);
  if (shown.line.contains(document.activeElement)) shown.outcome.scrollIntoView({ block: 'nearest' });
}

// One request at a time, because all tabs share the browser's six connections. So a row that the
// filter hides would delay those in view.
async function pollDetails() {
  for (const shown of details.values()) {
    if (!shown.line.parentNode.hidden) await readDetails(shown);
  }
}

// ---- Ages

function renderAges() {
  const isOld = Boolean(failure) || !list || since(listedAt) > OLD_MS;
  const pause = about.pauseMs > POLL_MS && 'reading them is slow, so the next update is in ' + time(about.pauseMs);
  let problem = list?.gaps.length ? 'The list is incomplete: ' + list.gaps.join('; ') : '';
  if (list && isOld) problem = 'Not live. These locks were read ' + ago(listedAt) + ': ' + (failure || pause || 'waiting for a reply') + '.';
  else if (failure) problem = "The locks can't be read: " + failure;
  set($('age'), list ? 'read ' + ago(listedAt) : '');
  set($('problem'), problem);
  $('problem').hidden = !problem;
  for (const part of document.querySelectorAll('#table, #state, #faults, #loss, #undeclared, #watch, .chart')) part.classList.toggle('old', isOld);
  for (const shown of details.values()) {
    const isStale = Boolean(shown.failure) || (shown.readAt && since(shown.readAt) > OLD_MS);
    const read = shown.readAt ? 'These details were read ' + ago(shown.readAt) : "The details can't be read";
    shown.body.classList.toggle('old', Boolean(isStale));
    if (isStale) set(shown.status, read + ': ' + (shown.failure || 'waiting for a reply'), 'bad');
    else set(shown.status, shown.readAt ? '' : 'reading…', 'faint');
  }
  renderMarksAge();
  renderJobsAge();
}

async function repeat(poll) {
  for (;;) {
    await poll().catch(console.error);
    await sleep(POLL_MS);
  }
}

function applyFilter() {
  renderLocks();
  renderMarks();
  renderJobs();
  // This survives a reload, and keeps a customer's key out of the URL.
  history.replaceState({ filter: $('filter').value }, '');
}

$('filter').value = history.state?.filter ?? '';
$('filter').oninput = applyFilter;
$('read').onclick = readMarks;
$('close').onclick = closeMarks;
$('gone').onclick = () => $('overduecard').querySelector('.scrolls').focus();
addEventListener('pointerdown', () => { pressedAt = now(); });
for (const type of ['pointerup', 'pointercancel']) addEventListener(type, () => { pressedAt = null; });
addEventListener('keydown', event => {
  if (event.key === '/' && document.activeElement !== $('filter')) { event.preventDefault(); $('filter').focus(); }
  if (event.key === 'Escape' && document.activeElement === $('filter')) { $('filter').value = ''; applyFilter(); $('filter').blur(); }
});
// The browser slows the timers of a hidden tab.
document.addEventListener('visibilitychange', renderAges);
setInterval(renderAges, 250);
renderLocks();
repeat(pollLocks);
repeat(pollDetails);
repeat(pollJobs);
