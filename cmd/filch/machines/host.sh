# shellcheck shell=sh
# What "filch add", "filch upgrade" and "filch remove" do on the other machine, in any POSIX shell. The shell reads orders from standard
# input, a line each, and answers each with facts, a line each, and then "ok", or with "failed" and why. After a failure, or at the end of
# its input, it ends. An order that is cut off changes nothing that runs: files get their names when they are whole, and the node starts last.
set -u
trap '' PIPE HUP # what has begun comes to its end, even if the connection breaks
umask 022
HOME=${HOME:-}
unset FILCH_SOCKET FILCH_DATA_DIR FILCH_CONFIG FILCH_JOIN XDG_STATE_HOME XDG_CONFIG_HOME

say() { printf %s "$*" | tr '\n' ' ' && echo; }

fail() {
	rm -f "$filch.new" "$run/filch-join"
	say failed "$*"
	exit 1
}

# try COMMAND...: runs it, and fails with what it says.
try() { why=$("$@" 2>&1) || fail "${why:-$1 failed}"; }

# unwritable DIR: fails because a write in that directory has failed with the message $why, which ends with the system's reason.
unwritable() {
	why=${why:-the write was cut short}
	fail "user $(id -un) cannot write to $1 (${why##*: }): make that directory writable and check its disk quota, or add the machine as another user"
}

make_dir() { why=$(mkdir -p "$1" 2>&1) || unwritable "$1"; }

# shellcheck disable=SC2154 # the text of recognise.sh is assigned before this script
eval "$recognise"

# The node belongs to the machine if root is here, else to this user.
if [ "$(id -u)" = 0 ]; then
	PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin:/usr/local/bin:/usr/bin:/bin
	usual=/var/lib/filch units=/etc/systemd/system
	owner=filch ctl=systemctl log='journalctl -q'
else
	usual=$HOME/.local/state/filch units=$HOME/.config/systemd/user
	owner='' ctl='systemctl --user' log='journalctl -q --user'
	export XDG_RUNTIME_DIR="${XDG_RUNTIME_DIR:-/run/user/$(id -u)}"
fi

# use DIR: sets the paths for the node with that data directory. A separate directory in a shared home directory also holds the
# machine's settings and its binary, since the other machines may have other processors and releases.
use() {
	data=$1 unit_name=filch
	if [ -n "$owner" ]; then
		bin=/usr/local/bin etc=/etc/filch run=/run
	elif [ "$data" = "$usual" ]; then
		bin=$HOME/.local/bin etc=$HOME/.config/filch run=$HOME/.local/state
	else
		bin=$data/bin etc=$data run=$data unit_name=filch-$(printf %s "${data##*/}" | tr -c 'A-Za-z0-9-' _)
	fi
	filch=$bin/filch added=$etc/added socket=$data/control.sock config=$etc/filch.toml
	had=$etc/had-program # exists if the machine had the program before it was added, and keeps it when it is removed
	made=$etc/made       # lists what the machine did not have before it was added, a line each
}
use "$usual"

how='' join='' drained='' asks=''
known=''             # set if the user has added this machine before
created=''           # set once this shell has made the data directory
rolling_back=''      # set if $filch.new is the release before
fresh=''             # set once this shell has made $filch.new; a file that an earlier one has left may be half
profile=/etc/apparmor.d/filch-node
selection=/proc/sys/kernel/apparmor_restrict_unprivileged_unconfined # if it is 0, any user can select any profile
old_sysctl=/etc/sysctl.d/60-filch-node.conf # the file in which release 47f50320 set $selection to 1
private=/usr/lib/filch/filch # the copy of the binary that gets the profile; only the account of the service may run it
settings='' keys='' # the lines that the order "setting" has brought, and a pattern for their keys
mark='# set by "filch add"'
# These directories do not exist yet. Each comes before its parent.
absent=$(for at in "$units/default.target.wants" "$units" "$HOME/.config/systemd" "$HOME/.config" "$bin" "$run" "$HOME/.local"; do
	[ -n "$owner" ] || [ -e "$at" ] || printf '%s\n' "$at"
done)

# note THING: records that "filch remove" has to take this away again.
note() { mkdir -p "$etc" && printf '%s\n' "$1" >>"$made"; }

