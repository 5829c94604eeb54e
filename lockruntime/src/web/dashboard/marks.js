// The list of interrupted attempts, which is only read when somebody asks for it.
const OLD_MARKS_MS = 60000, MOST_MARKS = 1000;
let marks = null, marksAt = null, marksAskedAt = null, marksFailure = '', marksFailedAt = null, isReadingMarks = false;
// The marks that were read before Redis lost its declaration, by key. This may be their last copy.
const lostMarks = new Map();

// `moment` is a time at which Redis was undeclared.
function keepLostMarks(moment) {
  if (!marks || marks.undeclared || marks.precedesLoss || moment[0] < marksAt[0]) return;
  marks.precedesLoss = true;
  for (const mark of marks.keys) lostMarks.set(mark.key, { ...mark, isLost: true });
  renderMarks();
}

async function readMarks() {
  if (isReadingMarks) return;
  isReadingMarks = true;
  renderAges();
  const asked = marksAskedAt = now();
  let read = null, failed = '';
  try {
    // The server may have to wait for its turn to scan.
    read = await request('interrupted', TIMEOUT_MS * 50);
    read.keys.sort((a, b) => a.expiresAt.localeCompare(b.expiresAt) || byKey(a, b));
  } catch (error) {
    failed = error.message;
  }
  // A late reply must not open a list that was closed meanwhile.
  if (marksAskedAt !== asked) return;
  // After a failure, the earlier list stays, because the backend may come back without it.
  if (failed) marksFailedAt = now();
  else {
    if (read.undeclared) keepLostMarks(asked);
    marks = read;
    marksAt = asked;
  }
  marksFailure = failed;
  isReadingMarks = false;
  renderMarks();
  renderAges();
}

function forgetMarks() {
  marks = marksAskedAt = null;
  marksFailure = '';
  isReadingMarks = false;
  renderMarks();
}

function closeMarks() {
  $('read').focus();
  forgetMarks();
  renderAges();
}

// A line break inside `--not-done` would leave a line that starts with "done".
function createCommand(command) {
  return element('code', '', ...command.split(/( --[a-z-]+)/).map((part, index) =>
    index % 2 ? element('span', '', ' ', element('span', 'option', part.slice(1))) : part));
}

// The server's label keeps a value with a `|` or an invisible character apart from the others.
function displayValues({ values, valuesLabel }) {
  const isPlain = values && !valuesLabel.includes("$'") && !values.some(value => /^ | $|\|/.test(value));
  return isPlain ? values.join(' | ') : valuesLabel;
}

function createMark(mark) {
  const line = element('tr', '', ...cells('', 'started', 'expires', 'if it was done', "if it wasn't, and never will be"));
  const [values, started, expires, done, notDone] = line.children;
  values.append(element('div', 'key', displayValues(mark)), element('div', 'key faint', displayKey(mark)));
  fill([started, expires], [[mark.startedAt || 'unknown', 'number'], [mark.neverExpires ? 'never' : mark.expiresAt, 'number']]);
  if (mark.isLost) {
    // `resolve` needs the mark, so its commands would fail.
    values.append(element('div', 'bad', 'read before the loss'));
    fill([expires, done, notDone], [['–'], ['–'], ['–']]);
  } else {
    done.append(createCommand(mark.commands.done));
    notDone.append(createCommand(mark.commands.notDone));
  }
  return line;
}

function renderMarks() {
  const current = marks && !marks.precedesLoss ? marks.keys : [], currentKeys = new Set(current.map(mark => mark.key));
  const lost = marks ? [...lostMarks.values()].filter(mark => !currentKeys.has(mark.key)) : [];
  const all = [...lost, ...current], shown = all.filter(readFilter()).slice(0, MOST_MARKS);
  sync($('markrows'), shown, mark => (mark.isLost ? 'lost' : mark.expiresAt) + mark.key, createMark, () => {});
  set($('lostmarks'), lost.length ? 'Interrupted before the loss, with an unknown outcome: ' + lost.length
    + '. This page may have the last copy of their keys, so copy them before you reload it.' : '');
  $('markadvice').hidden = current.length === 0;
  sync($('markgaps'), marks?.gaps || [], gap => gap, gap => element('li', '', gap), () => {});
  $('marks').hidden = shown.length === 0;
  set($('markselsewhere'), describeElsewhere('Interrupted attempts', marks));
  set($('markmore'), shown.length < all.length ? shown.length + ' of ' + all.length + ' are shown; change the filter to see others.' : '');
}

function renderMarksAge() {
  const count = marks && marks.keys.length + ' interrupted' + (marks.undeclared ? ' on this undeclared server' : '') + ', read ' + ago(marksAt)
    + ". An attempt that still has its lease isn't listed, even if its process has died."
    + (marks.gaps.length ? ' The list is incomplete:' : '');
  const failure = marksFailure && 'failed to read the list ' + ago(marksFailedAt) + ': ' + marksFailure
    + (marks ? '. This one was read ' + ago(marksAt) + '.' : '');
  if (isReadingMarks) set($('markstate'), 'reading…', 'faint');
  else if (marksFailure) set($('markstate'), failure, 'bad');
  else set($('markstate'), count || '', marks?.gaps.length ? 'bad' : 'faint');
  $('close').hidden = !marks && !marksFailure && !isReadingMarks;
  $('marklist').classList.toggle('old', Boolean(marks) && (Boolean(marksFailure) || since(marksAt) > OLD_MARKS_MS));
}
