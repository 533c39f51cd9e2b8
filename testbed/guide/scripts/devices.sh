# page: docs/guide/devices.md
# place: laptop
# machines: cam1 cam2+systemd
# tier: 3
filch add --label kind=camera cam1 cam2
for cam in cam1 cam2; do
	root $cam 'install -d -o ann /srv/cam && cd /srv/cam && touch a.tmp && printf "#!/bin/sh\necho updated\n" >update && chmod +x update'
done
run 'filch run --each df'
prints '^cam1.*Filesystem' '^cam2.*Filesystem'
run 'filch run --each --require kind=camera'
prints '^cam1.cam1 has 2 files' '^cam2.cam2 has 2 files'
omits laptop
run 'filch exec --anywhere'
prints a.tmp
run 'filch submit --each'
filch wait last
run 'filch jobs last'
prints 'done +0 +cam1' 'done +0 +cam2'
is "$(ssh cam1 ls /srv/cam)" update
run 'filch run --each --require kind=camera --max-running'
prints '^cam1.updated' '^cam2.updated'

# The timer runs on cam2, and fires every five seconds.
ssh cam1 touch /srv/cam/b.tmp
save '[Service]' cleanup.service
save '[Timer]' cleanup.timer
sed "s|/usr/bin/filch|$(ssh cam2 'PATH=~/.local/bin:$PATH; command -v filch')|" cleanup.service | root cam2 'cat >/etc/systemd/system/cleanup.service'
sed 's|03:00|*:*:0/5\nAccuracySec=1|' cleanup.timer | root cam2 'cat >/etc/systemd/system/cleanup.timer'
as_root() { root cam2 "$1"; }
via=as_root run 'sudo systemctl' 'sudo ' '' # root needs no sudo
await 'ssh cam1 test ! -e /srv/cam/b.tmp'
await 'ssh cam2 "PATH=~/.local/bin:\$PATH; filch jobs cleanup" | grep -E "done +0 +cam1"'
