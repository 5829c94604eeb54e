//! The reference that `--help` adds for the commands that inspect locks.

pub(super) const LS: &str = "\
The pattern matches a whole key, with or without its escapes: '*urn:bank:55' finds
payout:urn%3Abank%3A55. With --json, `values` has a key's parts without their escapes.

A key with spaces or invisible characters is quoted for a shell. AGE is that of the oldest holder,
among at most 1,000. A lock is `broken` if its key has a value that isn't a lock, which blocks calls.

With --interrupted, each mark comes with its start time, its key's decoded values, and the two
commands that resolve it. The start is by the attempt's own clock, and unknown if the mark has
none, as with `record`. With --json, each entry of `keys` has `key`, `values` (null if
the key was shortened), `startedAt`, `remainingMs`, `expiresAt` (the time for --expires, also if
`neverExpires` is true), and `commands` with `done` and `notDone`. `label` and `valuesLabel` are the
key and its values for display.

Exit code 1 also means that the list is incomplete, and `gaps` in the JSON says what is missing. A
cluster's list can also miss a slot that is moving, without a gap or code 1.

With --database, this also lists the transactions that hold or wait for a key. It only reads, and
never prints the text of a query.
  - A key is shown as `(new key)` until its row first commits. The pattern, --app and --env don't
    filter those, so they may belong to another service. `show` finds such a key by its name.
  - Every transaction is listed that holds both an advisory lock and a lock on lockruntime.commits,
    with those that wait for it or block it. Your own advisory locks in it look like new keys.
  - Behind a pooler, CLIENT is the pooler's address.
  - A call with `transaction` queues in the lock backend, and not in PostgreSQL.
  - Exit code 1 also means that the database was unreachable, or that a table lock blocks reads.

