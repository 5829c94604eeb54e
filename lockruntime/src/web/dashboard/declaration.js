// What the page says while Redis isn't declared: a note if the server may be new, and a banner if
// its declaration was there before.

// The page outlives a restart of its server, which forgets this.
let declaredAt = null;

// Messages put commands between backticks.
function setWithCode(node, text) {
  if (node.source === text) return;
  node.source = text;
  node.replaceChildren(...clean(text).split(/`([^`]*)`/).map((part, index) => index % 2 ? element('code', '', part) : part));
}

function renderDeclaration() {
  const { note, missingSince } = list?.declaration || {};
  declaredAt = list?.declaration.declaredAt || declaredAt;
  const isLost = Boolean(note && declaredAt);
  $('loss').hidden = !isLost;
  $('undeclared').hidden = !note || isLost;
  set($('losstime'), isLost ? 'between ' + declaredAt + ' and ' + missingSince : '');
  setWithCode($('note'), note || '');
}
