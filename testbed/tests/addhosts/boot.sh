#!/bin/sh
# Turns this process, in new namespaces, into the first one of a machine with this machine's programs and nothing else of it.
# Usage: boot.sh NAME DIR KIND SIZE; KIND is systemd or plain, SIZE what fits on its disk.
set -e
mount --make-rprivate /
mkdir -p "$2"
mount -t tmpfs -o "size=$4" disk "$2"
cd "$2"
mkdir up work root
mount -t overlay overlay -o "lowerdir=/,upperdir=$2/up,workdir=$2/work" root
cd root
mount -t proc proc proc
mount -t sysfs sysfs sys
mount -t tmpfs dev dev
for device in null zero full random urandom tty; do
	touch "dev/$device"
	mount --bind "/dev/$device" "dev/$device"
done
mkdir dev/pts dev/shm
mount -t devpts -o newinstance,ptmxmode=0666,mode=0620 devpts dev/pts
ln -s pts/ptmx dev/ptmx
ln -s /proc/self/fd dev/fd
mount -t tmpfs run run
mount -t tmpfs tmp tmp
mount -t tmpfs tmp var/tmp
chmod 1777 tmp var/tmp dev/shm
hostname "$1"
echo "$1" >etc/hostname
head -c 16 /dev/urandom | od -An -tx1 | tr -d ' \n' >etc/machine-id
mount -t tmpfs root root
mount -t tmpfs home home
rm -rf var/lib/filch etc/filch usr/local/bin/filch etc/systemd/system/filch.service etc/ssh/ssh_host_*
mkdir -m 700 root/.ssh
mkdir -p run/sshd old
cp /run/hosts/hosts etc/hosts
cp /run/hosts/key.pub root/.ssh/authorized_keys
cp /run/hosts/key root/.ssh/id_ed25519
cp /run/hosts/ssh_config root/.ssh/config
chmod 600 root/.ssh/*
printf 'Port 22\nUsePAM yes\nStrictModes no\nSubsystem sftp internal-sftp\n' >etc/ssh/sshd_config
rm -f etc/ssh/sshd_config.d/*
ssh-keygen -q -t ed25519 -N '' -f etc/ssh/ssh_host_ed25519_key
if [ "$3" = systemd ]; then
	mount -t cgroup2 cgroup2 sys/fs/cgroup
	cat >etc/systemd/system/hosts.target <<-END
		[Unit]
		Requires=basic.target
		Wants=ssh.service dbus.service systemd-logind.service systemd-user-sessions.service network-online.target
		After=basic.target
		AllowIsolate=yes
	END
	rm -rf etc/systemd/system/*.wants
fi
pivot_root . old
umount -l /old
rmdir /old
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
unset FILCH_INSIDE
[ "$3" != systemd ] || exec env -i PATH="$PATH" container=other /lib/systemd/systemd --system --unit=hosts.target --log-target=null
exec /usr/sbin/sshd -D -e