# locate: uses the data directory that this machine has, or else the one that it would get. It changes no file.
locate() {
	[ -z "$owner" ] || return 0
	found=$(recognised "$HOME")
	use "${found:-$usual}"
	[ -z "$found" ] && ! may_take_usual || return 0
	short_name=$(uname -n | cut -d . -f 1 | tr -cd 'A-Za-z0-9-')
	use "$usual.d/$(printf '%.12s-%08x' "$short_name" "$(traits "$usual" | cksum | cut -d ' ' -f 1)")"
}

# may_take_usual: whether the usual data directory is free, or is this machine's although an earlier release has not recorded that.
may_take_usual() {
	[ ! -e "$usual/machine" ] && ! runs_elsewhere || return 1
	if on_local_disk "$usual" && [ ! -e "$usual.d" ] && ! may_belong_to_client; then return 0; fi
	if [ -n "$known" ] && [ -e "$added" ] && [ ! -e /etc/filch/added ]; then return 0; fi
	# The unit of such a release also starts on other machines, for as long as the user is logged in.
	runs_here && { lingers || ! grep -qsx systemd "$added"; }
}

# may_belong_to_client: whether the node of the usual directory may have been added on a machine that mounts this machine's disk.
may_belong_to_client() { [ -e "$added" ] && is_nfs_server; }

is_nfs_server() { grep -qs '^/' /var/lib/nfs/etab /proc/fs/nfs/exports; }

# runs_here: whether a process of this machine uses the data directory.
runs_here() { grep -Fqs " $data/control.sock" /proc/net/unix || alive "$(cat "$data/lock" 2>/dev/null)"; }

# runs_elsewhere: whether a node on another machine has locked the data directory of this user.
runs_elsewhere() {
	[ -z "$owner" ] && [ -r "$data/lock" ] && ! runs_here || return 1
	flock -n -s 9 9<"$data/lock" 2>/dev/null
	[ $? = 1 ]
}

# claim: records that the data directory belongs to this machine. If another machine has taken the directory since the probe, this
# machine gets a separate one, with the binary that the probe has found.
claim() {
	[ -z "$owner" ] && [ "$(recognised "$HOME")" != "$data" ] || return 0
	[ -d "$data" ] || created=yes
	make_dir "${data%/*}"
	why=$({ umask 077 && mkdir -p "$data" && write_record; } 2>&1) && return
	if [ "$data" != "$usual" ] || [ ! -e "$data/machine" ]; then unwritable "$data"; fi
	probed=$filch created=''
	locate
	claim
	[ ! -x "$probed" ] || { mkdir -p "$bin" && cp "$probed" "$filch"; }
}

# write_record: creates the record whole or not at all, and fails if there is one. Some file systems have no hard links.
write_record() {
	draft=$(mktemp "$data/machine.XXXXXX") || return 1
	traits "$usual" | cat >"$draft" && { ln "$draft" "$data/machine" || { [ ! -e "$data/machine" ] && mv "$draft" "$data/machine"; }; }
	written=$?
	rm -f "$draft"
	return $written
}

# release: deletes the data directory again if claim has made it for a node that was not installed after all.
release() {
	[ -n "$created" ] && [ ! -e "$added" ] && [ "$(recognised "$HOME")" = "$data" ] || return 0
	delete_data
	tidy "$absent"
}

# delete_data: deletes the data directory. NFS keeps the files that are open, and the helpers of a node may still be exiting.
delete_data() {
	tries=0
	until rm -rf "$data" 2>/dev/null; do
		tries=$((tries + 1))
		[ $tries -lt 25 ] || return 1
		nap
	done
	rmdir "$usual.d" 2>/dev/null || true
}

# node: the members, as a node that runs here lists them.
node() {
	for at in "$socket" "${1:+$(socket_of "$1")}"; do
		[ -S "$at" ] || continue
		for by in "$filch" "$(command -v filch)"; do
			[ -x "$by" ] || continue
			members=$("$by" nodes --socket "$at" -o json 2>/dev/null) || continue
			socket=$at asks=$by
			say node "$members"
			say program "$by"
			return
		done
		say silent "$at"
	done
}

# socket_of HOME: the socket of the node that the user with that home directory has on this machine, if any.
socket_of() {
	found=$(recognised "$1")
	if [ -n "$found" ] || grep -Fqs " $1/.local/state/filch/control.sock" /proc/net/unix; then
		printf %s "${found:-$1/.local/state/filch}/control.sock"
	fi
}

