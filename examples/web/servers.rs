//! Servers for a demonstration or a test: on loopback, without passwords, and in a temporary folder.

use std::ffi::OsStr;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{env, fs};

/// Runs a server until its own input closes, which also happens if this process is killed. Then it stops the server, and removes the
/// folder unless it has read `keep`.
const SUPERVISOR: &str = r#"
folder=$1 signal=$2; shift 2
trap : INT TERM HUP
"$@" >> log 2>&1 < /dev/null & server=$!
read -r order
kill "-$signal" $server 2> /dev/null
wait $server
[ "$order" = keep ] || rm -rf "$folder"
"#;

/// A server process. Dropping it stops the server and removes its folder.
#[derive(Debug)]
pub struct Server {
    port: u16,
    folder: PathBuf,
    /// PostgreSQL and PgBouncer refuse to run as root.
    user: Option<(u32, u32)>,
    /// The signal that stops the server at once, then its program and arguments.
    line: Vec<String>,
    supervisor: Option<Child>,
}

impl Server {
    /// A PostgreSQL with an empty database. Its superuser is `postgres`. Settings look like `fsync=off`.
    ///
    /// # Errors
    /// If PostgreSQL isn't installed, or doesn't start.
    pub fn postgres(port: u16, settings: &[&str]) -> io::Result<Self> {
        let mut server = Self::new("postgres", port)?;
        let initdb = program("initdb", "postgresql")?;
        (server.make_data(&initdb)).map_err(|error| server.failed(&error.to_string()))?;
        let line = format!("-D data -h 127.0.0.1 -p {port} --unix_socket_directories=");
        let settings = settings.iter().map(|setting| format!("--{setting}"));
        let arguments = line.split(' ').map(str::to_owned).chain(settings);
        server.run("QUIT", &initdb.with_file_name("postgres"), arguments)?;
        Ok(server)
    }

    /// A Redis that saves nothing.
    ///
    /// # Errors
    /// If Redis isn't installed, or doesn't start.
    pub fn redis(port: u16) -> io::Result<Self> {
        let mut server = Self::new("redis", port)?;
        let arguments = "--bind 127.0.0.1 --appendonly yes --appendfsync always --port";
        let arguments = arguments.split(' ').map(str::to_owned);
        let redis = program("redis-server", "redis-server")?;
        server.run("TERM", &redis, arguments.chain([port.to_string()]))?;
        Ok(server)
    }

    /// Declares a Redis that this program has just created, as `lockctl init` would. A service must
    /// never do that, because it can't know whether its Redis is new or has lost its data.
    ///
    /// # Errors
    /// If the server doesn't accept the command.
    pub fn declare(self, app: &str, env: &str) -> io::Result<Self> {
        let mut connection = TcpStream::connect(("127.0.0.1", self.port))?;
        let key = format!("lib_mutex_queue:{{lib_lock:{app}:{env}:}}:k");
        write!(connection, "SET {key} cleared\r\n")?;
        let mut reply = [0; 3];
        connection.read_exact(&mut reply)?;
        if reply != *b"+OK" {
            return Err(self.failed("it has refused its declaration"));
        }
        Ok(self)
    }

    /// A PgBouncer in transaction mode, in front of all databases of `postgres`, for these roles.
    /// It doesn't keep prepared statements, whatever its version.
    ///
    /// # Errors
    /// If PgBouncer isn't installed, or doesn't start.
    pub fn pgbouncer(port: u16, postgres: &Self, roles: &[&str]) -> io::Result<Self> {
        let mut server = Self::new("pgbouncer", port)?;
        let pgbouncer = program("pgbouncer", "pgbouncer")?;
        let mut settings = format!(
            "[databases]\n* = host=127.0.0.1 port={}\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n\
             auth_type = trust\nauth_file = roles\npool_mode = transaction\nserver_round_robin = 1\nmax_client_conn = 500\n\
             server_login_retry = 0.1\nignore_startup_parameters = extra_float_digits\n",
            postgres.port
        );
        // From 1.24 on, it keeps them by default. Before 1.21, it rejects this setting.
        if read_version(&pgbouncer)? >= (1, 21) {
            settings.push_str("max_prepared_statements = 0\n");
        }
        let roles: Vec<_> = (roles.iter().map(|role| format!("\"{role}\" \"\"\n"))).collect();
        for (name, text) in [("settings.ini", settings), ("roles", roles.concat())] {
            fs::write(server.folder.join(name), text)?;
            server.hand_over(&server.folder.join(name))?;
        }
        server.run("KILL", &pgbouncer, ["settings.ini".to_owned()])?;
        Ok(server)
    }

