# Provides the servers and programs that are missing. tests/run sources this file, also with the
# bash 3.2 of macOS.

. tests/tools/unpack.sh

installer=$(command -v apt-get dnf apk brew | head -n 1) || true
installer=${installer##*/}

# Prints the packages that contain these programs, on one line.
list_packages() {
  local program packages=
  for program in "$@"; do
    case $installer:$program in
      apt-get:redis-server) packages+=' redis-server' ;;
      *:redis-server) packages+=' redis' ;;
      dnf:initdb) packages+=' postgresql-server postgresql-contrib' ;;
      apk:initdb) packages+=' postgresql postgresql-contrib' ;;
      *:initdb) packages+=' postgresql' ;;
      apt-get:luacheck) packages+=' lua-check' ;;
      *:promtool) packages+=' prometheus' ;;
      *:ps) packages+=' procps' ;;
      *) packages+=" $program" ;;
    esac
  done
  echo $packages
}

# Installs packages with the system's package manager.
install() (
  case $installer in
    apt-get)
      # Debian packages start their service when they are installed, unless this file forbids it.
      policy=/usr/sbin/policy-rc.d
      if [ ! -e "$policy" ]; then
        trap 'rm -f "$policy"' EXIT
        printf '#!/bin/sh\nexit 101\n' > "$policy"
        chmod 755 "$policy"
      fi
      # continue if the update fails: the existing package lists may be enough
      apt-get update -qq < /dev/null >&2 || true
      with='env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends' ;;
    dnf) with='dnf install -y -q' ;;
    apk) with='apk add --quiet' ;;
    brew) with='brew install --quiet' ;;
    *) return 1 ;;
  esac
  if needs_sudo; then
    command -v sudo > /dev/null || return 1
    # Without a terminal, nobody can type a password.
    [ -t 0 ] || sudo -n true 2> /dev/null || return 1
    with="sudo $with"
  fi
  say "tests/run: $with $*"
  $with "$@" < /dev/null >&2
)

# brew refuses root, while the others need it.
needs_sudo() { [ "$installer" != brew ] && [ "$(id -u)" != 0 ]; }

# Makes these programs available, or fails with one command that installs all that are missing.
provide() {
  local missing advice
  missing=$(list_missing "$@")
  [ -n "$missing" ] || return 0
  if should_unpack; then
    unpack $missing || true
    use_unpacked
  elif install $(list_packages $missing); then
    missing=$(list_missing "$@")
    [ -z "$missing" ] || fail "installed, but not on the PATH:" $missing
  fi
  missing=$(list_missing "$@")
  [ -n "$missing" ] || return 0
  case $installer in
    '') fail "install these packages, and put their programs on the PATH: $(list_packages $missing)" ;;
    apk) advice='apk add' ;;
    *) advice="$installer install" ;;
  esac
  if needs_sudo; then advice="sudo $advice"; fi
  fail "install what is missing, and start again: $advice $(list_packages $missing)"
}

# Chaos runs need nft and ip for network partitions. Without them, they skip and count those faults.
install_firewall() {
  if ! command -v nft > /dev/null && [ "$(id -u)" = 0 ]; then
    { install nftables && { command -v ip > /dev/null || install iproute2; }; } || true
  fi
}

# The browser's package can't be unpacked, and isn't worth a prompt, so only root installs it.
provide_browser() {
  has google-chrome || has chromium || { [ "$(id -u)" = 0 ] && install chromium && has chromium; }
}