# probe [known]: describes the machine.
probe() {
	known=${1:-}
	locate
	say os "$(uname -s)"
	say machine "$(uname -m)"
	say host "$(uname -n)"
	say user "$(id -un)"
	boot=$(cat /proc/sys/kernel/random/boot_id 2>/dev/null) && say place "$boot $(readlink /proc/self/ns/pid) $(uname -n) $data"
	[ "$data" = "$usual" ] || say separate "$data"
	! runs_elsewhere || say elsewhere "$data"
	[ -n "$owner" ] || [ -d "$HOME" ] || say nohome "${HOME:-HOME is not set}"
	for at in "$bin" "$etc" "$data"; do
		at=$(nearest "$at")
		[ -d "$at" ] || say notdir "$at"
		[ -w "$at" ] && [ -x "$at" ] || say closed "$at"
	done
	at=$(nearest "$bin")
	room=$(df -Pk "$at" | tail -n 1) && say room "$at $room"
	if [ -e "$added" ]; then
		say added "$(cat "$added")"
	elif [ -e "$units/$unit_name.service" ]; then
		say unit "$units/$unit_name.service"
	fi
	[ ! -x "$filch" ] || say release "$("$filch" version -o json 2>&1)"
	[ ! -x "$filch" ] || say sum "$(sha256sum "$(running_binary)" 2>/dev/null)"
	if [ -z "$owner" ]; then
		if [ -e /etc/filch/added ] || systemctl -q is-active filch 2>/dev/null; then say machinewide yes; fi
		say sudo "$(sudo_rights)"
	fi
	! restricted || say restricted yes
	[ -n "$owner" ] || [ -e "$data/machine" ] || say unclaimed yes
	! outdated || say outdated yes
	sed -n "s/^\([a-z-]*\) = \(.*\) $mark\$/setting-\1 \2/p" "$config" 2>/dev/null
	! has_own_settings || say ownsettings "$config"
	[ "$data" = "$usual" ] || (use "$usual" && [ ! -e "$added" ] && has_own_settings && say ownsettings "$config")
	node "$login"
}

# running_binary: the binary that the node runs. In a home directory, "make install" on any machine may have replaced the file.
running_binary() {
	pid=$(cat "$data/lock" 2>/dev/null)
	if [ -z "$owner" ] && alive "$pid"; then echo "/proc/$pid/exe"; else printf %s "$filch"; fi
}

# has_own_settings: whether the configuration file has settings that "filch add" did not write.
has_own_settings() { grep -Eqsv "^ *(#|\$)|^name = |$mark\$" "$config"; }

# sudo_rights: what this user needs to become root: nothing ("free"), a "password", or an administrator ("none").
sudo_rights() {
	if sudo -n true 2>/dev/null </dev/null; then
		echo free
	elif command -v sudo >/dev/null && id -Gn | tr ' ' '\n' | grep -Eqx 'sudo|wheel|admin'; then
		echo password
	else
		echo none
	fi
}

# restricted: whether AppArmor lets only programs with a profile use user namespaces, as on Ubuntu 24.04.
restricted() { [ "$(cat /proc/sys/kernel/apparmor_restrict_unprivileged_userns 2>/dev/null)" = 1 ]; }

# outdated: whether the node that was added would get another service if it were added now.
outdated() {
	[ -z "$(missing_groups)" ] || return 0
	case $(cat "$added" 2>/dev/null) in
	systemd) [ "$(unit)" != "$(cat "$units/$unit_name.service" 2>/dev/null)" ] ;;
	detached) [ -d /run/systemd/system ] && { [ -n "$owner" ] || lingers; } ;;
	*) false ;;
	esac
}

# setting LINE: takes a line for the configuration file, which start writes.
setting() {
	settings=$(printf '%s\n' "$1 $mark" "$settings")
	keys=${keys:+$keys|}${1%% *}
}

# priority: what "filch doctor" finds, if the commands of other nodes are meant to have a low priority.
priority() {
	! grep -Eqs '^ *peers-nice *= *"?[1-9]' "$config" || say doctor "$("$asks" doctor --socket "$socket" -o json 2>/dev/null)"
}

# cluster: the join string of the node, which names its cluster.
cluster() { say join "$("$asks" join-string --socket "$socket" 2>/dev/null)"; }

# copy BYTES: takes a binary, which has no use yet.
copy() {
	claim
	make_dir "$bin"
	why=$({ head -c "$1" >"$filch.new"; } 2>&1) || unwritable "$bin"
	[ "$(wc -c <"$filch.new")" -eq "$1" ] || fail "the copy of the filch binary is incomplete: try again"
	check
}

