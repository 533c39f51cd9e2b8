# page: docs/guide/lending.md
# place: laptop
# machines: desktop+systemd
# needs: sudo
# tier: 3
root desktop 'usermod -aG sudo ann && echo ann:secret | chpasswd'
echo secret >password
run 'filch add' <password
prints '^desktop +joined'
is "$(filch run --anywhere --on desktop -N0 'nice; id -un' ::: x)" '19 filch'
is "$(ssh desktop systemctl show filch -p CPUWeight)" CPUWeight=5

# While the owner is busy, a job waits.
ssh desktop touch /tmp/busy
await 'filch nodes | grep "desktop is not lending its cores: its --lend-while command failed"'
filch submit --anywhere --on desktop hostname
is "$(filch logs last)" ''
ssh desktop rm /tmp/busy
filch wait last
is "$(filch logs last)" desktop
