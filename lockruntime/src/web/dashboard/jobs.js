// The table of jobs. The server has sorted them, with those that need attention first.
const OLD_JOBS_MS = 20000;
let jobs = null, jobsAt = null, jobsFailure = '';

async function pollJobs() {
  const asked = now(), system = $('system').textContent;
  let update = {};
  try {
    // A read passes over all results, which can take long.
    update = await request('jobs', TIMEOUT_MS * 50);
  } catch (error) {
    update.error = error.message;
  }
  await untilUnpressed();
  // The reply may be from a server with the settings before.
  if (system && system !== $('system').textContent) return;
  jobsFailure = update.error || '';
  if (update.list) {
    jobs = update.list;
    jobs.jobs.forEach((job, index) => { job.runCommand = jobs.runCommands[index]; });
    jobsAt = asked.map(clock => clock - Math.max(0, update.ageMs - since(asked)));
  }
  renderJobs();
}

function forgetJobs() {
  jobs = null;
  jobsFailure = '';
  renderJobs();
}

// Measured on the server's clock, because the browser's may be wrong.
function distanceTo(date) {
  const ms = Date.parse(date) - Date.parse(jobs.readAt) - since(jobsAt);
  return ms > 0 ? 'in ' + wholeTime(ms) : wholeTime(-ms) + ' ago';
}

function createJob(job) {
  const button = element('button', 'key', displayKey(job));
  const line = element('tr', 'job', element('td', '', button),
    ...cells('', 'attempt', 'started', 'host', 'last success', 'next due', 'schedule'));
  const cell = element('td', '', element('p', 'times'), element('p', '', 'To run it now, with your LOCK_URL: ', createCommand(job.runCommand)));
  const detail = element('tr', 'detail', cell);
  line.dataset.job = job.key;
  cell.colSpan = 8;
  detail.hidden = true;
  button.setAttribute('aria-expanded', 'false');
  button.onclick = () => {
    detail.hidden = !detail.hidden;
    button.setAttribute('aria-expanded', !detail.hidden);
  };
  return element('tbody', '', line, detail);
}

function updateJob(row, job) {
  const style = job.needsAttention ? 'bad' : ['running', 'succeeded'].includes(job.state) ? 'good' : 'faint';
  const attempt = job.attempt ? job.attempt + (job.maxAttempts ? ' of ' + job.maxAttempts : '') : '–';
  const when = (date, none) => [date ? distanceTo(date) : none, 'number'];
  fill([...row.firstChild.children].slice(1), [
    [job.summary, style], [attempt, 'number'], when(job.startedAt, '–'), [job.host || '–', 'words'],
    when(job.lastSuccessAt, 'none'), when(job.nextDueAt, '–'), [job.schedule, 'words'],
  ]);
  const times = [['Due', job.dueAt], ['Started', job.startedAt], ['Ended', job.endedAt], ['Next attempt', job.retryAt],
    ['Last success', job.lastSuccessAt], ['Next due', job.nextDueAt]];
  set(row.querySelector('.times'), times.filter(([, date]) => date).map(entry => entry.join(' ')).join('\n'));
}

function renderJobs() {
  const all = jobs?.jobs || [], gaps = jobs?.gaps || [], matches = readFilter();
  sync($('jobrows'), all, job => job.key, createJob, (row, job) => {
    row.hidden = !matches(job);
    updateJob(row, job);
  });
  sync($('jobgaps'), gaps, gap => gap, gap => element('li', '', gap), () => {});
  const shown = all.filter(matches).length, failing = all.filter(job => job.needsAttention).length;
  $('jobrows').hidden = shown === 0;
  set($('jobmore'), shown < all.length ? 'The filter hides ' + (all.length - shown) + ' of them.' : '');
  set($('jobfaults'), failing ? failing + (failing === 1 ? ' job needs' : ' jobs need') + ' attention' : '');
  renderJobsAge();
}

function renderJobsAge() {
  const isIncomplete = Boolean(jobs?.gaps.length);
  // Most services have no jobs, and their page already has a banner in an outage.
  $('jobs').hidden = !jobs?.jobs.length && !((jobsFailure || isIncomplete) && $('problem').hidden);
  const isOld = Boolean(jobsFailure) || Boolean(jobs) && since(jobsAt) > OLD_JOBS_MS;
  const read = jobs && (isIncomplete ? 'at least ' : '') + jobs.jobs.length + ', read ' + ago(jobsAt);
  const problem = jobsFailure ? "The jobs can't be read: " + jobsFailure : isIncomplete && 'The list is incomplete:';
  set($('jobstate'), [read, problem].filter(Boolean).join('. '), problem ? 'bad' : 'faint');
  for (const part of [$('jobrows'), $('jobfaults')]) part.classList.toggle('old', isOld);
}