check() {
	try chmod 755 "$filch.new"
	why=$("$filch.new" version 2>&1) || case $? in
	126) fail "programs in $bin cannot be run (${why##*: }): if it is mounted with noexec, ask an administrator to change that, or add the machine with --sudo" ;;
	*) fail "${why:-$filch.new failed}" ;;
	esac
	fresh=yes
}

# unit: the service. docs/filch.service says what its lines are for.
unit() {
	if [ -n "$owner" ]; then system_unit; else system_unit | sed '/^User=/d; /^StateDirectory/d; /network-online/d; s/multi-user/default/'; fi
}

system_unit() {
	program=$filch
	[ -z "$owner" ] || ! restricted || program=$private
	cat <<-END
		# "filch add" and "filch upgrade" rewrite this file, and "filch remove" deletes it.
		# Make your own changes with "systemctl edit $unit_name".
		[Unit]
		Description=filch node
		Documentation=https://github.com/filchsched/filch
		Wants=network-online.target
		After=network-online.target

		[Service]
		Type=notify
		ExecStartPre=-+/bin/sh -c '{ timeout 40 nvidia-smi -L; timeout 20 nvidia-modprobe -u -c 0; } >/dev/null 2>&1 || true'
		ExecStart="$program" up --accept exec --data-dir "$data"
		EnvironmentFile=-$run/filch-join
		User=filch
		StateDirectory=filch
		StateDirectoryMode=0700
		Restart=on-failure
		RestartSec=2
		RestartPreventExitStatus=78
		WatchdogSec=60
		KillMode=mixed
		TimeoutStopSec=30
		LimitNOFILE=65536
		Delegate=yes
		OOMPolicy=continue
		NoNewPrivileges=yes
	END
	[ -n "$owner" ] || printf '%s\n' "ExecCondition=/bin/sh \"$etc/is-this-machine\" \"$HOME\" \"$data\""
	[ "$program" = "$filch" ] || echo "ExecStartPre=+/usr/bin/install -C -D -o filch -m 0500 /usr/local/bin/filch $private"
	low_weight
	printf '%s\n' '' '[Install]' WantedBy=multi-user.target
}

# low_weight: the lines that let the setting peers-nice count against all programs. Each step of nice divides a weight by 1.25.
low_weight() {
	nice=$(sed -n 's/^ *peers-nice *= *"\{0,1\}\([1-9][0-9]*\).*/\1/p' "$config" 2>/dev/null | head -n 1)
	[ -n "$nice" ] || return 0
	weight=5
	[ "$nice" -ge 10 ] || weight=$(echo 80 64 51 41 33 26 21 17 13 | cut -d ' ' -f "$nice")
	printf '%s\n' Slice=-.slice "CPUWeight=$weight" "IOWeight=$weight"
}

# apparmor: the profile of the system service. docs/filch.apparmor explains it.
apparmor() { printf '%s\n' 'abi <abi/4.0>,' "profile filch-node $private flags=(unconfined) {" '  userns,' '}'; }

# gpu_groups: the groups that may give access to this machine's GPUs. The group video also opens cameras and the screen, so it is
# named only if it owns a device file for computing. .ci/dist has the same rule.
gpu_groups() {
	echo render
	stat -c %G /dev/dri/renderD* /dev/kfd /dev/nvidia* /dev/nvmap /dev/mali* 2>/dev/null | grep -x video | head -n 1
}

# missing_groups: the groups that give access to GPUs, exist on this machine, and lack the account of the service.
missing_groups() {
	[ -n "$owner" ] || return 0
	for group in $(gpu_groups); do
		! grep -qs "^$group:" /etc/group || id -Gn "$owner" 2>/dev/null | tr ' ' '\n' | grep -qx "$group" || echo "$group"
	done
}

# install_service: gives the account its groups, writes the unit, and loads its AppArmor profile if it needs one.
# The node also runs without that profile.
install_service() {
	for group in $(missing_groups); do # if this fails, "filch doctor" names the GPUs that the node cannot open
		usermod -a -G "$group" "$owner" || addgroup "$owner" "$group"
	done >/dev/null 2>&1
	[ "$how" = systemd ] || return 0
	[ -n "$owner" ] || bind_to_machine
	keep "$(unit)" "$units/$unit_name.service"
	[ -n "$owner" ] && restricted || return 0
	[ -e "$profile" ] || note profile
	grep -qsF "filch-node $private" "$profile" || keep "$(apparmor)" "$profile" # the profile of f44c5131 has no path
	if why=$(apparmor_parser -r -K "$profile" 2>&1); then
		say profile "$profile"
		! grep -qsx 0 "$selection" || say selectable yes
	else
		! grep -qsx profile "$made" || rm -f "$profile" # AppArmor would fail on it at each boot
		say noprofile "$why"
	fi
}