    /// A port of 127.0.0.1 that is free at the moment.
    ///
    /// # Errors
    /// If there is none.
    pub fn free_port() -> io::Result<u16> {
        Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.port())
    }

    /// Its port on 127.0.0.1.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The folder with its files.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Stops the server without an orderly shutdown. Its files stay.
    ///
    /// # Errors
    /// If its supervisor was killed.
    pub fn crash(&mut self) -> io::Result<()> {
        if let Some(mut supervisor) = self.supervisor.take() {
            if let Some(mut orders) = supervisor.stdin.take() {
                orders.write_all(b"keep\n")?;
            }
            supervisor.wait()?;
        }
        Ok(())
    }

    /// Starts the server, also again after [`crash`](Self::crash). Returns when it accepts requests.
    ///
    /// # Errors
    /// If that takes more than a minute. The error contains the server's log.
    pub fn start(&mut self) -> io::Result<()> {
        let mut command = self.command("sh");
        command.args(["-c", SUPERVISOR, "sh"]).arg(&self.folder);
        // in a process group of its own, so that Ctrl-C doesn't stop the server before its clients
        command.args(&self.line).process_group(0);
        command.stdout(Stdio::null()).stderr(Stdio::null());
        self.supervisor = Some(command.stdin(Stdio::piped()).spawn()?);
        let began = Instant::now();
        while !self.is_ready() {
            if began.elapsed() > Duration::from_secs(60) {
                let log = fs::read_to_string(self.folder.join("log")).unwrap_or_default();
                return Err(self.failed(&log));
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }

    /// `initdb` takes most of a second, so the later servers of a process get a copy of the first one's files.
    fn make_data(&self, initdb: &Path) -> io::Result<()> {
        static ARCHIVE: Mutex<Option<Vec<u8>>> = Mutex::new(None);
        let run = |program: &Path, arguments: &str| {
            let output = self.command(program).args(arguments.split(' ')).output()?;
            match output.status.success() {
                true => Ok(output.stdout),
                false => Err(io::Error::other(String::from_utf8_lossy(&output.stderr))),
            }
        };
        let (tar, copy) = (Path::new("tar"), self.folder.join("data.tar"));
        let mut archive = ARCHIVE.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(archive) = &*archive {
            fs::write(&copy, archive)?;
            self.hand_over(&copy)?;
            run(tar, "-xf data.tar")?;
            return fs::remove_file(copy);
        }
        run(
            initdb,
            "-D data -U postgres -A trust -E UTF8 --locale=C --no-sync",
        )?;
        // without `tar`, each server runs `initdb`
        *archive = run(tar, "-cf - data").ok();
        Ok(())
    }

    fn is_ready(&self) -> bool {
        // PostgreSQL listens before it has recovered, and writes its state into this file
        let data = self.folder.join("data");
        let state = fs::read_to_string(data.join("postmaster.pid")).unwrap_or_default();
        (!data.exists() || state.lines().any(|line| line.trim() == "ready"))
            && TcpStream::connect(("127.0.0.1", self.port)).is_ok()
    }

    fn new(name: &str, port: u16) -> io::Result<Self> {
        let name = format!("lockruntime-{name}-{}-{port}", std::process::id());
        let folder = std::path::absolute(env::temp_dir().join(name))?;
        fs::create_dir(&folder)?;
        fs::set_permissions(&folder, fs::Permissions::from_mode(0o700))?;
        let is_root = fs::metadata(&folder)?.uid() == 0;
        let mut server = Self {
            port,
            folder,
            user: None,
            line: Vec::new(),
            supervisor: None,
        };
        if is_root && user_outside().is_none() {
            server.user = Some((id_of_nobody("-u")?, id_of_nobody("-g")?));
            server.hand_over(&server.folder)?;
        }
        Ok(server)
    }

    fn hand_over(&self, path: &Path) -> io::Result<()> {
        let (user, group) = self.user.unzip();
        chown(path, user, group)
    }

    /// Runs a program in its folder, as its user.
    pub(crate) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(&program);
        if let Some(user) = user_outside() {
            command = Command::new("unshare");
            command.args(["--user", &format!("--map-user={user}"), "--map-group=1"]);
            command.arg(program);
        }
        command.current_dir(&self.folder);
        if let Some((user, group)) = self.user {
            command.uid(user).gid(group);
        }
        command
    }

    fn run(
        &mut self,
        signal: &str,
        program: &Path,
        arguments: impl IntoIterator<Item = String>,
    ) -> io::Result<()> {
        self.line = vec![signal.to_owned(), program.display().to_string()];
        self.line.extend(arguments);
        self.start()
    }

    fn failed(&self, details: &str) -> io::Error {
        let folder = self.folder.display();
        let advice = self.user.map_or("", |_| {
            " (it runs as the user nobody, who must be able to reach that folder; TMPDIR chooses another)"
        });
        io::Error::other(format!(
            "the server in {folder} didn't start{advice}: {details}"
        ))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.crash());
        drop(fs::remove_dir_all(&self.folder));
    }
}

