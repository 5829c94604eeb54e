# Installs the servers and programs that are missing. tests/run sources this file.

# Installs a package with the system's package manager. Prints instructions if there is none, or if root access is missing.
install() (
  package=$1
  # not an empty array, which bash before 4.4 treats as unset
  root=(env)
  case $(command -v apt-get dnf apk brew | head -n 1) in
    */apt-get) with=(env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends) ;;
    */dnf) with=(dnf install -y -q) ;;
    */apk) with=(apk add --quiet) ;;
    */brew) with=(brew install --quiet) ;;
    *) say "tests/run: there is no apt-get, dnf, apk or brew here; install $package yourself"; return 1 ;;
  esac
  what="${with[*]} $package"
  # brew refuses root; the others need it
  if [ "${with[0]}" != brew ] && [ "$(id -u)" != 0 ]; then
    sudo -n true 2> /dev/null || { say "tests/run: this needs root: sudo $what"; return 1; }
    root=(sudo -n)
  fi
  say "tests/run: $what"
  if [ "${with[0]}" = env ]; then
    # Debian packages start their service when they are installed, unless this file forbids it.
    policy=/usr/sbin/policy-rc.d
    if [ ! -e "$policy" ]; then
      trap '"${root[@]}" rm -f "$policy"' EXIT
      printf '#!/bin/sh\nexit 101\n' | "${root[@]}" tee "$policy" > /dev/null
      "${root[@]}" chmod 755 "$policy"
    fi
    # continue if the update fails: the existing package lists may be enough
    "${root[@]}" apt-get update -qq < /dev/null >&2 || true
  fi
  "${root[@]}" "${with[@]}" "$package" < /dev/null >&2
)

# Also sets `version` to the version of Redis.
install_redis() {
  local package=redis
  if command -v apt-get > /dev/null; then package=redis-server; fi
  command -v redis-server > /dev/null || install "$package" ||
    fail "redis-server is missing and could not be installed; the locks need Redis 6.2 or later"
  command -v redis-server > /dev/null || fail "redis-server was installed, but is not on the PATH"
  version=$(redis-server --version | sed -n 's/.* v=\([0-9]*\.[0-9]*\).*/\1/p')
  case $version in
    [1-5].* | 6.[01]) fail "redis-server is $version; the locks need 6.2 or later" ;;
  esac
}

# Debian keeps these programs outside of a user's PATH; the tests look in the same places
has_postgres() { command -v initdb > /dev/null || compgen -G '/usr/lib/postgresql/*/bin/initdb' > /dev/null; }
has_pgbouncer() { command -v pgbouncer > /dev/null || [ -x /usr/sbin/pgbouncer ]; }

install_postgres() {
  local package=postgresql
  if command -v dnf > /dev/null; then package=postgresql-server; fi
  has_postgres || { install "$package" && has_postgres; } || fail "the tests need PostgreSQL; install it, and put its initdb on the PATH"
  has_pgbouncer || install pgbouncer || fail "the tests need pgbouncer, which could not be installed"
}

# Chaos runs need nft and ip for network partitions. Without them, they skip and count those faults.
install_firewall() {
  if ! command -v nft > /dev/null && [ "$(id -u)" = 0 ]; then
    { install nftables && { command -v ip > /dev/null || install iproute2; }; } || true
  fi
}

install_for_long_run() {
  local package=luacheck
  if command -v apt-get > /dev/null; then package=lua-check; fi
  command -v luacheck > /dev/null || install "$package" || fail "the long run needs luacheck, which could not be installed"
  command -v chromium > /dev/null || install chromium || fail "the long run shows the page in chromium, which could not be installed"
  command -v promtool > /dev/null || install prometheus ||
    fail "the long run needs promtool, which comes with prometheus and could not be installed"
}