# bind_to_machine: writes the condition of a user's unit, which systemd finds on every machine that shares the home directory. The unit
# of an earlier release has no condition, so if another machine has such a unit, it is kept from running on this machine.
bind_to_machine() {
	# shellcheck disable=SC2016 # the other shell expands it
	keep "$(printf '%s\n' "$recognise" '[ "$(recognised "$1")" = "$2" ]')" "$etc/is-this-machine"
	[ "$unit_name" != filch ] && grep -qsx systemd "$HOME/.config/filch/added" || return 0
	! grep -qs ^ExecCondition= "$units/filch.service" || return 0
	keep "$(printf '%s\n' '[Unit]' "ConditionHost=!$(uname -n)")" "$units/filch.service.d/not-$unit_name.conf"
	$ctl stop filch 2>/dev/null
}

# configure: puts the new settings first in the configuration file, before any table, and deletes the lines that they replace.
configure() {
	[ -n "$settings" ] || return 0
	if [ -e "$config" ]; then
		try cp -p "$config" "$config.before"
		try cp -p "$config" "$config.new" # for its owner and mode, since it may hold a secret
	fi
	keep "$(printf '%s\n' "$settings" && grep -Esv "^ *($keys) *=" "$config")" "$config"
}

# unconfigure: takes back the new settings, with which the node has failed to start, and starts it with those that it had.
unconfigure() {
	[ -n "$settings" ] || return 0
	mv -f "$config.before" "$config" 2>/dev/null || rm -f "$config"
	[ -z "$first" ] || return 0
	install_service
	begin
}

# keep TEXT FILE: the file appears whole.
keep() {
	make_dir "${2%/*}"
	why=$({ printf '%s\n' "$1" >"$2.new"; } 2>&1) || unwritable "${2%/*}"
	try mv -f "$2.new" "$2"
}

account() {
	[ -n "$owner" ] && ! id "$owner" >/dev/null 2>&1 || return 0
	if command -v useradd >/dev/null; then
		try useradd --system --user-group --home-dir "$data" --no-create-home --shell "$(command -v nologin || echo /bin/false)" "$owner"
	else
		try adduser -S -D -H -h "$data" -s /bin/false "$owner"
	fi
	note account
}

lingers() { [ -e "/var/lib/systemd/linger/$(id -un)" ]; }

# logind PROPERTY: a setting of logind, in the notation of busctl.
logind() { busctl get-property org.freedesktop.login1 /org/freedesktop/login1 org.freedesktop.login1.Manager "$1" 2>/dev/null; }

# killed_at_logout: whether logind ends the processes of this login when it is over.
killed_at_logout() {
	grep -qs 'session-.*\.scope' /proc/self/cgroup || return 1
	user=\"${SUDO_USER:-$(id -un)}\"
	case $(logind KillExcludeUsers) in *"$user"*) return 1 ;; 'as 0') [ "$user" != '"root"' ] || return 1 ;; esac
	case $(logind KillOnlyUsers) in *"$user"*) return 0 ;; *\"*) return 1 ;; esac
	[ "$(logind KillUserProcesses)" = 'b true' ]
}

# service: whether systemd can start the node again after a reboot, for a user also without a login.
service() {
	[ -d /run/systemd/system ] || return 1
	if [ -z "$owner" ] && ! lingers; then
		loginctl --no-ask-password enable-linger >/dev/null 2>&1 || { say nolinger yes && return 1; }
		note linger
	fi
	tries=0
	until $ctl show-environment >/dev/null 2>&1; do # the user's systemd may just be starting
		tries=$((tries + 1))
		[ $tries -lt 20 ] || return 1
		nap
	done
}

nap() { sleep 0.2 2>/dev/null || sleep 1; }