With --json, each entry of `transactions` has `pid`, `application`, `user`, `clientAddress`,
`state`, `openMs`, `stateMs` (the time in that state, or waiting), `holds` (a list of keys) and
`waits` (null, or the `key` and its holder's `pid`). Unreadable values are null. While the table is
blocked, `tableLock` has the number of `waiting` transactions and a list of `blockers`, each with
`pid`, `application`, `user`, `granted` and `waitsFor` (a list of pids).";

pub(super) const RESULTS: &str = "\
The results are printed as they are read, in no order, so memory doesn't grow with their number. You
can paste each key into `show`, `resolve` and `forget`. The pattern matches a key with or without
its escapes. Marks aren't results, so list those with `ls --interrupted`.

STARTED is only known for once = \"forever\". It is when the attempt got its lock, and is computed
from the remaining TTL and this machine's clock. A result of `record` has none, unless it was stored
without the fingerprint `unknown`, in which case it is the time of that command.

With --database, this also lists the results and claims of `within` and `transaction`. A key that has
a result in both places, as `transaction` can leave it, is listed and counted twice.

PostgreSQL as a backend only keeps the names of the results that it has stored since migration 6, and
of keys that were used recently. The others can't be listed, or assigned to an app and env, so they
are counted as unnamed. `show` still finds each of them by its key.

Exit code 1 also means that the list is incomplete, and `gaps` in the JSON says why. On Redis, a scan
can also repeat a key while the server resizes its tables, and miss a cluster's slot that is moving.

With --json, the output has `results`, with one entry on each line, and then `count`, `unnamed` and
`gaps`. An entry has `key`, the key's decoded `values` (null if it was shortened), `storedIn`
(backend or database), `function` (or null), `hasFingerprint`, `hasValue`, `claimed`, `startedAt`
(or null), `remainingMs`, `expiresAt` and `neverExpires`. With --values, it also has `value`, unless
none is stored.

Examples:
  lockctl results --count
  lockctl results 'invoice:*' --values --json | jq -r '.results[] | select(.value.user == 7) | .key'";

pub(super) const JOBS: &str = "\
Jobs that have failed or are overdue come first. A job is listed once an instance has started it,
and until you forget it. `show KEY` has all of its status, and errors are in the log of its host.

STATE describes the latest run. `not renewed` and `interrupted` mean that its process has died or
lost its lock. `gave up` means that it was the last attempt for its due time. `overdue` means that no
instance has started the job within two minutes of its due time, retry or request, by this
machine's clock.

`run` doesn't wait for the run. It also repeats a due time that has succeeded, and any number of
requests during a run give one more.

Exit code 1 also means that the list is incomplete. A job that has failed doesn't change the code.

With --json, the output has `jobs`, `complete`, `gaps` and `readAt`. A job has `key`, `schedule`,
`state` (waiting, running, unresponsive, succeeded, failed, reachedLimit, stopped or interrupted),
`needsAttention`, `gaveUp`, `overdue`, `requested`, `attempt`, `maxAttempts`, `host`, `dueAt`,
`startedAt`, `endedAt`, `lastSuccessAt`, `retryAt` and `nextDueAt`. Unknown values are null. `label`
and `summary` are its key and its state for display.

Examples:
  lockctl jobs
  lockctl jobs run job:report
  lockctl jobs --json | jq -r '.jobs[] | select(.needsAttention) | .key'";

pub(super) const SHOW: &str = "\
With --json, `job` is the status of a scheduled job as in `jobs --help`. Other keys don't have it.

With --json, `result` describes a stored result or claim as in `results --help`. It is null if there
is none, or if it couldn't be read, which only fails the command with --value.

With --database and --json, `transactions` and `tableLock` are as in `ls --help`, and `claimed` is
true if a claim has committed without a result. The other fields only describe the lock backend, so
`state` is \"unknown\" on none://.

Exit code 3: the lock has no holder and no waiters. With --database, 1 also means that the backend
has neither and the transactions couldn't be read, or that a table lock hides the stored result.";

pub(super) const DOCTOR: &str = "\
With --database, it also checks that this database has all migrations or within.sql, and warns if a
row expired more than three days ago. On postgres://, it checks both without --database.

If the URL of PostgreSQL has several hosts, it asks each one, and reports a second primary, a server
of another cluster, and a host that doesn't answer.

It only sees the server that a host name leads to now. A running manager of one Redis or a quorum
looks its names up every 10 s. If the answer lacks the address of its connection, it compares the
servers' INFO, and repeats that with a backoff of up to a minute. If two masters have different ids,
it also writes a short-lived key to its own, because a sharded service's addresses share their data.
If its master refuses that key, it only warns if the replication ids show a promoted replica. It
logs nothing for the same server or a replica, and only at `debug` if it can't compare them, as
without +info. Its finding in `health` ends when the name is corrected, when the other server has
become a replica, or after three failed comparisons in a row.

Exit code 4: there is a problem, or something couldn't be checked.";

pub(super) const INIT: &str = "\
A new Redis looks exactly like one that has lost its data. So on one Redis and on Sentinel, calls
with on_interrupted = \"refuse\" or on_mark = \"refuse\" only start once you have declared the
server for their app and env. Plain locks and other backends need no declaration.

Run it now if your service has never made a real payment in this environment, or if this server
still has all of its results and marks, as in an upgrade.

Otherwise, first bring those back with `copy` and `record`, by the steps under \"Redis has lost its
data\" in the manual's page Recovery. After this command, a retry whose result is still missing
pays again. Never put it into a script that starts or deploys your service, because it would hide
every loss.

It waits for the replicas, and running instances go on at once. With --json, `server` is null on a
backend that needs no declaration.";

pub(super) const RETIRE: &str = "\
Any server that was ever declared lets payments start. So when you move to another server, app or
env, retire the old one, or an instance that is rolled back to it pays again. Run this with the old
URL before the last `copy`, and `init` with the new one after it.

It waits for the replicas, and for one more second. After that, no call with \"refuse\" starts
there, while those that are running finish. Results, marks and plain locks stay, and `init` undoes
it. It also works on a server whose memory is full. The JSON is that of `init`.

PostgreSQL, a cluster and a quorum have no declaration, so there this command fails with code 2.";

pub(super) const SWEEP: &str = "\
You can run this beside your service, because it commits every 1,000 rows, and skips rows that a
call has locked.";

pub(super) const SERVE: &str = "\
The page asks for the locks once a second. After three seconds without an answer, or after an error,
it dims them and says why. If five scans in a row are slow, as beside millions of Redis keys, each
is followed by a pause that is nine times as long, but at most 5 s. A scan that fails causes none.

The filter takes a part of a key, or a pattern for all of it, as `ls` does. It also searches the
decoded values of keys.";
