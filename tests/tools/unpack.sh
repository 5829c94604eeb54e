# Finds the servers, and unpacks Debian's packages of the missing ones for a user without root.
#
# Each program gets the folder target/servers/PROGRAM. Its `root` has the files of its packages and
# of the dependencies that the system lacks, and its `bin` links to what the tests start. The links
# are relative, so the clone can move. A folder only gets its name when it is complete.

metadata=$(cargo metadata --no-deps --format-version 1)
target_folder=$(sed 's/.*"target_directory":"\([^"]*\)".*/\1/' <<< "$metadata")
servers=$target_folder/servers
# The programs of the long run aren't listed, because some only work where apt installs them.
unpackable='redis-server initdb pgbouncer ps'

# Debian keeps some programs outside of a user's PATH. The tests look in the same places.
has() {
  command -v "$1" > /dev/null || case $1 in
    initdb) compgen -G '/usr/lib/postgresql/*/bin/initdb' > /dev/null ;;
    pgbouncer | nutcracker | haproxy) [ -x "/usr/sbin/$1" ] ;;
    libpq-dev) [ -e "$(pg_config --includedir 2> /dev/null)/libpq-fe.h" ] ;;
    *) false ;;
  esac
}

list_missing() {
  local program
  for program in "$@"; do has "$program" || echo "$program"; done
}

should_unpack() { [ "$(id -u)" != 0 ] && command -v apt-get > /dev/null; }

# Wrapper scripts wouldn't do, because some tests ask PostgreSQL for the folder of its programs.
add_to_paths() {
  local libraries
  PATH=$1/bin:$PATH
  for libraries in "$1"/root/{usr/,}lib/*-linux-*; do
    [ -d "$libraries" ] || continue
    export LD_LIBRARY_PATH=$libraries${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH}
  done
}

# Checks the programs of a folder. They stop working if the system loses one of their libraries.
can_start() (
  add_to_paths "$1"
  for program in "$1"/bin/*; do "$program" --version > /dev/null || exit 1; done
)

# Adds the unpacked programs that the system lacks to this shell's environment.
use_unpacked() {
  local program
  should_unpack || return 0
  for program in $(list_missing $unpackable); do
    if can_start "$servers/$program" 2> /dev/null; then add_to_paths "$servers/$program"; fi
  done
}

# Unpacks those of these programs that are unpackable. Bash ignores `set -e` in a function whose
# caller handles its failure, so this function and the next check each step.
unpack() (
  mkdir -p "$servers" && exec 9> "$servers/lock" || exit 1
  flock -n 9 || { say "tests/run: waiting for another run to unpack the servers"; flock 9; } || exit 1
  partial=$servers/partial
  rm -rf "$partial"
  trap 'rm -rf "$partial"' EXIT
  # The system's package lists may be empty or stale, and only root can update them.
  apt_options=(-c "$partial/apt.conf" -o Debug::NoLocking=1 -o "Dir::State::Lists=$partial/lists"
    -o "Dir::Cache=$partial" -o "Dir::Cache::Archives=$partial/archives")
  for program in "$@"; do
    [[ " $unpackable " == *" $program "* ]] || continue
    # Another run may have unpacked it while this one waited.
    if can_start "$servers/$program" 2> /dev/null; then continue; fi
    say "tests/run: unpacking $(list_packages "$program") into $servers"
    if [ ! -d "$partial" ]; then
      mkdir -p "$partial"/{lists,archives}/partial || exit 1
      # These hooks would update the system's own caches.
      printf '#clear APT::Update::%s;\n' Pre-Invoke Post-Invoke{,-Success} > "$partial/apt.conf"
      # The source that fails may be one that the servers don't come from.
      apt-get "${apt_options[@]}" -qq update || true
    fi
    unpack_program "$program" || exit 1
  done < /dev/null >&2
)

unpack_program() {
  local folder=$partial/$1 names=$1 packages major archive name file
  # A server needs the files of its client's package beside it, even if that one is installed.
  case $1 in
    redis-server) packages='redis-server redis-tools' ;;
    initdb)
      if [ ! -e /usr/share/zoneinfo/UTC ]; then
        say "tests/run: PostgreSQL only finds time zones if the package tzdata is installed"
        return 1
      fi
      major=$(apt-cache "${apt_options[@]}" depends postgresql | sed -n 's/.* postgresql-\([0-9]*\)$/\1/p')
      [ -n "$major" ] || return 1
      packages="postgresql-$major postgresql-client-$major"
      names='initdb postgres pg_basebackup psql' ;;
    *) packages=$(list_packages "$1") ;;
  esac
  apt-get "${apt_options[@]}" -qq -y install --download-only --reinstall --no-install-recommends $packages || return 1
  # apt may include an update of the C library, which would crash with the system's loader.
  rm -f "$partial"/archives/libc6[_-]*.deb
  mkdir -p "$folder/bin" || return 1
  for archive in "$partial"/archives/*.deb; do
    dpkg-deb --extract "$archive" "$folder/root" && rm "$archive" || return 1
  done
  for name in $names; do
    for file in "$folder"/root/{usr/lib/postgresql/*/bin,usr/sbin,usr/bin,bin}/"$name"; do
      if [ -e "$file" ]; then break; fi
    done
    ln -s "..${file#"$folder"}" "$folder/bin/$name" || return 1
  done
  can_start "$folder" || return 1
  if [ -e "$servers/$1" ]; then mv "$servers/$1" "$folder.broken" || return 1; fi
  mv "$folder" "$servers/$1"
}