# start NAME: installs what copy has brought, and starts the node, which joins with the next line of standard input. Without NAME it is called as the
# machine.
# shellcheck disable=SC2120 # the caller appends the call
start() {
	IFS= read -r join || fail "the join string is missing"
	account
	if service; then how=systemd; else how=detached; fi
	if [ $how = detached ] && killed_at_logout; then
		[ -e "$added" ] || { rm -f "$filch.new" && tidy "$absent"; }
		say killed yes
		fail 'logind would kill the node at logout (KillUserProcesses=yes), and this user may not run a service'
	fi
	claim
	first=''
	[ -e "$added" ] || adopt
	[ "$(cat "$added" 2>/dev/null) $how" != 'detached systemd' ] || quit
	keep "$how" "$added"
	[ -z "${1:-}" ] || [ -e "$config" ] || keep "name = \"$1\"" "$config"
	configure
	install_service
	replace
	begin || {
		reason=$(complaint)
		unconfigure
		[ -z "$first" ] || undo
		fail "the node failed to start: $reason"
	}
	rm -f "$config.before"
	uncordon
	say how "$how"
	[ "$data" = "$usual" ] || say separate "$data"
	node ''
}

# adopt: takes over what an earlier "filch up" has left on a machine that is added for the first time.
adopt() {
	first=yes was=''
	note "$absent"
	[ ! -e "$filch" ] || keep '' "$had"
	[ -d "$data" ] && [ -z "$created" ] || return 0
	was=$(stat -c %u:%g "$data") || fail "$data cannot be read"
	[ -e "$data/peers" ] || [ -S "$data/control.sock" ] || rm -f "$data/secret" # of a cluster that never had another member
	[ -z "$owner" ] || try chown -hR "$owner" "$data"
}

# undo: takes back a first start that has failed. Else the next boot would start a node that accepts commands, perhaps of another cluster.
undo() {
	[ -z "$fresh" ] || [ ! -e "$had" ] || mv -f "$filch.before" "$filch"
	uninstall
	if [ -n "$was" ]; then chown -hR "$was" "$data"; else delete_data; fi
	tidy "$things"
}

# save_as_before: a link keeps the file alive for other machines that are running it from a file server.
save_as_before() {
	ln -f "$filch" "$filch.before" 2>/dev/null || try cp -pf "$filch" "$filch.before"
}

# replace: the new binary gets its name, and the one before stays beside it.
replace() {
	[ -n "$fresh" ] || return 0
	take_stock
	[ ! -e "$filch" ] || save_as_before
	try mv -f "$filch.new" "$filch"
	[ -e "$filch-carry" ] || ln -sf filch "$filch-carry" # the node does not need this name, so a failure is harmless
}

# take_stock: records the node's number of starts, and then its replicas, a line each. Without that record, all its data counts as
# written by the new release.
take_stock() {
	(
		umask 077
		printf '%s\n' "$(head -n 1 "$data/incarnation" | tr -cd 0-9)" >"$etc/stock" && ls "$data/copies" >>"$etc/stock"
	) 2>/dev/null
}

# begin: starts the node, again if it runs, and returns when it answers.
begin() {
	socket=$data/control.sock
	if [ "$how" = systemd ]; then
		[ -z "$join" ] || (umask 077 && mkdir -p "$run" && printf 'FILCH_JOIN=%s\n' "$join" >"$run/filch-join") || return 1
		$ctl daemon-reload && $ctl -q enable "$unit_name" 2>/dev/null
		$ctl restart "$unit_name" 2>/dev/null || { $ctl stop "$unit_name"; return 1; }
		rm -f "$run/filch-join"
	else
		quit
		detach || return 1
	fi
	tries=0
	until "$filch" nodes --socket "$socket" >/dev/null 2>&1; do
		tries=$((tries + 1))
		[ $tries -lt 100 ] || return 1
		[ "$how" != detached ] || kill -0 "$child" 2>/dev/null || return 1
		nap
	done
}

# detach: starts the node without a service manager.
detach() {
	mkdir -p "$data" && chmod 700 "$data" || return 1
	[ -z "$owner" ] || chown "$owner" "$data" || return 1
	(
		trap - PIPE HUP # or the node's commands would ignore them
		export filch data FILCH_JOIN="$join"
		[ -n "$join" ] || unset FILCH_JOIN
		# shellcheck disable=SC2016 # the other shell expands it
		line='exec "$filch" up --accept exec --data-dir "$data" 2>"$data/log"'
		exec $(command -v setsid) ${owner:+su -s} /bin/sh $owner -c "$line"
	) </dev/null >/dev/null 2>&1 &
	child=$!
}

# quit: ends a node that no service manager has started, also if it does not answer, and waits until its process has released the data directory.
quit() {
	pid=$(cat "$data/lock" 2>/dev/null)
	if asks_to_leave; then patience=150; else patience=0; fi
	case $pid in '' | *[!0-9]*) return ;; esac
	while [ $patience -gt 0 ] && alive "$pid"; do
		patience=$((patience - 1))
		nap
	done
	alive "$pid" || return 0
	if [ -n "$owner" ]; then su -s /bin/sh "$owner" -c "kill -9 $pid"; else kill -9 "$pid"; fi 2>/dev/null || return # never root: the owner writes that file
	while alive "$pid"; do nap; done
}