/// The major and minor version of a PgBouncer, which prints a line like `PgBouncer 1.24.1`.
fn read_version(pgbouncer: &Path) -> io::Result<(u32, u32)> {
    let output = Command::new(pgbouncer).arg("--version").output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let mut numbers = text
        .split(|c: char| !c.is_ascii_digit())
        .filter_map(|digits| digits.parse().ok());
    let version = numbers.next().zip(numbers.next());
    version.ok_or_else(|| io::Error::other(format!("pgbouncer printed no version: {output:?}")))
}

/// The ordinary user who runs this process, if it is only called root in a user namespace without other users.
fn user_outside() -> Option<u32> {
    let map = fs::read_to_string("/proc/self/uid_map").ok()?;
    let ["0", user, "1"] = map.split_whitespace().collect::<Vec<_>>()[..] else {
        return None;
    };
    user.parse().ok().filter(|user| *user != 0)
}

fn id_of_nobody(which: &str) -> io::Result<u32> {
    let id = Command::new("id").args([which, "nobody"]).output()?.stdout;
    let id = String::from_utf8_lossy(&id).trim().parse();
    id.map_err(|_none| io::Error::other("servers can't run as root, and there is no user nobody"))
}

/// Looks on the `PATH`, and where Debian puts programs that only a service runs.
pub(crate) fn program(name: &str, package: &str) -> io::Result<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten();
    let mut versions: Vec<_> = versions.flatten().map(|entry| entry.path()).collect();
    versions.sort();
    let path = env::var_os("PATH").unwrap_or_default();
    let newest_first = versions.iter().rev().map(|version| version.join("bin"));
    let folders = env::split_paths(&path).chain(newest_first);
    let mut places = (folders.chain(["/usr/sbin".into()])).map(|folder| folder.join(name));
    places.find(|place| place.is_file()).ok_or_else(|| {
        let advice = format!("the program {name} is missing; on Debian: apt-get install {package}");
        io::Error::new(io::ErrorKind::NotFound, advice)
    })
}
