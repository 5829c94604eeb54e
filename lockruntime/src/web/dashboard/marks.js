// The list of interrupted attempts, which is only read when somebody asks for it.
const OLD_MARKS_MS = 60000, MOST_MARKS = 1000;
let marks = null, marksAt = null, marksAskedAt = null, marksFailure = '', isReadingMarks = false;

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
  marks = read;
  marksAt = failed ? now() : asked;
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

function createMark(mark) {
  const line = element('tr', '', ...cells('', 'started', 'expires', 'if it was done', "if it wasn't, and never will be"));
  const [values, started, expires, done, notDone] = line.children;
  values.append(element('div', 'key', mark.valuesLabel), element('div', 'key faint', mark.label));
  fill([started, expires], [[mark.startedAt || 'unknown', 'number'], [mark.neverExpires ? 'never' : mark.expiresAt, 'number']]);
  done.append(createCommand(mark.commands.done));
  notDone.append(createCommand(mark.commands.notDone));
  return line;
}

function renderMarks() {
  const all = marks?.keys || [], shown = all.filter(readFilter()).slice(0, MOST_MARKS);
  sync($('markrows'), shown, mark => mark.expiresAt + mark.key, createMark, () => {});
  sync($('markgaps'), marks?.gaps || [], gap => gap, gap => element('li', '', gap), () => {});
  $('marks').hidden = shown.length === 0;
  set($('markselsewhere'), describeElsewhere('Interrupted attempts', marks));
  set($('markmore'), shown.length < all.length ? shown.length + ' of ' + all.length + ' are shown; change the filter to see others.' : '');
}

function renderMarksAge() {
  const count = marks && marks.keys.length + ' interrupted, read ' + ago(marksAt)
    + ". An attempt that still has its lease isn't listed, even if its process has died."
    + (marks.gaps.length ? ' The list is incomplete:' : '');
  if (isReadingMarks) set($('markstate'), 'reading…', 'faint');
  else if (marksFailure) set($('markstate'), 'failed to read the list ' + ago(marksAt) + ': ' + marksFailure, 'bad');
  else set($('markstate'), count || '', marks?.gaps.length ? 'bad' : 'faint');
  $('close').hidden = !marks && !marksFailure && !isReadingMarks;
  $('marklist').classList.toggle('old', Boolean(marks) && since(marksAt) > OLD_MARKS_MS);
}