asks_to_leave() { [ -S "$data/control.sock" ] && "$filch" leave --socket "$data/control.sock" >/dev/null 2>&1; }

# alive PID: whether a filch process with that ID may still have files open. A zombie may, until its last thread has exited.
alive() {
	[ "$(cat "/proc/$1/comm" 2>/dev/null)" = filch ] && [ "$(grep -sc -e '^State:.Z' -e '^Threads:.1$' "/proc/$1/status")" != 2 ]
}

# complaint: the last error of a node that has failed to start. A user cannot read a volatile journal, so the node is then started once more
# without systemd.
complaint() {
	said=$(last_error)
	[ -n "$said" ] || [ "$how" = detached ] || said=$(
		how=detached
		begin
		quit
		last_error
	)
	printf %s "${said:-it left no message; run filch up on that machine to see why}"
}

last_error() {
	if [ "$how" = detached ]; then cat "$data/log"; else $log -u "$unit_name" -o cat -n 50; fi 2>&1 | grep '^filch: ' | tail -n 1
}

# drain SECONDS: the node starts nothing more, until uncordon; says what still runs there after that time.
drain() {
	"$filch" drain --help >/dev/null 2>&1 || return 0 # an early release: its commands have until the end of its node, and start again elsewhere
	if [ -z "$drained" ]; then
		drained=before # by the owner of the machine, and stays so
		[ -e "$data/cordoned" ] || drained=here
	fi
	waits=$("$filch" drain --socket "$socket" --timeout "$1s" 2>&1 >/dev/null) && return
	case $waits in
	*'not empty yet'*) say waits "$(printf '%s\n' "$waits" | sed -n 's/^filch: drain: [^:]*: waiting for //p' | tail -n 1)" ;;
	*) fail "$waits" ;;
	esac
}

uncordon() {
	[ "$drained" != here ] || "$filch" uncordon --socket "$socket" >/dev/null 2>&1
	drained=''
}

# finish: however the login ends, the node takes work again, and no unused copy stays.
finish() {
	uncordon
	[ -z "$fresh" ] || rm -f "$filch.new"
	release
}

# swap: the node goes on with the binary that was copied, or with the one before if it does not start.
swap() {
	claim
	how=$(cat "$added")
	old_unit=$(cat "$units/$unit_name.service" 2>/dev/null)
	install_service
	replace
	begin || {
		reason=$(complaint)
		mv -f "$filch.before" "$filch"
		[ -z "$old_unit" ] || keep "$old_unit" "$units/$unit_name.service"
		begin
		fail "the new release failed to start, so the previous release was restored: $reason"
	}
	[ -z "$rolling_back" ] || save_as_before # a second rollback must not bring the newer release back
	uncordon
}

# back: the release before is the next one to start. The facts tell which data it has not written.
back() {
	[ -e "$filch.before" ] || fail "there is no previous release to roll back to"
	try cp -pf "$filch.before" "$filch.new"
	fresh=yes rolling_back=yes
	say previous "$("$filch.new" version -o json 2>/dev/null)"
	say starts "$(head -n 1 "$etc/stock" 2>/dev/null)"
	for replica in "$data"/copies/*_*; do
		[ ! -e "$replica" ] || grep -qsxF "${replica##*/}" "$etc/stock" || say newreplica "${replica##*/}"
	done
	jobs_
}

# jobs_: the node's jobs, and one of the directories in which it keeps the files of commands with --node-dir or --each.
jobs_() {
	say jobs "$("$filch" jobs --socket "$socket" -o json 2>/dev/null)"
	for kept_dir in "$data"/set-aside/* "$data"/attempts/kept-* "$data"/home/* "$data"/home/.[!.]*; do
		if [ ! -e "$kept_dir" ] || [ "$kept_dir" = "$data/home/.cache" ]; then continue; fi
		say kept "${kept_dir%/*}"
		break
	done
}

# remove: ends the node, and deletes its secret and what was installed.
remove() {
	how=$(cat "$added") drained=''
	uninstall
	all=$?
	delete_data && [ $all = 0 ] || fail "could not delete all of filch's files"
	tidy "$things"
	remove_old_sysctl
}

# remove_old_sysctl: deletes the setting of an earlier release, unless a package of filch remains. The running kernel keeps its value.
remove_old_sysctl() {
	[ -n "$owner" ] && [ -e "$old_sysctl" ] && [ ! -e /usr/lib/systemd/system/filch.service ] || return 0
	rm -f "$old_sysctl"
	! grep -qsx 1 "$selection" || say unselectable yes
}

# tidy THINGS: takes away what note has recorded. A directory stays if something else is in it by now, and the account and the
# profile stay if a package of filch needs them by now.
tidy() {
	[ ! -e /usr/lib/systemd/system/filch.service ] || [ -z "$owner" ] || return 0
	[ -z "$owner" ] || { rm -f "$private" && rmdir "${private%/*}"; } 2>/dev/null
	printf '%s\n' "$1" | while IFS= read -r thing; do
		case $thing in
		/*) rmdir "$thing" ;;
		linger) loginctl --no-ask-password disable-linger ;;
		account) [ -e "$etc" ] || userdel "$owner" || deluser "$owner" ;;
		profile)
			apparmor_parser -R "$profile"
			rm -f "$profile"
			;;
		esac
	done >/dev/null 2>&1
	return 0
}

# uninstall: ends the node, and deletes all of "filch add" but the data directory, and the $things that are left to tidy.
uninstall() {
	things=$(cat "$made" 2>/dev/null)
	if [ "$how" = systemd ]; then
		$ctl -q disable --now "$unit_name" 2>/dev/null
		rm -f "$units/$unit_name.service" "$etc/is-this-machine" "$units/filch.service.d/not-$unit_name.conf"
		rmdir "$units/filch.service.d" 2>/dev/null
		$ctl daemon-reload
	else
		quit
	fi
	[ -e "$had" ] || shares_binary || rm -f "$filch" "$filch-carry" || return 1
	rm -f "$filch.before" "$filch.new" "$had" "$made" "$etc/stock" "$added" "$run/filch-join" || return 1
	if [ -z "$(sed "/^name = /d; /$mark\$/d" "$config" 2>/dev/null)" ]; then
		rm -f "$config"
	elif grep -q "$mark\$" "$config"; then # the user's own settings stay
		sed -i "/$mark\$/d" "$config"
	fi
	rmdir "$etc" 2>/dev/null
	return 0
}

# shares_binary: whether the binary is in ~/.local/bin of a shared home directory, where other machines may use it too.
shares_binary() { [ -z "$owner" ] && [ "$data" = "$usual" ] && { [ -e "$usual.d" ] || ! on_local_disk "$bin"; }; }

# unlock: takes this user's password from the next line of standard input, and checks that sudo accepts it.
unlock() {
	IFS= read -r password
	why=$(printf '%s\n' "$password" | sudo -S -k -p '' true 2>&1) || fail "sudo has refused: $(printf '%s\n' "$why" | grep . | tail -n 1)"
}

# elevate: after unlock, runs this script again as root, which obeys the further orders.
# If that shell dies, cat still waits for input, so the failure has to be reported from within the pipeline.
# shellcheck disable=SC2154 # the command line of ssh has read this script into $script
elevate() {
	{ printf '%s\n' "$password" 'filch: end of the password' && cat; } | {
		sudo -S -k -p '' sh -c "$script" filch "$HOME" after-password || say failed 'the shell that sudo started has ended unexpectedly'
	}
	exit
}

# obey: does what standard input says, for a user who logged in with the home folder $1.
obey() {
	login=${1:-}
	trap finish EXIT
	while read -r order value; do
		case $order in
		probe | cluster | copy | setting | start | priority | drain | swap | back | remove | unlock | elevate) "$order" "$value" ;;
		jobs) jobs_ ;;
		*)
			say failed "the setup script received an unknown request: $order"
			exit 1
			;;
		esac
		say ok
	done
}

# once FILCH: does the same as "filch add" on this machine, with that binary; standard input has the join string.
once() {
	say() { [ "$1" != failed ] || echo "filch: $2" >&2; } # the facts are for "filch add"
	trap finish EXIT
	locate
	! runs_elsewhere || fail "a node on another machine is using $data: give each machine a host name of its own"
	node ''
	if [ -n "$asks" ]; then
		echo 'a node is already running on this machine'
		return
	fi
	[ -f "${1:-}" ] || fail 'give the filch binary to install: sh add.sh FILCH <JOIN'
	claim
	make_dir "$bin"
	try cp -f "$1" "$filch.new"
	check
	start ''
	echo "the node is running ($how)"
}
